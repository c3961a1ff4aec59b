//! The durable records of a participant, and crash recovery from them.

use alloc::vec::Vec;

use super::table::{Branch, Doubt, Heuristic, Lookup, Origin, PrepareRequest, State};
use super::{Journal, Notice, Participant, Timer};
use crate::Payload;
use crate::commit::config::Member;
use crate::commit::ids::{Mode, Nodes, Outcome, TxId};
use crate::commit::message::Message;
use crate::durable::{
    DurableState, IDENTITY, Identity, Image, JOURNAL, Recover, RecoverError, compact, read_cell, replay,
};
use crate::id::{CellId, NodeId};
use crate::machine::Context;

/// The cell with the low watermarks.
pub const LOW_WATERMARKS: CellId = CellId(1);

/// The value of a durable cell.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Cell {
    /// The owner of the durable state.
    Identity(Identity),
    /// For each coordinator, ascending, its low watermark. A transaction with this number or a lower one that the
    /// journal does not hold has finished, or will never be voted for.
    LowWatermarks(Vec<(NodeId, u64)>),
}

/// A journal entry: the full state of one transaction.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Entry<W> {
    /// This node has voted yes.
    Prepared {
        /// The transaction.
        tx: TxId,
        /// The presumption.
        mode: Mode,
        /// All participants.
        peers: Nodes,
        /// This participant's work.
        work: W,
        /// An operator's heuristic decision.
        heuristic: Option<Heuristic>,
    },
    /// The outcome is known, and the application has not carried it out.
    Decided {
        /// The transaction.
        tx: TxId,
        /// Its outcome.
        outcome: Outcome,
        /// An operator's heuristic decision, if it contradicts the outcome.
        heuristic_outcome: Option<Outcome>,
        /// Whether the application has carried out the operator's decision, so that only the damage is left to
        /// handle.
        done: bool,
        /// The position of the instruction to the application.
        position: u64,
        /// The work to apply; `None` if the instruction is to undo, or is done.
        work: Option<W>,
    },
    /// The transaction has finished here.
    Finished {
        /// The transaction.
        tx: TxId,
        /// Its outcome; `None` after a read-only vote.
        outcome: Option<Outcome>,
        /// An operator's heuristic decision, if it contradicts the outcome.
        heuristic_outcome: Option<Outcome>,
    },
    /// The application is about to be asked. If this node crashes before its vote, the transaction aborts.
    Preparing {
        /// The transaction.
        tx: TxId,
        /// This participant's work.
        work: W,
    },
}

impl<W> Entry<W> {
    /// The transaction of this entry.
    #[must_use]
    pub const fn tx(&self) -> TxId {
        match self {
            Self::Prepared { tx, .. }
            | Self::Decided { tx, .. }
            | Self::Finished { tx, .. }
            | Self::Preparing { tx, .. } => *tx,
        }
    }
}

/// Appends the current state of a transaction to the journal. It is always inlined, so that a caller that has
/// just set the state can build the matching entry directly, without a `match` at run time.
#[inline(always)]
pub(super) fn record<W: Payload>(
    tx: TxId,
    branch: &mut Branch<W>,
    journal: &mut Journal<TxId>,
    cx: &mut impl Context<Participant<W>>,
) {
    let entry = entry(tx, &branch.state);
    branch.journal_index = Some(journal.append(tx, branch.journal_index, entry, cx));
}

/// The journal entry for a transaction.
#[inline(always)]
fn entry<W: Clone>(tx: TxId, state: &State<W>) -> Entry<W> {
    match state {
        State::Preparing { request, .. } => Entry::Preparing { tx, work: request.work.clone() },
        State::Prepared { request, heuristic, .. } => Entry::Prepared {
            tx,
            mode: request.mode,
            peers: Nodes::from(&request.peers[..]),
            work: request.work.clone(),
            heuristic: *heuristic,
        },
        State::Decided { outcome, heuristic_outcome, done, position, work } => Entry::Decided {
            tx,
            outcome: *outcome,
            heuristic_outcome: *heuristic_outcome,
            done: *done,
            position: *position,
            work: work.clone(),
        },
        State::Finished { outcome, heuristic_outcome } => {
            Entry::Finished { tx, outcome: *outcome, heuristic_outcome: *heuristic_outcome }
        }
    }
}

/// The state that a journal entry describes.
fn state<W>(entry: Entry<W>) -> State<W> {
    match entry {
        // The entry stores neither the mode nor the peers. Placeholders will do, because `start` aborts the
        // transaction.
        Entry::Preparing { work, .. } => State::Preparing {
            request: PrepareRequest { one_phase: false, ..PrepareRequest::one_phase(work) },
            prepare_timer_expired: true,
        },
        Entry::Prepared { mode, peers, work, heuristic, .. } => State::Prepared {
            request: PrepareRequest { one_phase: false, mode, peers, work },
            heuristic,
            doubt: Doubt::Fresh,
        },
        Entry::Decided { outcome, heuristic_outcome, done, position, work, .. } => {
            State::Decided { outcome, heuristic_outcome, done, position, work }
        }
        Entry::Finished { outcome, heuristic_outcome, .. } => State::Finished { outcome, heuristic_outcome },
    }
}

