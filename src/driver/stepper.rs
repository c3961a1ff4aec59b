//! A lane of the event loop: steps one machine with every input, and carries out the outputs of its ledger.

use std::sync::Arc;

use super::Driven;
use super::disk::Job;
use super::event_loop::{Lane, Outlook, SLICE, Visit};
use super::inbox::{Burst, Loaded, Patience, Remote, Stop};
use super::node::Shared;
use super::options::Limits;
use super::runtime::Rng;
use crate::id::NodeId;
use crate::ledger::{Batch, Ledger, LedgerOf, Output};
use crate::machine::{Codec, Input, InputOf, Origin, RecordOf};
use crate::time::Time;

/// The receiver of a node's notices. It runs inside the event loop, so it must not block. It is dropped when the node stops.
pub(super) trait Application<Mc: Driven>: Send + 'static {
    fn on_notice(&mut self, notice: Mc::Notice, node: &Shared<Mc>);

    /// The event loop has processed a burst of inputs.
    fn after_burst(&mut self) {}

    /// The urgent messages that may wait until the next timer, in the present state of `machine`.
    fn patience(&self, _machine: &Mc) -> Patience<Mc::Message> {
        None
    }

    /// Whether `timer` continues long work, and so waits for the turn of its lane.
    fn is_work(&self, _timer: Mc::Timer) -> bool {
        false
    }
}

/// The way from a lane to the network and the disk. Nothing here blocks.
pub(super) trait Outlet<M, V, E>: Send {
    fn send(&mut self, to: NodeId, message: M, origin: Option<Origin>, is_urgent: bool);

    fn submit(&mut self, job: Job<V, E>);
}

/// A machine, and its channels to the other tasks.
pub(super) struct Stepper<Mc: Driven> {
    me: NodeId,
    machine: Mc,
    ledger: LedgerOf<Mc>,
    shared: Arc<Shared<Mc>>,
    application: Box<dyn Application<Mc>>,
    /// Dropped after the machine and the application: that completes the stop.
    outlet: Box<dyn Outlet<Mc::Message, Mc::Cell, Mc::Entry>>,
    rng: Rng,
    codec: Codec<Mc::Message>,
    batch_records: usize,
    /// The batch that is being written.
    batch: Option<Batch>,
    /// The buffer of the last batch, for reuse.
    record_buffer: Vec<RecordOf<Mc>>,
    /// The inputs that were taken from the inbox and not stepped yet.
    burst: Burst<Mc>,
    is_started: bool,
    /// Whether the inbox has a [`Patience`].
    is_patient: bool,
    /// False while the application has too many notices to receive.
    intake: bool,
}

impl<Mc: Driven> Lane for Stepper<Mc> {
    fn visit(&mut self, visit: Visit) -> Option<Outlook> {
        if !core::mem::replace(&mut self.is_started, true) {
            self.step(Input::Start);
        }
        self.intake = self.shared.backpressure.accepts_input(self.intake);
        // A call that arrives during a burst is answered after it.
        let is_resumed = !self.burst.is_empty();
        match visit {
            Visit::Urgent => self.step_urgent_messages(),
            Visit::Full if is_resumed => self.step_burst(),
            Visit::Full => self.begin_burst()?,
        }
        self.step_due_timers(visit);
        if self.burst.is_empty() {
            self.begin_batch();
            self.application.after_burst();
        }
        self.intake = self.shared.backpressure.accepts_input(self.intake);
        let patience = self.application.patience(&self.machine);
        if core::mem::replace(&mut self.is_patient, patience.is_some()) != patience.is_some() {
            self.shared.inbox.set_patience(patience);
        }
        let has_backlog = is_resumed || !self.burst.is_empty();
        let due = |is_work| self.next_timer(is_work).map(|(due, _)| due);
        let timer = due(false).into_iter().chain(self.shared.drain.check()).min();
        Some(Outlook { timer, work: if has_backlog { Some(Time::ZERO) } else { due(true) } })
    }

    fn stop(&self, stop: Stop) {
        self.shared.inbox.stop(stop);
    }
}

impl<Mc: Driven> Stepper<Mc> {
    /// Hands `machine` to the event loop of its inbox.
    pub(super) fn start(
        machine: Mc,
        shared: Arc<Shared<Mc>>,
        application: Box<dyn Application<Mc>>,
        outlet: Box<dyn Outlet<Mc::Message, Mc::Cell, Mc::Entry>>,
        limits: &Limits,
    ) {
        let (me, inbox) = (shared.peers.me(), Arc::clone(&shared.inbox));
        let stepper = Self {
            me,
            machine,
            ledger: Ledger::new(me),
            shared,
            application,
            outlet,
            rng: Rng::new(),
            codec: Codec::wire(limits.message_bytes as usize),
            batch_records: limits.batch_records.max(1),
            batch: None,
            record_buffer: Vec::new(),
            burst: Burst::default(),
            is_started: false,
            is_patient: false,
            intake: true,
        };
        inbox.agenda.add(inbox.lane, Box::new(stepper));
    }

