//! The transaction table of a participant, and how the number of finished transactions in it is bounded.
//!
//! **A finished transaction leaves a durable *tombstone***, which stores only its outcome. Without it, a
//! delayed prepare would look like a new transaction and be executed again (see `docs/learn/decisions.md`).
//!
//! **A *low watermark* replaces the oldest tombstones.** Each coordinator numbers its transactions in
//! ascending order, so we can drop old tombstones and keep only the highest dropped number. We never vote on
//! an unknown transaction at or below that number. A tombstone with heuristic damage is kept until an
//! operator forgets it, because the application or the coordinator may not have heard of the damage yet.
//!
//! **An announced transaction is exempt from the low watermark**, because its prepare may legitimately come
//! late (see `coordinator/turns.rs`). This is safe because the transaction was unknown and above the
//! watermark when it was announced, so we cannot have voted on it. The exemption ends when the transaction
//! enters the table. It is not persisted, so after a crash the prepare may be rejected and the transaction
//! aborts.

use alloc::vec::Vec;

use super::recovery::record;
use super::{Cell, LOW_WATERMARKS, Participant, Timer};
use crate::Payload;
use crate::commit::ids::{Mode, Nodes, Outcome, TxId, find_by_number};
use crate::commit::series::Series;
use crate::durable::Record;
use crate::id::NodeId;
use crate::machine::Context;

/// The state of all transactions.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub(super) struct Table<W> {
    /// The transactions of each coordinator, ascending by coordinator.
    pub(super) origins: Vec<Origin<W>>,
    pub(super) counts: Counts,
}

/// The number of transactions in each state.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub(super) struct Counts {
    /// Transactions that have not finished.
    pub(super) live: usize,
    /// The live transactions for which we still wait for the application's vote.
    pub(super) preparing: usize,
    /// The live transactions that are in doubt.
    pub(super) in_doubt: usize,
    /// Transactions with a remembered heuristic decision.
    pub(super) resolved: usize,
    /// Bytes of work in memory.
    pub(super) bytes: usize,
}

/// The transactions of one coordinator.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub(super) struct Origin<W> {
    pub(super) coordinator: NodeId,
    /// A transaction with this number or a lower one that is not in `branches` has finished, or will never be voted
    /// for.
    pub(super) low_watermark: u64,
    /// How many of `branches` are tombstones that the low watermark can replace, because they record no
    /// heuristic damage. Invariant: their numbers are above `low_watermark`.
    pub(super) tombstones: usize,
    /// Sorted by number. A `Vec` is efficient here, because branches are usually added at the end and are
    /// dropped in batches.
    pub(super) branches: Vec<Branch<W>>,
    /// The numbers of the transactions that an `Announce` has exempted from the low watermark, sorted.
    /// Invariant: none is in `branches`.
    #[cfg_attr(feature = "serde", serde(default))]
    pub(super) announced: Vec<u64>,
}

impl<W> Origin<W> {
    pub(super) const fn at(coordinator: NodeId, low_watermark: u64) -> Self {
        Self { coordinator, low_watermark, tombstones: 0, branches: Vec::new(), announced: Vec::new() }
    }

    /// Whether `number` is at or below the low watermark, and not exempted by an announcement. Only
    /// meaningful for a transaction that is not in `branches`.
    fn has_passed(&self, number: u64) -> bool {
        number <= self.low_watermark && self.announced.binary_search(&number).is_err()
    }

    /// The index of the branch with this number, or the index at which to insert it.
    pub(super) fn find(&self, number: u64) -> Result<usize, usize> {
        find_by_number(&self.branches, number, |branch| branch.number)
    }
}

/// This participant's part in one transaction.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub(super) struct Branch<W> {
    pub(super) number: u64,
    /// The index of this branch's latest journal entry, if it has one.
    pub(super) journal_index: Option<u64>,
    pub(super) state: State<W>,
}

/// The state of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub(super) enum State<W> {
    /// The application was asked to prepare. No vote is durable, so this node may abort alone.
    Preparing { request: PrepareRequest<W>, prepare_timer_expired: bool },
    /// We have voted yes, so we are in doubt and may no longer abort on our own.
    Prepared { request: PrepareRequest<W>, heuristic: Option<Heuristic>, doubt: Doubt },
    /// The outcome is known, and the application has not carried it out.
    Decided {
        outcome: Outcome,
        /// An operator's heuristic decision, if it contradicts the outcome.
        heuristic_outcome: Option<Outcome>,
        /// Whether the application has carried out the operator's decision, so that only the damage is left to
        /// handle.
        done: bool,
        position: u64,
        /// The work to apply; `None` if the instruction is to undo, or is done.
        work: Option<W>,
    },
    /// A tombstone. The outcome is `None` after a read-only vote.
    Finished { outcome: Option<Outcome>, heuristic_outcome: Option<Outcome> },
}