impl<W: Payload> Participant<W> {
    /// Runs after recovery. Redelivers the unconfirmed commit and abort instructions in their original order,
    /// asks for the outcome of the transactions that are in doubt, and reports all stored heuristic damage.
    pub(super) fn start(&mut self, cx: &mut impl Context<Self>) {
        // We may have crashed after writing a tombstone, but before raising the low watermark. In that case
        // there are more than `max_tombstones` of them.
        let coordinators: Vec<NodeId> = self.table.origins.iter().map(|origin| origin.coordinator).collect();
        coordinators.into_iter().for_each(|coordinator| self.drop_excess_tombstones(coordinator, cx));
        let mut last = None;
        let mut told: Vec<(u64, TxId)> = Vec::new();
        while let Some(tx) = self.table.next_where(last, |state| !matches!(state, State::Finished { .. })) {
            last = Some(tx);
            if let Some(position) = self.unconfirmed_position(tx) {
                told.push((position, tx));
            }
            self.inquire_at_start(tx, cx);
        }
        told.sort_unstable();
        for (position, tx) in told {
            // An instruction at or below `applied` has been carried out, so we mark it as done instead of
            // redelivering it. Heuristic damage is the exception: `applied` does not show whether the
            // application has handled the damage, so we report it again.
            let damage =
                matches!(self.lookup(tx), Lookup::Found(State::Decided { heuristic_outcome: Some(_), .. }));
            if position > self.applied || damage || self.done(tx, cx).is_err() {
                self.notify_outcome(tx, cx);
            }
        }
        self.report_stored_damage(cx);
        self.abort_interrupted(cx);
        if self.inquiry_timer_set {
            cx.set_timer(Timer::Inquiry, self.config.resend_interval);
        }
    }

    /// Reports the heuristic damage that no operator has forgotten yet, because the crash may have lost the
    /// first report.
    ///
    /// A `Finished` record does not prove that the application knows of the damage. Its `Done` may have
    /// confirmed only the operator's decision, while the notice of the damage still waited for an fsync. The
    /// same holds for the acknowledgement, and a coordinator that presumes the outcome never asks for it.
    fn report_stored_damage(&self, cx: &mut impl Context<Self>) {
        for (tx, branch) in self.table.branches() {
            let heuristic_outcome = match branch.state {
                State::Finished { outcome: Some(outcome), heuristic_outcome: Some(heuristic_outcome) } => {
                    cx.notify(Notice::HeuristicDamage { tx, heuristic_outcome, outcome });
                    heuristic_outcome
                }
                // `start` has already notified the application, along with the unconfirmed instruction.
                State::Decided { heuristic_outcome: Some(heuristic_outcome), .. } => heuristic_outcome,
                _ => continue,
            };
            cx.send(tx.coordinator, Message::Acknowledge { tx, heuristic_outcome: Some(heuristic_outcome) });
        }
    }

    /// Aborts the transactions that we had not voted on when we crashed. The application may have done part of
    /// the work, so it is told to abort. These instructions get new positions, so this must run after the old
    /// instructions have been redelivered.
    fn abort_interrupted(&mut self, cx: &mut impl Context<Self>) {
        let mut last = None;
        while let Some(tx) = self.table.next_where(last, |state| matches!(state, State::Preparing { .. })) {
            last = Some(tx);
            self.learn(tx, Outcome::Abort, cx);
        }
    }

    /// The position (sequence number) of the commit or abort instruction for `tx`, if the application has not
    /// confirmed it yet.
    pub(super) fn unconfirmed_position(&self, tx: TxId) -> Option<u64> {
        match self.lookup(tx) {
            Lookup::Found(State::Decided { position, .. }) => Some(*position),
            Lookup::Found(State::Prepared { heuristic: Some(heuristic), .. }) if !heuristic.done => {
                Some(heuristic.position)
            }
            Lookup::Found(_) | Lookup::BelowWatermark | Lookup::Unknown => None,
        }
    }

    fn inquire_at_start(&mut self, tx: TxId, cx: &mut impl Context<Self>) {
        let branch = self.table.branch_mut(tx);
        if let Some(State::Prepared { request, doubt, .. }) = branch.map(|branch| &mut branch.state) {
            *doubt = Doubt::Inquired;
            cx.send(tx.coordinator, Message::Inquire { tx, mode: request.mode });
            self.inquiry_timer_set = true;
        }
    }

