//! Runs one machine in the event loop: passes the inputs in its inbox to a [`TypedNode`], and its outputs to
//! the other tasks.
//!
//! A *burst* is all inputs that were taken from the inbox at one time. It may take several visits to process.

use std::sync::Arc;

use super::disk::Job;
use super::drain::Ticket;
use super::inbox::{Burst, Patience, Stop};
use super::node::Shared;
use super::{Driven, Outlook, Runnable, SLICE, Visit};
use crate::driver::network::listener::Remote;
use crate::driver::runtime::limits::Limits;
use crate::driver::runtime::{Stopwatch, random};
use crate::id::{LogId, NodeId};
use crate::internal::node::{self, Departure};
use crate::machine::Origin;
use crate::node::TypedNode;
use crate::time::Time;

/// The most timers that one visit fires. With a paused test clock, a timer that is set again with no delay is
/// always due, so we would loop for ever without a limit.
const TIMERS_MAX: usize = 64;

/// The receiver of a node's notices. It runs inside the event loop, so it must not block. It is dropped when the node stops.
pub(in crate::driver) trait NoticeHandler<Mc: Driven>: Send + 'static {
    fn on_notice(&mut self, notice: Mc::Notice, node: &Shared<Mc>);

    /// The event loop has processed a burst of inputs.
    fn after_burst(&mut self) {}

    /// Shows the machine to the handler after each visit, for metrics. Its state may not be durable yet.
    fn observe(&mut self, _machine: &Mc) {}

    /// Selects the urgent messages that need not wake the event loop, given the current state of `machine`.
    /// They are processed with the next timer or other input.
    fn patience(&self, _machine: &Mc) -> Patience<Mc::Message> {
        None
    }

    /// Whether `timer` continues long work, such as saving a snapshot. Such a timer waits for this machine's
    /// turn in the event loop, so that it does not delay the heartbeats of others.
    fn is_work(&self, _timer: Mc::Timer) -> bool {
        false
    }

    /// Whether a clean stop should first check for missing store files, and let the machine rewrite them. By
    /// default it does if the machine handles reports of damage at all.
    fn repairs_before_stop(&self) -> bool {
        Mc::damage_request(LogId(0), 0).is_some()
    }
}

/// Takes a machine's messages to the network, and its jobs to the disk thread. Neither method may block.
pub(in crate::driver) trait Outlet<M, V, E>: Send {
    fn send(&mut self, to: NodeId, message: M, origin: Option<Origin>, is_urgent: bool);

    fn submit(&mut self, job: Job<V, E>);
}

/// A machine with its ledger, and its channels to the other tasks.
pub(in crate::driver) struct Stepper<Mc: Driven> {
    node: TypedNode<Mc>,
    shared: Arc<Shared<Mc>>,
    handler: Box<dyn NoticeHandler<Mc>>,
    /// Declared after `node` and `application`, so that it is dropped after them. Dropping it tells the disk
    /// thread to complete the stop.
    outlet: Box<dyn Outlet<Mc::Message, Mc::Cell, Mc::Entry>>,
    /// The inputs that were taken from the inbox and not stepped yet.
    burst: Burst<Mc>,
    is_started: bool,
    /// Whether we have set a [`Patience`] in the inbox.
    is_patient: bool,
    /// False while the application has too many notices to receive.
    intake: bool,
    /// Handed to the disk thread when a clean stop begins, so that the stop waits for a check of the store's
    /// files. If one has been deleted, our memory may hold the last copy of its content.
    repair_ticket: Option<Ticket>,
}

impl<Mc: Driven> Runnable for Stepper<Mc> {
    fn visit(&mut self, visit: Visit) -> Option<Outlook> {
        if !core::mem::replace(&mut self.is_started, true) {
            node::start(&mut self.node, self.shared.now());
            self.carry_out();
        }
        self.intake = self.shared.backpressure.accepts_input(self.intake);
        // A visit that finishes an earlier burst takes no new one. Inputs that have arrived meanwhile may
        // have requested this very visit, and the inbox does not request another until we take them. So if
        // `is_resumed`, we ask for another visit ourselves below.
        let is_resumed = !self.burst.is_empty();
        match visit {
            Visit::Urgent => self.step_urgent_messages(),
            Visit::Full if is_resumed => self.step_burst(),
            Visit::Full => self.begin_burst()?,
        }
        self.step_due_timers(visit);
        if let Some(ticket) = self.repair_ticket.take_if(|_| self.shared.drain.is_stopping()) {
            self.outlet.submit(Job::PrepareStop(ticket));
        }
        if self.burst.is_empty() {
            self.begin_batch();
            self.handler.after_burst();
        }
        self.intake = self.shared.backpressure.accepts_input(self.intake);
        self.handler.observe(self.node.machine());
        let patience = self.handler.patience(self.node.machine());
        if core::mem::replace(&mut self.is_patient, patience.is_some()) != patience.is_some() {
            self.shared.inbox.set_patience(patience);
        }
        let has_backlog = is_resumed || !self.burst.is_empty();
        let due = |is_work| node::next_timer(&self.node, |timer| self.handler.is_work(timer) == is_work);
        let timer = due(false).into_iter().chain(self.shared.drain.check()).min();
        Some(Outlook { timer, work: if has_backlog { Some(Time::ZERO) } else { due(true) } })
    }