/// The content of a prepare.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub(super) struct PrepareRequest<W> {
    /// Whether this node decides, as the only participant.
    pub(super) one_phase: bool,
    pub(super) mode: Mode,
    pub(super) peers: Nodes,
    pub(super) work: W,
}

impl<W> PrepareRequest<W> {
    pub(super) fn one_phase(work: W) -> Self {
        Self { one_phase: true, mode: Mode::PresumedAbort, peers: Nodes::new(), work }
    }
}

/// An operator's heuristic decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_structs, reason = "part of a durable record")]
pub struct Heuristic {
    /// The decision.
    pub outcome: Outcome,
    /// The position of the instruction to the application.
    pub position: u64,
    /// Whether the application has carried it out.
    pub done: bool,
}

/// How long a transaction has been in doubt, measured in expiries of `Timer::Inquiry`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub(super) enum Doubt {
    /// The timer has not fired yet, so the transaction may have been in doubt only for a moment.
    Fresh,
    /// The timer has fired once. At the next expiry we ask the coordinator.
    Waited,
    /// We have asked the coordinator. At each further expiry we also ask the peers.
    Inquired,
}

/// The indices of a transaction in `Table::origins` and `Origin::branches`, which save a second search. They
/// are valid only until a transaction is added or dropped.
#[derive(Clone, Copy)]
pub(super) struct Place {
    origin: usize,
    branch: usize,
}

/// The result of looking up a transaction.
pub(super) enum Lookup<'a, W> {
    Found(&'a State<W>),
    /// Not in the table, and at or below the low watermark.
    BelowWatermark,
    /// We have never seen the transaction, or we crashed before anything about it was durable.
    Unknown,
}

impl<W> State<W> {
    pub(super) const fn is_tombstone(&self) -> bool {
        matches!(self, Self::Finished { .. })
    }

    /// Whether the transaction has finished without damage, so that a low watermark can replace its tombstone.
    pub(super) const fn is_droppable_tombstone(&self) -> bool {
        matches!(self, Self::Finished { heuristic_outcome: None, .. })
    }

    /// Whether we must remember an operator's heuristic decision, because the real outcome is still unknown
    /// or contradicts it.
    pub(super) const fn is_resolved(&self) -> bool {
        matches!(
            self,
            Self::Prepared { heuristic: Some(_), .. }
                | Self::Decided { heuristic_outcome: Some(_), .. }
                | Self::Finished { heuristic_outcome: Some(_), .. }
        )
    }

    pub(super) const fn work(&self) -> Option<&W> {
        match self {
            Self::Preparing { request, .. } | Self::Prepared { request, .. } => Some(&request.work),
            Self::Decided { work, .. } => work.as_ref(),
            Self::Finished { .. } => None,
        }
    }
}

impl<W: Payload> Table<W> {
    pub(super) const fn new() -> Self {
        let counts = Counts { live: 0, preparing: 0, in_doubt: 0, resolved: 0, bytes: 0 };
        Self { origins: Vec::new(), counts }
    }

    #[inline]
    pub(super) fn find(&self, tx: TxId) -> Option<Place> {
        let origin = self.origin(tx.coordinator).ok()?;
        let branch = self.origins.get(origin)?.find(tx.number).ok()?;
        Some(Place { origin, branch })
    }

    /// The branch that `place` points to.
    #[inline]
    pub(super) fn at(&self, place: Place) -> Option<&Branch<W>> {
        self.origins.get(place.origin)?.branches.get(place.branch)
    }

    /// The branch that `place` points to, for modification.
    #[inline]
    pub(super) fn at_mut(&mut self, place: Place) -> Option<&mut Branch<W>> {
        self.origins.get_mut(place.origin)?.branches.get_mut(place.branch)
    }

