//! A machine with its ledger and its disk. Unlike a node of the test cluster, it needs no recovery and no
//! notices that can be cloned.

use std::collections::VecDeque;
use std::time::Duration;

use quorate::durable::Image;
use quorate::id::NodeId;
use quorate::ledger::{self, LedgerOf, OutputOf, PendingEffect};
use quorate::machine::{Codec, Input, InputOf, Machine, RecordOf};
use quorate::time::Time;

use crate::generated::dice::Dice;

/// Virtual time passes in these steps. Most timeouts are multiples of it, so a run meets each deadline exactly.
pub(super) const TICK: Duration = Duration::from_millis(100);
pub(super) const SECOND: Duration = Duration::from_secs(1);

pub(super) type DiskOf<M> = Image<<M as Machine>::Cell, <M as Machine>::Entry>;

pub(super) struct Process<M: Machine> {
    pub(super) id: NodeId,
    pub(super) machine: M,
    pub(super) disk: DiskOf<M>,
    pub(super) max_message_bytes: usize,
    /// The process crashes after so many further records and outputs. At zero, it is down.
    pub(super) crash_after: Option<u32>,
    ledger: LedgerOf<M>,
    /// The outputs that we have taken from the ledger in order to inspect them, but not carried out yet.
    released: VecDeque<OutputOf<M>>,
    dice: Dice,
}

pub(super) enum Output<M: Machine> {
    Message(NodeId, M::Message),
    Notice(M::Notice),
}

impl<M: Machine<Cell: Clone, Entry: Clone>> Process<M> {
    pub(super) fn new(id: NodeId, machine: M, disk: DiskOf<M>, dice: Dice) -> Self {
        Self {
            id,
            machine,
            disk,
            max_message_bytes: usize::MAX,
            crash_after: None,
            ledger: LedgerOf::<M>::new(id),
            released: VecDeque::new(),
            dice,
        }
    }

    pub(super) fn is_up(&self) -> bool {
        self.crash_after != Some(0)
    }

    pub(super) fn step(&mut self, input: InputOf<M>, now: Time) {
        if self.is_up() {
            // This codec encodes nothing. It only tells the machine the limit for messages.
            let codec = Codec::new(|_| None, |_| None, self.max_message_bytes);
            let cx = self.ledger.context(now, || self.dice.roll(0..=u32::MAX));
            self.machine.step(input, &mut cx.with_codec(codec));
            self.take_released();
        }
    }

    /// As [`step`](Self::step), and shows the outputs of that step in the order in which they will leave.
    pub(super) fn step_and_peek(
        &mut self,
        input: InputOf<M>,
        now: Time,
    ) -> impl Iterator<Item = &OutputOf<M>> {
        let released_before = self.released.len();
        let pending_before = self.pending_outputs().count();
        self.step(input, now);
        self.released.iter().skip(released_before).chain(self.pending_outputs().skip(pending_before))
    }

    /// Carries out effects until one leaves the process. The disk is slow: it writes one record at a time, and
    /// only when no output can leave without that record.
    pub(super) fn next_output(&mut self, now: Time) -> Option<Output<M>> {
        while self.is_up() && (self.ledger.has_pending() || !self.released.is_empty()) {
            if self.crash_after == Some(1) {
                self.crash();
                break;
            }
            self.crash_after = self.crash_after.map(|effects| effects - 1);
            match self.released.pop_front() {
                None => self.write_pending(1),
                Some(ledger::Output::Send { to, message }) => return Some(Output::Message(to, message)),
                Some(ledger::Output::Notify(notice)) => return Some(Output::Notice(notice)),
                Some(ledger::Output::Loopback(message)) => {
                    self.step(Input::Message { from: self.id, message }, now);
                }
                Some(ledger::Output::Load { log, from, upto }) => {
                    let entries = self.disk.range(log, from..=upto).cloned().collect();
                    self.step(Input::Loaded { log, from, entries }, now);
                }
            }
        }
        None
    }

    /// The outputs that wait for an fsync.
    pub(super) fn pending_outputs(&self) -> impl Iterator<Item = &OutputOf<M>> {
        self.ledger
            .pending()
            .filter_map(|it| if let PendingEffect::Output(output) = it { Some(output) } else { None })
    }

    /// The records that are not durable yet.
    pub(super) fn pending_records(&self) -> impl Iterator<Item = &RecordOf<M>> {
        self.ledger
            .pending()
            .filter_map(|it| if let PendingEffect::Record(record) = it { Some(record) } else { None })
    }

    /// Makes up to `most` pending records durable with one fsync. If a crash follows, the messages and notices
    /// between those records are lost.
    pub(super) fn write_pending(&mut self, most: usize) {
        if self.is_up()
            && let Some(batch) = self.ledger.begin_batch(most)
        {
            for record in self.ledger.batch() {
                self.disk.apply(record.clone()).expect("each record fits the disk");
            }
            self.ledger.complete(batch);
            self.take_released();
        }
    }

    /// Removes a timer that is due.
    pub(super) fn take_due_timer(&mut self, now: Time) -> Option<M::Timer> {
        if self.is_up() { self.ledger.expire(now) } else { None }
    }

    /// A crash may lose an immediate message although the records before it have become durable. Our slow disk
    /// never gets ahead of a released message, so we let it write a few records here.
    fn crash(&mut self) {
        if self.released.iter().all(|it| matches!(it, ledger::Output::Send { .. })) {
            let records = self.dice.pick(&[0, 0, 1, 2]);
            self.write_pending(records);
        }
        self.crash_after = Some(0);
    }

    fn take_released(&mut self) {
        self.released.extend(std::iter::from_fn(|| self.ledger.next_output()));
    }
}
