//! The event loop of a node: steps the machine with every input, and carries out the outputs of the
//! ledger.

use core::time::Duration;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::Instant;

use super::Driven;
use super::disk::Job;
use super::error::NodeError;
use super::inbox::{Burst, Loaded, Remote, Stop};
use super::node::Shared;
use super::rng::Rng;
use crate::id::NodeId;
use crate::ledger::{Batch, LedgerOf, Output};
use crate::machine::{Codec, Input, InputOf, RecordOf};
use crate::time::Time;

/// The timers are checked at this interval, so that a burst of inputs cannot delay a heartbeat.
const TIMER_INTERVAL: Duration = Duration::from_millis(1);

/// The receiver of a node's notices. It runs inside the event loop, so it must not block. It is dropped when the node stops.
pub(super) trait Application<Mc: Driven>: Send + 'static {
    fn on_notice(&mut self, notice: Mc::Notice, node: &Shared<Mc>);

    /// The event loop has processed a burst of inputs.
    fn after_burst(&mut self) {}
}

/// The state of the event loop, and its channels to the other tasks.
pub(super) struct Stepper<Mc: Driven> {
    pub(super) me: NodeId,
    pub(super) machine: Mc,
    pub(super) ledger: LedgerOf<Mc>,
    pub(super) shared: Arc<Shared<Mc>>,
    pub(super) application: Box<dyn Application<Mc>>,
    pub(super) disk: Sender<Job<Mc>>,
    pub(super) rng: Rng,
    pub(super) origin: Instant,
    pub(super) codec: Codec<Mc::Message>,
    pub(super) batch_records: usize,
    /// The batch that is being written.
    pub(super) batch: Option<Batch>,
    /// The buffer of the last batch, for reuse.
    pub(super) record_buffer: Vec<RecordOf<Mc>>,
    /// The last check of the timers, or the start of the burst.
    pub(super) timers_checked: Time,
    /// False while the application has too many notices to receive.
    pub(super) intake: bool,
}

impl<Mc: Driven> Stepper<Mc> {
    /// Runs the event loop until the node is stopped.
    pub(super) async fn run(mut self) {
        event!(info, "started");
        let mut burst = Burst::default();
        self.step(Input::Start);
        loop {
            self.step_due_timers();
            self.begin_batch();
            self.application.after_burst();
            let intake = self.shared.backpressure.accepts_input(self.intake);
            self.intake = intake;
            let now = self.now();
            let timeout = self.ledger.next_due().map_or(Duration::MAX, |due| due.since(now));
            let Shared { inbox, tasks, .. } = &*self.shared;
            tasks.runtime.yield_if(|| timeout.is_zero() || inbox.is_ready(intake)).await;
            if tasks.runtime.timeout(timeout, inbox.receive(&mut burst, intake)).await == Some(false) {
                return;
            }
            self.timers_checked = self.now();
            if let Some(records) = burst.written.take() {
                self.complete(records);
            }
            for (from, message) in burst.urgent.drain(..) {
                self.receive(from, message);
            }
            for Loaded { log, from, entries } in burst.loaded.drain(..) {
                self.step(Input::Loaded { log, from, entries });
                self.interrupt_burst();
            }
            for (from, message) in burst.messages.drain(..) {
                self.receive(from, message);
                self.interrupt_burst();
            }
            // Outputs come after all requests, so that a machine can combine what it sends for them.
            for request in burst.requests.drain(..) {
                self.shared.counters.requests.increment();
                self.step_only(Input::Request(request));
                self.interrupt_burst();
            }
            self.carry_out();
        }
    }

    fn now(&self) -> Time {
        Time::ZERO.after(self.origin.elapsed())
    }

    /// Steps the machine and carries out the outputs that may leave now.
    fn step(&mut self, input: InputOf<Mc>) {
        self.step_only(input);
        self.carry_out();
    }

    /// Between the inputs of a burst: serves urgent messages and timers once in each [`TIMER_INTERVAL`].
    fn interrupt_burst(&mut self) {
        if self.now().since(self.timers_checked) >= TIMER_INTERVAL {
            self.step_urgent_messages();
            self.step_due_timers();
        }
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
        if self.intake {
            for (from, message) in self.shared.inbox.take_urgent() {
                self.receive(from, message);
            }
        }
    }

    /// Steps the machine with every timer that is due.
    fn step_due_timers(&mut self) {
        // Read the clock only once: a timer that is set again without a delay then waits for the next round.
        let now = self.now();
        // After a slow step, the heartbeat that resets an election timer may already wait in the inbox.
        if self.ledger.next_due().is_some_and(|due| due <= now) {
            self.step_urgent_messages();
        }
        while let Some(timer) = self.ledger.expire(now) {
            self.step(Input::Timer(timer));
        }
        self.timers_checked = self.now();
    }

    /// Carries out the outputs that may leave now, in order.
    fn carry_out(&mut self) {
        while let Some(output) = self.ledger.next_output() {
            match output {
                Output::Send { to, message } => {
                    let is_urgent = Mc::is_urgent(&message);
                    self.shared.peers.send(to, message, self.machine.origin(), is_urgent);
                }
                Output::Loopback(message) => self.step_only(Input::Message { from: self.me, message }),
                Output::Notify(notice) => {
                    self.shared.counters.notices.increment();
                    self.application.on_notice(notice, &self.shared);
                }
                Output::Load { log, from, upto } => self.send_to_disk(Job::Load { log, from, upto }),
            }
        }
    }

    /// Group commit: sends the pending records to the disk thread as one batch, unless it is still writing the last
    /// one.
    fn begin_batch(&mut self) {
        if self.batch.is_some() {
            return;
        }
        self.batch = self.ledger.begin_batch(self.batch_records.max(1));
        if self.batch.is_some() {
            let mut records = core::mem::take(&mut self.record_buffer);
            records.extend(self.ledger.batch().cloned());
            self.send_to_disk(Job::Write(records));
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

    fn send_to_disk(&mut self, job: Job<Mc>) {
        // An error is harmless: the disk thread ends early only after it has stopped the node.
        let _ = self.disk.send(job);
    }
}

/// However the event loop ends, the node stops. The disk thread then sees its channel close, and waits for the other tasks.
impl<Mc: Driven> Drop for Stepper<Mc> {
    fn drop(&mut self) {
        let Shared { inbox, peers, .. } = &*self.shared;
        if std::thread::panicking() {
            inbox.stop(Stop::Failed(NodeError::Panicked("machine")));
        } else if !inbox.is_stopping() {
            inbox.stop(Stop::Failed(NodeError::RuntimeStopped));
        }
        peers.stop();
    }
}
