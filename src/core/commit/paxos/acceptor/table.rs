//! The acceptor's table of transactions.

use alloc::collections::VecDeque;

use super::finished::FinishedNumbers;
use super::{Acceptor, Notice};
use crate::Payload;
use crate::commit::ids::{Nodes, TxId};
use crate::commit::paxos::ballot::{Ballot, Instances};
use crate::commit::series::Series;
use crate::id::NodeId;
use crate::machine::Context;

/// The transactions of one coordinator.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub(super) struct Origin {
    pub(super) coordinator: NodeId,
    pub(super) finished: FinishedNumbers,
    /// The live transactions, ascending by number.
    pub(super) live: VecDeque<Ballots>,
}

/// The acceptor's state for one unfinished transaction: its promise, and the accepted vote in each resource
/// manager's Paxos instance.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub(super) struct Ballots {
    pub(super) number: u64,
    /// This node ignores lower ballots, in all instances.
    pub(super) promised: Ballot,
    pub(super) instances: Instances,
    /// The index of the transaction's latest journal entry. `None` until we first report votes or make a
    /// promise.
    pub(super) journal_index: Option<u64>,
    /// Whether `Timer::Idle` has fired since the last message about this transaction.
    pub(super) idle: bool,
    /// Whether our last inquiry about this transaction went to its coordinator. If so, the next one goes to
    /// another leader.
    pub(super) asked: bool,
}

impl Ballots {
    fn new(number: u64, managers: impl Iterator<Item = NodeId>) -> Self {
        let instances = managers.map(|manager| (manager, None)).collect();
        Self { number, promised: Ballot::ZERO, instances, journal_index: None, idle: false, asked: false }
    }

    pub(super) fn managers(&self) -> Nodes {
        self.instances.iter().map(|(manager, _)| *manager).collect()
    }
}

pub(super) enum Lookup<'a> {
    Live(&'a Ballots),
    /// A leader has told us to forget the transaction.
    Finished,
    /// The transaction is not live and is at or below the low watermark, so we cannot tell whether it has
    /// finished.
    BelowWatermark,
    /// We have no record of the transaction.
    Unknown,
}

impl<W: Payload> Acceptor<W> {
    /// Whether the low watermark of the coordinator of `tx` is in another series (see `commit/series.rs`).
    pub(super) fn has_watermark_of_other_store(&self, tx: TxId) -> bool {
        let origin = self.origin(tx.coordinator).ok().and_then(|at| self.origins.get(at));
        origin.is_some_and(|origin| Series::of(origin.finished.low_watermark) != Series::of(tx.number))
    }

    pub(super) fn lookup(&self, tx: TxId) -> Lookup<'_> {
        let origin = self.origin(tx.coordinator).ok().and_then(|at| self.origins.get(at));
        let Some(origin) = origin else { return Lookup::Unknown };
        match origin.live.binary_search_by_key(&tx.number, |ballots| ballots.number) {
            Ok(at) => origin.live.get(at).map_or(Lookup::Unknown, Lookup::Live),
            Err(_) if tx.number <= origin.finished.low_watermark => Lookup::BelowWatermark,
            Err(_) if origin.finished.contains(tx.number) => Lookup::Finished,
            Err(_) => Lookup::Unknown,
        }
    }

    pub(super) fn ballots_mut(&mut self, tx: TxId) -> Option<&mut Ballots> {
        let at = self.origin(tx.coordinator).ok()?;
        let origin = self.origins.get_mut(at)?;
        let at = origin.live.binary_search_by_key(&tx.number, |ballots| ballots.number).ok()?;
        origin.live.get_mut(at)
    }

    /// All live transactions, ascending.
    pub(super) fn ballots(&self) -> impl Iterator<Item = (TxId, &Ballots)> {
        self.origins.iter().flat_map(|origin| {
            let coordinator = origin.coordinator;
            let tx = move |number| TxId { coordinator, number };
            origin.live.iter().map(move |ballots| (tx(ballots.number), ballots))
        })
    }

    /// Finds a transaction, or inserts it if it is unknown and fewer than `most` are live. Marks it as not idle.
    pub(super) fn find_or_insert(
        &mut self,
        tx: TxId,
        managers: impl Iterator<Item = NodeId>,
        most: usize,
        cx: &mut impl Context<Self>,
    ) -> Option<&mut Ballots> {
        if matches!(self.lookup(tx), Lookup::Unknown) {
            if self.live >= most {
                // We drop the message and change nothing, so the notice need not wait for an fsync.
                cx.notify_immediate(Notice::Overloaded { tx });
                return None;
            }
            self.insert(tx, Ballots::new(tx.number, managers));
            self.set_idle_timer(cx);
        }
        let ballots = self.ballots_mut(tx)?;
        (ballots.idle, ballots.asked) = (false, false);
        Some(ballots)
    }

    /// Inserts or replaces a live transaction.
    pub(super) fn insert(&mut self, tx: TxId, ballots: Ballots) {
        let at = self.origin_or_new(tx.coordinator);
        let Some(origin) = self.origins.get_mut(at) else { return };
        match origin.live.binary_search_by_key(&tx.number, |ballots| ballots.number) {
            Ok(at) => {
                if let Some(place) = origin.live.get_mut(at) {
                    *place = ballots;
                }
            }
            Err(at) => {
                origin.live.insert(at, ballots);
                self.live = self.live.saturating_add(1);
            }
        }
    }

    /// Removes a live transaction and marks its number as finished.
    pub(super) fn mark_finished(&mut self, tx: TxId) {
        let max = self.config.max_gaps;
        let at = self.origin_or_new(tx.coordinator);
        let Some(origin) = self.origins.get_mut(at) else { return };
        if let Ok(at) = origin.live.binary_search_by_key(&tx.number, |ballots| ballots.number)
            && let Some(ballots) = origin.live.remove(at)
        {
            self.live = self.live.saturating_sub(1);
            self.journal.release(ballots.journal_index);
        }
        origin.finished.insert(tx.number, max);
    }

    fn origin_or_new(&mut self, coordinator: NodeId) -> usize {
        self.origin(coordinator).unwrap_or_else(|at| {
            self.origins.insert(
                at,
                Origin { coordinator, finished: FinishedNumbers::default(), live: VecDeque::new() },
            );
            at
        })
    }

    /// The index of `coordinator` in `origins`, or where to insert it.
    fn origin(&self, coordinator: NodeId) -> Result<usize, usize> {
        self.origins.binary_search_by_key(&coordinator, |origin| origin.coordinator)
    }
}
