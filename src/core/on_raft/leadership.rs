//! The machine while this replica leads, and its outputs that wait for commits.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::mem::take;

use super::{Change, ChangeOf, Replicated, Timer};
use crate::durable::Record;
use crate::id::NodeId;
use crate::ledger::{Output, OutputOf};
use crate::machine::{Context, Effect, EffectOf, Machine, RecordOf};
use crate::raft::{Commands, Index, Term};
use crate::time::Time;
use crate::wire;

/// An upper bound on the overhead of an `AppendEntries` message that carries one record.
const APPEND_BYTES: usize = 128;
/// Subtracted from the message size limit that the machine sees. A machine may persist the payload of a
/// message, and that record must still fit in an `AppendEntries`, with the overhead of both.
const STORED_PAYLOAD_MARGIN_BYTES: usize = 512;

/// The running machine. It exists from the moment a new leader has applied its whole log until it stops
/// leading, or until the machine has to be restarted.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Leadership<M, X, N> {
    pub(super) term: Term,
    pub(super) machine: M,
    /// The rolling-upgrade level at which the machine runs (see `level.rs`). The entry that activates it may
    /// not be committed yet.
    pub(super) level: u8,
    /// The steps whose outputs are still held back, oldest first.
    pub(super) pending: VecDeque<PendingStep<X, N>>,
    /// How many steps in `pending` wrote no records, and so depend on a read instead of a commit. It is
    /// usually 0, which lets `change_waits` skip its search.
    without_records: usize,
}

/// The held-back outputs of one step. They are released once `wait` is satisfied and all earlier steps are
/// released.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct PendingStep<X, N> {
    pub(super) wait: Wait,
    pub(super) outputs: Vec<Output<X, N>>,
}

/// What a step's outputs wait for: proof that this replica was still the leader after the step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Wait {
    /// The commit of the step's last log entry.
    Commit(Index),
    /// A linearizable read that we have not started yet. A read that started before the step does not prove
    /// that we led after it.
    NextRead,
    /// The linearizable read that is in flight.
    Read,
    Nothing,
}

impl<M, X, N> Leadership<M, X, N> {
    pub(super) const fn new(term: Term, machine: M, level: u8) -> Self {
        Self { term, machine, level, pending: VecDeque::new(), without_records: 0 }
    }

    pub(super) fn push(&mut self, wait: Wait, outputs: Vec<Output<X, N>>) {
        self.without_records += usize::from(wait == Wait::NextRead);
        self.pending.push_back(PendingStep { wait, outputs });
    }

    /// Changes the wait of every step that waits for `from` to `to`, and returns whether there was any. Only
    /// for steps without records.
    pub(super) fn change_waits(&mut self, from: Wait, to: Wait) -> bool {
        let mut is_changed = false;
        for step in self.pending.iter_mut().filter(|step| step.wait == from).take(self.without_records) {
            (step.wait, is_changed) = (to, true);
        }
        is_changed
    }

    /// Called when Raft has appended a membership entry at `index`, ahead of proposals that it was still
    /// batching. Those proposals end up one index later, so we adjust the indices that their steps wait for.
    pub(super) fn shift_commits(&mut self, index: Index) {
        for step in &mut self.pending {
            if let Wait::Commit(last) = &mut step.wait
                && *last >= index
            {
                last.0 = last.0.saturating_add(1);
            }
        }
    }

    /// Takes the outputs of the oldest step, if its wait is over.
    pub(super) fn pop_released(&mut self, applied: Index) -> Option<Vec<Output<X, N>>> {
        match self.pending.front()?.wait {
            Wait::Commit(index) if index <= applied => {}
            Wait::Nothing => self.without_records = self.without_records.saturating_sub(1),
            _ => return None,
        }
        self.pending.pop_front().map(|step| step.outputs)
    }
}

/// The commands of one step, and the outputs that wait for them.
type Proposal<M> = (Commands<ChangeOf<M>>, Vec<OutputOf<M>>);

/// The context of one step of the machine. It collects the records to replicate, and the outputs that wait for them.
pub(super) struct MachineContext<'a, M: Machine, C: ?Sized> {
    cx: &'a mut C,
    machine_id: NodeId,
    max_command_bytes: usize,
    /// Complete commands.
    commands: Commands<ChangeOf<M>>,
    /// The records of the next command, and their size.
    records: Vec<Record<M::Cell, M::Entry>>,
    bytes: usize,
    outputs: Vec<OutputOf<M>>,
}