    fn stop(&self, stop: Stop) {
        self.shared.inbox.stop(stop);
    }
}

impl<Mc: Driven> Stepper<Mc> {
    /// Hands `machine` to the event loop of its inbox.
    pub(in crate::driver) fn start(
        machine: Mc,
        shared: Arc<Shared<Mc>>,
        handler: Box<dyn NoticeHandler<Mc>>,
        outlet: Box<dyn Outlet<Mc::Message, Mc::Cell, Mc::Entry>>,
        limits: &Limits,
    ) {
        let inbox = Arc::clone(&shared.inbox);
        let node = TypedNode::new(shared.peers.me(), machine, random())
            .with_wire_encoding(limits.message_bytes as usize)
            .with_batch_records(limits.batch_records);
        let repair_ticket = shared.drain.accept().filter(|_| handler.repairs_before_stop());
        let stepper = Self {
            node,
            shared,
            handler,
            outlet,
            burst: Burst::default(),
            is_started: false,
            is_patient: false,
            intake: true,
            repair_ticket,
        };
        inbox.loop_handle.add(inbox.id, Box::new(stepper));
    }

    /// Takes all inputs that wait, and begins to step them. Returns `None` if the node is stopping.
    fn begin_burst(&mut self) -> Option<()> {
        self.shared.inbox.take(&mut self.burst, self.intake).then_some(())?;
        if let Some(done) = self.burst.written.take() {
            self.node.done(done, self.shared.now());
            self.carry_out();
            // Start the next write right away, so that the disk is busy while we process the remaining
            // inputs.
            self.begin_batch();
        }
        while let Some((from, message)) = self.burst.urgent.pop_front() {
            self.receive(from, message);
        }
        self.step_burst();
        Some(())
    }

    /// Steps the inputs of the burst, for a [`SLICE`].
    fn step_burst(&mut self) {
        let began = Stopwatch::start();
        loop {
            if let Some(done) = self.burst.loaded.take() {
                self.node.done(done, self.shared.now());
                self.carry_out();
            } else if let Some((from, message)) = self.burst.messages.pop_front() {
                self.receive(from, message);
            } else if let Some(request) = self.burst.requests.pop_front() {
                self.shared.counters.requests.increment();
                self.node.request(request, self.shared.now());
            }
            if self.burst.is_empty() {
                // Take the outputs only after all requests have been stepped, so that the machine can batch
                // its messages for them.
                return self.carry_out();
            }
            if began.elapsed() >= SLICE {
                return;
            }
        }
    }

    fn receive(&mut self, (from, origin): Remote, message: Mc::Message) {
        if self.node.receive(from, origin, message, self.shared.now()) {
            self.carry_out();
        }
    }

    fn step_urgent_messages(&mut self) {
        self.shared.inbox.take_urgent(self.intake.then_some(&mut self.burst.urgent));
        while let Some((from, message)) = self.burst.urgent.pop_front() {
            self.receive(from, message);
        }
    }

    /// Fires the timers that are due. Timers that continue long work go last, and fire only during a full
    /// visit.
    fn step_due_timers(&mut self, visit: Visit) {
        // Read the clock only once. A timer that is set again with no delay is then not yet due, and waits
        // for the next round.
        let now = self.shared.now();
        if node::next_timer(&self.node, |_| true).is_none_or(|due| due > now) {
            return;
        }
        // Process urgent messages first. After a slow step, a heartbeat may be waiting in the inbox, and
        // firing the election timer before it would start a needless election.
        self.step_urgent_messages();
        for _ in 0..TIMERS_MAX {
            let mut expire = |is_work| {
                let wanted = |timer| self.handler.is_work(timer) == is_work;
                node::expire(&mut self.node, now, wanted, || self.shared.now())
            };
            if !(expire(false) || (visit == Visit::Full && expire(true))) {
                return;
            }
            self.carry_out();
        }
    }

    /// Carries out, in order, the outputs that the ledger has released.
    fn carry_out(&mut self) {
        loop {
            let departure = node::next_departure(&mut self.node, || self.shared.now());
            if let steps @ 1.. = node::take_steps(&mut self.node) {
                self.shared.counters.steps.add(steps);
            }
            match departure {
                Some(Departure::Send(to, origin, message)) => {
                    let is_urgent = Mc::is_urgent(&message);
                    self.outlet.send(to, message, origin, is_urgent);
                }
                Some(Departure::Notify(notice)) => {
                    self.shared.counters.notices.increment();
                    self.handler.on_notice(notice, &self.shared);
                }
                Some(Departure::Load(..)) | None => break,
            }
        }
        if let Some(job) = node::next_load(&mut self.node) {
            self.outlet.submit(Job::Load(job));
        }
    }

    /// Sends the next batch to the disk thread, unless that still has a job of this node.
    fn begin_batch(&mut self) {
        if let Some(job) = node::next_write(&mut self.node) {
            self.outlet.submit(Job::Write(job));
        }
    }
}