    /// Looks up a transaction, given the result of [`find`](Self::find).
    #[inline]
    pub(super) fn lookup(&self, tx: TxId, found: Option<Place>) -> Lookup<'_, W> {
        if let Some(branch) = found.and_then(|place| self.at(place)) {
            return Lookup::Found(&branch.state);
        }
        let origin = self.origin(tx.coordinator).ok().and_then(|at| self.origins.get(at));
        match origin {
            Some(origin) if origin.has_passed(tx.number) => Lookup::BelowWatermark,
            _ => Lookup::Unknown,
        }
    }

    pub(super) fn branch_mut(&mut self, tx: TxId) -> Option<&mut Branch<W>> {
        let place = self.find(tx)?;
        self.at_mut(place)
    }

    /// All branches, in the order of their transactions.
    pub(super) fn branches(&self) -> impl Iterator<Item = (TxId, &Branch<W>)> {
        self.origins.iter().flat_map(|origin| {
            let coordinator = origin.coordinator;
            let tx = move |number| TxId { coordinator, number };
            origin.branches.iter().map(move |branch| (tx(branch.number), branch))
        })
    }

    /// The first transaction after `last` (or the first of all) whose state is `wanted`.
    pub(super) fn next_where(&self, last: Option<TxId>, wanted: impl Fn(&State<W>) -> bool) -> Option<TxId> {
        let from = last.map_or(0, |last| self.origin(last.coordinator).unwrap_or_else(|at| at));
        for origin in self.origins.iter().skip(from) {
            let after = last.filter(|last| last.coordinator == origin.coordinator);
            let begin = after
                .map_or(0, |last| origin.branches.partition_point(|branch| branch.number <= last.number));
            let found = origin.branches.iter().skip(begin).find(|branch| wanted(&branch.state));
            if let Some(branch) = found {
                return Some(TxId { coordinator: origin.coordinator, number: branch.number });
            }
        }
        None
    }

    /// Whether we have worked for the coordinator of `tx`, but only in another series (see `series.rs`).
    ///
    /// Aborts do not count. A replaced coordinator sends its abort to all participants, and one that has never
    /// met the original store would otherwise refuse that store when it returns.
    pub(super) fn knows_other_store(&self, tx: TxId) -> bool {
        let origin = self.origin(tx.coordinator).ok().and_then(|at| self.origins.get(at));
        let Some(Origin { branches, low_watermark, .. }) = origin else { return false };
        let is_other = |number| Series::of(number) != Series::of(tx.number);
        let watermark = Some(*low_watermark).filter(|mark| *mark > 0);
        // The branches are sorted, so in the usual case the two ends spare us the search.
        let ends = branches.first().into_iter().chain(branches.last()).map(|branch| branch.number);
        if !ends.chain(watermark).any(is_other) {
            return false;
        }
        let voted = branches.iter().filter(|branch| {
            !matches!(
                branch.state,
                State::Preparing { .. }
                    | State::Decided { outcome: Outcome::Abort, .. }
                    | State::Finished { outcome: Some(Outcome::Abort), .. }
            )
        });
        let mut known = voted.map(|branch| branch.number).chain(watermark).peekable();
        known.peek().is_some() && known.all(is_other)
    }

    /// Whether an announcement exempts `tx` from the low watermark.
    pub(super) fn has_announcement(&self, tx: TxId) -> bool {
        let origin = self.origin(tx.coordinator).ok().and_then(|at| self.origins.get(at));
        origin.is_some_and(|origin| origin.announced.contains(&tx.number))
    }

    /// Exempts an unknown transaction from the low watermark. We keep at most `most` exemptions per
    /// coordinator and drop the oldest. Otherwise they could pile up, because an exemption is never removed
    /// if the transaction aborts and the abort message is lost.
    pub(super) fn announce(&mut self, tx: TxId, most: usize) {
        if !matches!(self.lookup(tx, self.find(tx)), Lookup::Unknown) {
            return;
        }
        let origin = self.find_or_add_origin(tx.coordinator);
        let Some(Origin { announced, .. }) = self.origins.get_mut(origin) else { return };
        if let Err(at) = announced.binary_search(&tx.number) {
            announced.insert(at, tx.number);
        }
        announced.drain(..announced.len().saturating_sub(most));
    }

    #[inline(always)]
    fn find_or_add_origin(&mut self, coordinator: NodeId) -> usize {
        self.origin(coordinator).unwrap_or_else(|at| {
            self.origins.insert(at, Origin::at(coordinator, 0));
            at
        })
    }

    /// Sets the state of a transaction, and adds the transaction if it is missing.
    #[inline(always)]
    pub(super) fn set_state(&mut self, tx: TxId, state: State<W>) -> Option<&mut Branch<W>> {
        let origin = self.find_or_add_origin(tx.coordinator);
        match self.origins.get(origin)?.find(tx.number) {
            Ok(branch) => self.set_state_at(Place { origin, branch }, state),
            Err(branch) => self.add(Place { origin, branch }, tx.number, state),
        }
    }

    /// Sets the state of the transaction at `place`, and updates the counts. This is always inlined, like its
    /// callers and `Counts::change`, so that the compiler can work out from a constant `state` which counts
    /// change.
    #[inline(always)]
    pub(super) fn set_state_at(&mut self, place: Place, state: State<W>) -> Option<&mut Branch<W>> {
        let origin = self.origins.get_mut(place.origin)?;
        let branch = origin.branches.get_mut(place.branch)?;
        let before = &branch.state;
        self.counts.change(&state, usize::saturating_add);
        self.counts.change(before, usize::saturating_sub);
        origin.tombstones = origin.tombstones.saturating_add(usize::from(state.is_droppable_tombstone()));
        origin.tombstones = origin.tombstones.saturating_sub(usize::from(before.is_droppable_tombstone()));
        branch.state = state;
        Some(branch)
    }

    /// Inserts a new transaction at `place`, which must be the insertion point that `Origin::find` returned.
    #[inline]
    fn add(&mut self, place: Place, number: u64, state: State<W>) -> Option<&mut Branch<W>> {
        let origin = self.origins.get_mut(place.origin)?;
        self.counts.change(&state, usize::saturating_add);
        origin.tombstones = origin.tombstones.saturating_add(usize::from(state.is_droppable_tombstone()));
        if let Ok(at) = origin.announced.binary_search(&number) {
            origin.announced.remove(at);
        }
        origin.branches.insert(place.branch, Branch { number, journal_index: None, state });
        origin.branches.get_mut(place.branch)
    }

    /// Moves a transaction from preparing to in doubt.
    #[inline]
    fn mark_prepared(&mut self, place: Place) -> Option<&mut Branch<W>> {
        let branch = self.origins.get_mut(place.origin)?.branches.get_mut(place.branch)?;
        let over = State::Finished { outcome: None, heuristic_outcome: None };
        match core::mem::replace(&mut branch.state, over) {
            State::Preparing { request, .. } => {
                self.counts.preparing = self.counts.preparing.saturating_sub(1);
                self.counts.in_doubt = self.counts.in_doubt.saturating_add(1);
                branch.state = State::Prepared { request, heuristic: None, doubt: Doubt::Fresh };
            }
            other => branch.state = other,
        }
        Some(branch)
    }

    /// The low watermarks, ascending by coordinator.
    pub(super) fn low_watermarks(&self) -> impl Iterator<Item = (NodeId, u64)> {
        let low_watermarks = self.origins.iter().filter(|origin| origin.low_watermark > 0);
        low_watermarks.map(|origin| (origin.coordinator, origin.low_watermark))
    }

    /// The index of `coordinator` in `origins`, or the index at which to insert it.
    #[inline]
    pub(super) fn origin(&self, coordinator: NodeId) -> Result<usize, usize> {
        find_by_number(&self.origins, coordinator.0, |origin| origin.coordinator.0)
    }
}