    /// Compacts the journal if it is long.
    #[inline]
    pub(in crate::commit) fn compact(&mut self, cx: &mut impl Context<Self>) {
        let limits = self.config.journal_limits(&self.journal);
        let copy = |node: &mut Self, tx, cx: &mut _| {
            if let Some(branch) = node.table.branch_mut(tx) {
                record(tx, branch, &mut node.journal, cx);
            }
        };
        compact(self, |node| &mut node.journal, limits, copy, cx);
    }

    /// Applies one journal entry at recovery.
    fn restore(&mut self, index: u64, entry: Entry<W>) -> Result<(), RecoverError> {
        let tx = entry.tx();
        if tx.number == 0 || tx.coordinator == self.me {
            return Err(RecoverError::Inconsistent("a journal entry has an invalid transaction id"));
        }
        let position = match &entry {
            Entry::Prepared { heuristic, .. } => heuristic.map(|heuristic| heuristic.position),
            Entry::Decided { position, .. } => Some(*position),
            Entry::Finished { .. } | Entry::Preparing { .. } => None,
        };
        if position.is_some_and(|position| position == 0 || position > index) {
            return Err(RecoverError::Inconsistent("an outcome has a position past its entry"));
        }
        if let Entry::Decided { outcome, heuristic_outcome, done, work, .. } = &entry
            && (work.is_some() != (heuristic_outcome.unwrap_or(*outcome) == Outcome::Commit && !done)
                || *heuristic_outcome == Some(*outcome)
                || (*done && heuristic_outcome.is_none()))
        {
            return Err(RecoverError::Inconsistent(
                "an outcome lacks what is to be applied, or has too much",
            ));
        }
        self.journal.restore(index)?;
        if let Some(branch) = self.table.set_state(tx, state(entry)) {
            self.journal.set_owner(tx, branch.journal_index.replace(index));
        }
        self.drop_tombstone_below_watermark(tx);
        Ok(())
    }

    /// Restores the low watermarks at recovery.
    fn restore_low_watermarks(&mut self, low_watermarks: &[(NodeId, u64)]) -> Result<(), RecoverError> {
        if !low_watermarks.is_sorted_by(|a, b| a.0 < b.0) {
            return Err(RecoverError::Inconsistent("the low watermarks are out of order"));
        }
        self.table.origins = low_watermarks
            .iter()
            .map(|(coordinator, low_watermark)| Origin::at(*coordinator, *low_watermark))
            .collect();
        Ok(())
    }
}

impl<W: Payload> Recover for Participant<W> {
    /// `applied` is the last position that the application has durably carried out, along with all earlier ones:
    /// these instructions are not repeated. An application that recognises repetitions by [`TxId`] alone passes 0.
    fn recover(
        member: Member,
        stored: &(impl DurableState<Cell, Entry<W>> + ?Sized),
        applied: u64,
    ) -> Result<Self, RecoverError> {
        let own = Identity { cluster: member.config.cluster, node: member.me };
        let mut node = Self::new(member).map_err(RecoverError::config)?;
        let low_watermarks = read_cell!(stored, LOW_WATERMARKS, Cell::LowWatermarks(found) => found);
        let found = read_cell!(stored, IDENTITY, Cell::Identity(found) => found);
        node.identified = own.recover(found, stored, &[LOW_WATERMARKS])?;
        node.restore_low_watermarks(&low_watermarks.unwrap_or_default())?;
        replay(stored, JOURNAL, |index, entry| node.restore(index, entry))?;
        let last = node.journal.next_index().saturating_sub(1);
        if applied > last {
            return Err(RecoverError::AppliedBeyondLog { applied, last });
        }
        node.applied = applied;
        node.prepare_timer_set = node.table.counts.preparing > 0;
        Ok(node)
    }

    fn check_durable_state(&self, image: &Image<Cell, Entry<W>>) -> Result<(), &'static str> {
        let member = self.config.member(self.me);
        let durable = Self::recover(member, image, 0).map_err(|_| "what is durable does not recover")?;
        if durable.identified != self.identified {
            return Err("the durable identity differs");
        }
        if !durable.table.low_watermarks().eq(self.table.low_watermarks()) {
            return Err("the durable low watermarks differ");
        }
        if durable.journal != self.journal {
            return Err("the durable journal begins, ends or goes on elsewhere");
        }
        let held = self.table.branches().filter(|(_, branch)| branch.journal_index.is_some());
        let told = |(tx, branch): (TxId, &Branch<W>)| (branch.journal_index, entry(tx, &branch.state));
        if durable.table.branches().map(told).eq(held.map(told)) {
            Ok(())
        } else {
            Err("a durable transaction differs, or one is durable that is not held")
        }
    }
}