impl<'a, M: Machine, C: ?Sized> MachineContext<'a, M, C> {
    pub(super) fn new(cx: &'a mut C, machine_id: NodeId, max_command_bytes: usize) -> Self {
        let (commands, records, outputs) = (Commands::new(), Vec::new(), Vec::new());
        Self { cx, machine_id, max_command_bytes, commands, records, bytes: 0, outputs }
    }

    /// The commands of the step, and its outputs.
    pub(super) fn finish(mut self) -> Proposal<M> {
        if !self.records.is_empty() {
            self.finish_command();
        }
        (self.commands, self.outputs)
    }

    fn finish_command(&mut self) {
        let (records, bytes) = (take(&mut self.records), take(&mut self.bytes));
        self.commands.push(Change::new(records, bytes));
    }
}

impl<M: Replicated, C: Context<super::OnRaft<M>> + ?Sized> MachineContext<'_, M, C> {
    /// The size of `record` as counted against Raft's limits. `M::size_bytes` is only an estimate, so if the
    /// transport limits messages, we also take the encoded size into account.
    fn counted_bytes(&self, record: &RecordOf<M>) -> usize {
        let declared = M::size_bytes(record);
        let max_bytes = self.cx.max_message_bytes();
        if max_bytes == usize::MAX {
            return declared;
        }
        let encoded = wire::encoded_bytes(record);
        if encoded > max_bytes.saturating_sub(APPEND_BYTES) {
            // The record can never be sent to a follower, so in the log it would block all later entries.
            // Report a size that makes Raft refuse it.
            return usize::MAX;
        }
        let larger = declared.max(encoded);
        let fits = declared.min(encoded) <= self.max_command_bytes;
        if fits { larger.min(self.max_command_bytes) } else { larger }
    }
}

impl<M: Replicated, C: Context<super::OnRaft<M>> + ?Sized> Context<M> for MachineContext<'_, M, C> {
    fn now(&self) -> Time {
        self.cx.now()
    }

    fn choose(&mut self, upto: u32) -> u32 {
        self.cx.choose(upto)
    }

    fn can_draw(&self) -> bool {
        self.cx.can_draw()
    }

    fn can_encode(&self, message: &dyn Fn() -> M::Message) -> bool {
        self.cx.can_encode(&|| super::Message::Inner(message()))
    }

    fn max_message_bytes(&self) -> usize {
        self.cx.max_message_bytes().saturating_sub(STORED_PAYLOAD_MARGIN_BYTES)
    }

    fn encoded_bytes(&self, message: &dyn Fn() -> M::Message) -> Option<usize> {
        self.cx.encoded_bytes(&|| super::Message::Inner(message()))
    }

    fn emit(&mut self, effect: EffectOf<M>) {
        match effect {
            Effect::Persist(record) => {
                let size = self.counted_bytes(&record);
                if self.bytes.saturating_add(size) > self.max_command_bytes && !self.records.is_empty() {
                    self.finish_command();
                }
                self.bytes = self.bytes.saturating_add(size);
                self.records.push(record);
            }
            Effect::SetTimer { timer, after } => self.cx.set_timer(Timer::Inner(timer), after),
            Effect::CancelTimer(timer) => self.cx.cancel_timer(Timer::Inner(timer)),
            // `notify_immediate` is safe: such a notice depends neither on our leadership nor on any record.
            // We emit it before the step's records are proposed, so it also leaves before they are sent.
            Effect::Notify { notice, .. } if M::precedes_commit(&notice) => {
                self.cx.notify_immediate(super::Notice::Inner(notice));
            }
            // Hold back all other outputs, even those marked immediate. We may have been deposed without
            // knowing it, and must then not send anything.
            Effect::Send { to, message, .. } if to == self.machine_id => {
                self.outputs.push(Output::Loopback(message));
            }
            Effect::Send { to, message, .. } => self.outputs.push(Output::Send { to, message }),
            Effect::Notify { notice, .. } => self.outputs.push(Output::Notify(notice)),
            Effect::Load { log, from, upto } => self.outputs.push(Output::Load { log, from, upto }),
        }
    }
}