    fn now(&self) -> Time {
        self.shared.inbox.agenda.now()
    }

    /// Takes all inputs that wait, and begins to step them. Returns `None` if the node is stopping.
    fn begin_burst(&mut self) -> Option<()> {
        self.shared.inbox.take(&mut self.burst, self.intake).then_some(())?;
        if let Some(records) = self.burst.written.take() {
            self.complete(records);
        }
        while let Some((from, message)) = self.burst.urgent.pop_front() {
            self.receive(from, message);
        }
        self.step_burst();
        Some(())
    }

    /// Steps the inputs of the burst, for a [`SLICE`].
    fn step_burst(&mut self) {
        let end = self.now().after(SLICE);
        loop {
            if let Some(Loaded { log, from, entries }) = self.burst.loaded.pop_front() {
                self.step(Input::Loaded { log, from, entries });
            } else if let Some((from, message)) = self.burst.messages.pop_front() {
                self.receive(from, message);
            } else if let Some(request) = self.burst.requests.pop_front() {
                self.shared.counters.requests.increment();
                self.step_only(Input::Request(request));
            }
            if self.burst.is_empty() {
                // Outputs come after all requests, so that a machine can combine what it sends for them.
                return self.carry_out();
            }
            if self.now() >= end {
                return;
            }
        }
    }

    /// Steps the machine and carries out the outputs that may leave now.
    fn step(&mut self, input: InputOf<Mc>) {
        self.step_only(input);
        self.carry_out();
    }

    fn step_only(&mut self, input: InputOf<Mc>) {
        let now = self.now();
        let rng = &mut self.rng;
        let cx = self.ledger.context(now, || rng.next_u32()).with_codec(self.codec);
        self.machine.step(input, &mut cx.with_encoding_check(|message| crate::wire::check(message).is_ok()));
        self.shared.counters.steps.increment();
    }

    fn receive(&mut self, (from, origin): Remote, message: Mc::Message) {
        if self.machine.admit_message(from, origin, &message) {
            self.step(Input::Message { from, message });
        }
    }

    fn step_urgent_messages(&mut self) {
        self.shared.inbox.take_urgent(self.intake.then_some(&mut self.burst.urgent));
        while let Some((from, message)) = self.burst.urgent.pop_front() {
            self.receive(from, message);
        }
    }

    /// The earliest of the timers that continue long work, or of the others.
    fn next_timer(&self, is_work: bool) -> Option<(Time, Mc::Timer)> {
        let timers =
            self.ledger.timers().iter().filter(|(timer, _)| self.application.is_work(*timer) == is_work);
        timers.map(|(timer, due)| (due, timer)).min()
    }

    /// Steps the machine with the timers that are due.
    fn step_due_timers(&mut self, visit: Visit) {
        // Read the clock only once: a timer that is set again without a delay then waits for the next round.
        let now = self.now();
        if self.ledger.next_due().is_none_or(|due| due > now) {
            return;
        }
        // After a slow step, the heartbeat that resets an election timer may already wait in the inbox.
        self.step_urgent_messages();
        loop {
            let due = |is_work| self.next_timer(is_work).filter(|(due, _)| *due <= now);
            let Some((_, timer)) = due(false).or_else(|| due(true).filter(|_| visit == Visit::Full)) else {
                return;
            };
            self.ledger.timers_mut().cancel(timer);
            self.step(Input::Timer(timer));
        }
    }

    /// Carries out the outputs that may leave now, in order.
    fn carry_out(&mut self) {
        while let Some(output) = self.ledger.next_output() {
            match output {
                Output::Send { to, message } => {
                    let is_urgent = Mc::is_urgent(&message);
                    self.outlet.send(to, message, self.machine.origin(), is_urgent);
                }
                Output::Loopback(message) => self.step_only(Input::Message { from: self.me, message }),
                Output::Notify(notice) => {
                    self.shared.counters.notices.increment();
                    self.application.on_notice(notice, &self.shared);
                }
                Output::Load { log, from, upto } => self.outlet.submit(Job::Load { log, from, upto }),
            }
        }
    }

    /// Group commit: sends the pending records to the disk thread as one batch, unless it is still writing the last
    /// one.
    fn begin_batch(&mut self) {
        if self.batch.is_some() {
            return;
        }
        self.batch = self.ledger.begin_batch(self.batch_records);
        if self.batch.is_some() {
            let mut records = core::mem::take(&mut self.record_buffer);
            records.extend(self.ledger.batch().cloned());
            self.outlet.submit(Job::Write(records));
        }
    }

    /// The current batch is durable: releases the outputs that waited for it.
    fn complete(&mut self, records: Vec<RecordOf<Mc>>) {
        self.record_buffer = records;
        if let Some(batch) = self.batch.take() {
            self.ledger.complete(batch);
            self.carry_out();
        }
        // Start the next batch at once, before the rest of the inputs is processed.
        self.begin_batch();
    }
}