impl Counts {
    /// Adds a transaction in `state` to the counts, or subtracts it.
    #[inline(always)]
    fn change<W: Payload>(&mut self, state: &State<W>, by: impl Fn(usize, usize) -> usize) {
        match state {
            State::Preparing { .. } => self.preparing = by(self.preparing, 1),
            State::Prepared { .. } => self.in_doubt = by(self.in_doubt, 1),
            State::Decided { .. } | State::Finished { .. } => {}
        }
        self.live = by(self.live, usize::from(!state.is_tombstone()));
        self.resolved = by(self.resolved, usize::from(state.is_resolved()));
        self.bytes = by(self.bytes, state.work().map_or(0, W::size_bytes));
    }
}

impl<W: Payload> Participant<W> {
    pub(super) fn lookup(&self, tx: TxId) -> Lookup<'_, W> {
        self.table.lookup(tx, self.table.find(tx))
    }

    /// Sets the state of a transaction, and persists it.
    pub(super) fn persist_state(&mut self, tx: TxId, state: State<W>, cx: &mut impl Context<Self>) {
        let over = state.is_droppable_tombstone();
        if let Some(branch) = self.table.set_state(tx, state) {
            record(tx, branch, &mut self.journal, cx);
        }
        if over && let Ok(origin) = self.table.origin(tx.coordinator) {
            self.limit_tombstones(origin, tx, cx);
        }
        self.cancel_unused_timers(cx);
    }

    /// Like [`persist_state`](Self::persist_state), for a caller that has already looked up the transaction's
    /// `Place`.
    #[inline(always)]
    pub(super) fn persist_state_at(
        &mut self,
        place: Place,
        tx: TxId,
        state: State<W>,
        cx: &mut impl Context<Self>,
    ) {
        let over = state.is_droppable_tombstone();
        if let Some(branch) = self.table.set_state_at(place, state) {
            record(tx, branch, &mut self.journal, cx);
        }
        if over {
            self.limit_tombstones(place.origin, tx, cx);
        }
        self.cancel_unused_timers(cx);
    }

    /// Adds a transaction that the application is asked to prepare, and persists it. If we crash before the
    /// vote, this record is all that tells us that the application may hold locks.
    pub(super) fn insert_preparing(
        &mut self,
        tx: TxId,
        request: PrepareRequest<W>,
        cx: &mut impl Context<Self>,
    ) {
        let branch = self.table.set_state(tx, State::Preparing { request, prepare_timer_expired: false });
        if let Some(branch) = branch {
            record(tx, branch, &mut self.journal, cx);
        }
        self.cancel_unused_timers(cx);
    }

    /// Marks the transaction as prepared and persists that. The caller sends the yes vote afterwards, so the
    /// vote is held back until this record is durable.
    #[inline]
    pub(super) fn persist_prepared(&mut self, found: Option<Place>, tx: TxId, cx: &mut impl Context<Self>) {
        if let Some(branch) = found.and_then(|place| self.table.mark_prepared(place)) {
            record(tx, branch, &mut self.journal, cx);
        }
        self.cancel_unused_timers(cx);
    }

    /// Cancels the timers that no transaction needs.
    #[inline]
    fn cancel_unused_timers(&mut self, cx: &mut impl Context<Self>) {
        if self.table.counts.preparing == 0 && self.prepare_timer_set {
            self.prepare_timer_set = false;
            cx.cancel_timer(Timer::Prepare);
        }
        if self.table.counts.in_doubt == 0 && self.inquiry_timer_set {
            self.inquiry_timer_set = false;
            cx.cancel_timer(Timer::Inquiry);
        }
    }

    /// Called when `tx` has become a tombstone. Drops the tombstone if the low watermark already covers it,
    /// and raises the watermark if there are more than `max_tombstones`.
    #[inline]
    fn limit_tombstones(&mut self, origin: usize, tx: TxId, cx: &mut impl Context<Self>) {
        let most = self.config.max_tombstones;
        let Some(origin) = self.table.origins.get(origin) else { return };
        let (below_floor, excess) = (tx.number <= origin.low_watermark, origin.tombstones > most);
        if below_floor {
            self.drop_tombstone_below_watermark(tx);
        }
        if excess {
            self.drop_excess_tombstones(tx.coordinator, cx);
        }
    }

    /// If we hold more than `max_tombstones` tombstones for `coordinator`, drops the oldest until half that
    /// many are left, and raises the low watermark to cover them.
    pub(super) fn drop_excess_tombstones(&mut self, coordinator: NodeId, cx: &mut impl Context<Self>) {
        let Ok(at) = self.table.origin(coordinator) else { return };
        let most = self.config.max_tombstones;
        let Some(origin) = self.table.origins.get_mut(at) else { return };
        if origin.tombstones <= most {
            return;
        }
        let mut excess = origin.tombstones.saturating_sub(most.div_ceil(2));
        let mut dropped = 0_usize;
        let (low_watermark, journal) = (&mut origin.low_watermark, &mut self.journal);
        origin.branches.retain(|branch| {
            let drop = excess > 0 && branch.state.is_droppable_tombstone();
            if drop {
                journal.release(branch.journal_index);
                excess -= 1;
                dropped += 1;
                *low_watermark = branch.number;
            }
            !drop
        });
        origin.tombstones = origin.tombstones.saturating_sub(dropped);
        // Persist the new watermark now, before compaction truncates the dropped tombstones from the journal.
        // Otherwise a crash could lose both, and a delayed prepare would start a finished transaction again.
        cx.persist(Record::Put {
            cell: LOW_WATERMARKS,
            value: Cell::LowWatermarks(self.table.low_watermarks().collect()),
        });
    }

    /// Drops the tombstone of `tx` if it is at or below the low watermark, where it is redundant. A tombstone
    /// with heuristic damage is kept.
    pub(super) fn drop_tombstone_below_watermark(&mut self, tx: TxId) {
        let Ok(at) = self.table.origin(tx.coordinator) else { return };
        let Some(origin) = self.table.origins.get_mut(at).filter(|origin| tx.number <= origin.low_watermark)
        else {
            return;
        };
        let Ok(at) = origin.find(tx.number) else { return };
        if origin.branches.get(at).is_some_and(|branch| branch.state.is_droppable_tombstone()) {
            let branch = origin.branches.remove(at);
            origin.tombstones = origin.tombstones.saturating_sub(1);
            self.journal.release(branch.journal_index);
        }
    }
}
