//! Detects replicas whose states have diverged, for example because `apply` is not deterministic.
//!
//! The leader appends `TakeDigest`, at which every replica hashes its state. It then appends its own hash,
//! the *digest*, in `CompareDigest`. A replica whose digest differs is only *suspected*, because the leader
//! may be the wrong one. It starts a *dispute*, in which it asks all members for their digests:
//! - A replica that differs from a majority of the voters is *outvoted*, even if it is the leader. A restart
//!   forgets that, so the others keep asking until it agrees with them.
//! - A replica that agrees with a majority is no longer suspected.
//!
//! Suspected and outvoted replicas both count as diverged. A member that does not reply counts for neither
//! side. As long as all digests are equal, there are no disputes.
//!
//! An outvoted replica is also *overruled* if the majority agrees on one digest. It then rejects requests
//! until a majority agrees with it. It stores that verdict, because after a restart it would otherwise give
//! wrong answers until the next comparison.
//!
//! A state without a digest of its own compares a hash of its responses (see `digest/responses.rs`). A digest
//! of that kind is never compared with one that the application has computed, because a new release may add
//! a `digest` while the other replicas still lack it.
//!
//! For a state on disk, that hash covers only a *window*: the responses since the previous comparison. A wrong
//! response shows in one window and in no later one. So a replica compares every window, even while it catches
//! up, and the members remember their windows in order to settle a dispute about an old one.

mod responses;

use alloc::collections::BTreeMap;
use core::mem::take;

pub use self::responses::ResponseHash;
use super::application::Application;
use super::request::pending::IGNORED;
use super::{Cause, Message, Notice, Operation, Replica};
use crate::durable::{DurableState, Record, RecoverError};
use crate::id::NodeId;
use crate::machine::Context;
use crate::quorum::SlotSet;
use crate::raft::{Cell, Entry, Index, OVERRULED, Status};
use crate::time::Time;
use crate::versions::CHECKS_LEVEL;

/// How many recent digests we keep for each member. A member that lags by more comparisons than this is not
/// compared.
const REPORTS_MAX: usize = 8;
/// The same for windows. That is about an hour of writes with the default `clock_interval`. A replica that
/// differs in an older window stays suspected.
const WINDOWS_MAX: usize = 4096;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub(super) struct Digests {
    /// This replica's latest digest, with its entry and the time of its computation.
    #[cfg_attr(feature = "check", permute(skip))]
    latest: Option<(Index, u64, Time)>,
    /// Whether the state may have changed since then.
    pub(super) is_stale: bool,
    suspicion: Option<Suspicion>,
    /// The first entry at which this replica differed from a majority.
    outvoted: Option<Index>,
    /// The latest entry at which a majority agreed on one digest that differs from ours. Only then do we
    /// reject requests and hand over the leadership: if all replicas differ, no other one would be better.
    overruled: Option<Index>,
    /// Whether the cell [`OVERRULED`] is set.
    is_verdict_stored: bool,
    /// The recent digests of each member, including ourselves, by index. Except for our own windows, it is
    /// empty until the first dispute.
    reports: BTreeMap<NodeId, BTreeMap<Index, u64>>,
}

/// The first and the last entry at which this replica differed from a leader, and the last such leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
struct Suspicion {
    first: Index,
    last: Index,
    leader: NodeId,
}

impl Digests {
    pub(super) fn recover(
        stored: &(impl DurableState<Cell, Entry<Operation>> + ?Sized),
    ) -> Result<Self, RecoverError> {
        let overruled = match stored.cell(OVERRULED)? {
            Some(Cell::Overruled(index)) => Some(index),
            Some(_) => {
                return Err(RecoverError::Inconsistent("the cell for a divergence has another content"));
            }
            None => None,
        };
        Ok(Self { overruled, is_verdict_stored: overruled.is_some(), ..Self::default() })
    }

    pub(super) const fn is_overruled(&self) -> bool {
        self.overruled.is_some()
    }

    pub(super) fn diverged(&self) -> Option<Index> {
        let suspected = self.suspicion.map(|suspicion| suspicion.first);
        [suspected, self.outvoted, self.overruled].into_iter().flatten().min()
    }

    fn report(&self, node: NodeId, index: Index) -> Option<u64> {
        self.reports.get(&node)?.get(&index).copied()
    }

    /// The digests at `index` that can be compared with ours.
    fn reports_at(&self, index: Index) -> impl Iterator<Item = (NodeId, u64)> {
        let all = self.reports.iter().filter_map(move |(node, digests)| Some((*node, *digests.get(&index)?)));
        all.filter(|(_, digest)| self.is_comparable(*digest))
    }

    fn is_comparable(&self, digest: u64) -> bool {
        self.latest.is_some_and(|(_, own, _)| ResponseHash::is_digest(own) == ResponseHash::is_digest(digest))
    }
}

impl<S: Application> Replica<S> {
    /// At the leader, once per `clock_interval`: starts a comparison if the state may have changed since our
    /// last digest.
    pub(super) fn request_digests(&mut self, cx: &mut impl Context<Self>) {
        // `is_stale` is cleared only when a `TakeDigest` is applied, so we may propose a second one while the
        // first still waits. That is harmless: `compare_digest` compares only digests of the same entry, so
        // at worst it skips a comparison.
        let is_due = self.digests.is_stale && self.level() > 0 && !self.state().is_copying_snapshot();
        let compares_responses = self.level() >= CHECKS_LEVEL && self.other_members().next().is_some();
        if is_due && (self.digests.latest.is_some() || compares_responses || self.has_digests()) {
            self.propose(IGNORED, Operation::TakeDigest, cx);
        }
    }

    pub(super) const fn is_overruled(&self) -> bool {
        self.digests.is_overruled()
    }

    fn has_digests(&self) -> bool {
        self.applier
            .external
            .as_ref()
            .map_or_else(|| self.state().digest().is_some(), |it| it.may_have_digests)
    }

    /// Whether half a `clock_interval` has passed since we last hashed the state. Without this limit,
    /// replaying the log would hash the whole state at every old `TakeDigest` entry.
    /// Windows cost nothing to compute, and none may be skipped.
    pub(super) fn is_digest_due(&self, now: Time) -> bool {
        self.digests.latest.is_none_or(|(_, digest, at)| {
            self.is_window(digest) || at > now || now.since(at) >= self.config.clock_interval / 2
        })
    }

    /// Whether `digest` covers only the responses since the previous comparison. An agreement on it then says
    /// nothing about earlier commands.
    const fn is_window(&self, digest: u64) -> bool {
        self.applier.external.is_some() && ResponseHash::is_digest(digest)
    }

    fn record_digest(&mut self, node: NodeId, index: Index, digest: u64) {
        let limit = if self.is_window(digest) { WINDOWS_MAX } else { REPORTS_MAX };
        let digests = self.digests.reports.entry(node).or_default();
        digests.insert(index, digest);
        if digests.len() > limit {
            digests.pop_first();
        }
    }

    pub(super) fn take_digest(&mut self, cx: &mut impl Context<Self>) {
        let (now, index) = (cx.now(), self.applier.applied.index);
        if !self.is_digest_due(now) {
            return;
        }
        let digest = match &self.applier.external {
            Some(external) => external.digest.filter(|(at, _)| *at == index).map(|(_, digest)| digest),
            None => self.state().digest().or_else(|| {
                self.applier
                    .state
                    .response_hash
                    .filter(|_| self.level() >= CHECKS_LEVEL)
                    .map(ResponseHash::digest)
            }),
        };
        let Some(digest) = digest else { return };
        (self.digests.latest, self.digests.is_stale) = (Some((index, digest, now)), false);
        if !self.digests.reports.is_empty() || self.is_window(digest) {
            self.record_digest(self.raft().id(), index, digest);
            self.judge_digests(index, cx);
        }
        if self.raft().is_leader() {
            self.propose(IGNORED, Operation::CompareDigest { node: self.raft().id(), index, digest }, cx);
        }
    }

    pub(super) fn compare_digest(
        &mut self,
        peer: NodeId,
        index: Index,
        digest: u64,
        cx: &mut impl Context<Self>,
    ) {
        let differs = self.digests.latest.is_some_and(|(at, own, _)| at == index && own != digest);
        if differs && self.digests.is_comparable(digest) {
            let first = self.digests.suspicion.map_or(index, |suspicion| suspicion.first);
            self.digests.suspicion = Some(Suspicion { first, last: index, leader: peer });
            if self.is_window(digest) {
                // That leader may have restarted since, and forgotten this window.
                self.record_digest(peer, index, digest);
            }
            // Digests depend only on committed entries, so the notice need not wait for an fsync.
            cx.notify_immediate(Notice::Diverged { peer, index });
            self.continue_dispute(cx);
            self.judge_digests(index, cx);
        }
    }
}

/// Disputes. Their messages and notices need not wait for an fsync, because a digest depends only on
/// committed entries.
impl<S: Application> Replica<S> {
    /// Sends our latest digest to all members, as long as it is disputed or a member that has reported before
    /// has yet to report for the same entry. Runs once per `clock_interval`, because messages may be lost and
    /// members may restart.
    pub(super) fn continue_dispute(&mut self, cx: &mut impl Context<Self>) {
        // After a restart, we may have no digest that is recent enough to overturn our stored verdict.
        if self.digests.overruled > self.digests.latest.map(|(index, ..)| index) {
            self.ask_for_comparison(cx);
        }
        let members = self.applier.raft.membership();
        self.digests
            .reports
            .retain(|node, _| members.get(*node).is_some_and(|it| it.status != Status::Removed));
        let Some((latest, digest, _)) = self.digests.latest else { return };
        // Only the window in which we differed can show who is wrong.
        let window = self.digests.suspicion.filter(|_| self.is_window(digest));
        let window = window.and_then(|it| Some((it.last, self.digests.report(self.raft().id(), it.last)?)));
        let (index, digest) = window.unwrap_or((latest, digest));
        let is_disputed = self.digests.suspicion.is_some()
            || self.is_overruled()
            || self.digests.reports_at(index).any(|(_, other)| other != digest);
        if !is_disputed && self.digests.reports.values().all(|digests| digests.contains_key(&index)) {
            return;
        }
        self.other_members()
            .for_each(|node| cx.send_immediate(node, Message::DisputeDigest { index, digest }));

        // The voter that would break the tie may have no digest for this entry, and without further writes
        // the leader would start no new comparison. So mark the digest as stale, which triggers one if we
        // lead.
        let is_decided = self.is_majority(index, |other| other == digest)
            || self.is_majority(index, |other| other != digest);
        let have_all_voted =
            self.reporters(index, |_| true).intersection(members.voters()) == members.voters();
        self.digests.is_stale |= is_disputed && !is_decided && !have_all_voted;
    }

    pub(super) fn on_digest_disputed(
        &mut self,
        from: NodeId,
        index: Index,
        digest: u64,
        cx: &mut impl Context<Self>,
    ) {
        self.on_digest_reported(from, index, digest, cx);
        match self.digests.report(self.raft().id(), index) {
            Some(digest) => cx.send_immediate(from, Message::ReportDigest { index, digest }),
            None if self.raft().is_leader() => self.on_comparison_asked(from),
            None => {
                // We are past the disputed entry but have no digest for it or a later one, because a replay
                // or a snapshot skipped it. Ask the leader for a new comparison, so that we can take part.
                let is_skipped =
                    index <= self.applied() && self.digests.latest.is_none_or(|(at, ..)| at < index);
                if is_skipped {
                    self.ask_for_comparison(cx);
                }
            }
        }
    }

    fn ask_for_comparison(&mut self, cx: &mut impl Context<Self>) {
        match self.raft().leader() {
            Some(leader) if leader == self.raft().id() => self.digests.is_stale = true,
            Some(leader) => cx.send_immediate(leader, Message::AskComparison),
            None => {}
        }
    }

    pub(super) fn on_comparison_asked(&mut self, from: NodeId) {
        self.digests.is_stale |= self.raft().membership().get(from).is_some();
    }

    pub(super) fn on_digest_reported(
        &mut self,
        from: NodeId,
        index: Index,
        digest: u64,
        cx: &mut impl Context<Self>,
    ) {
        if !self.other_members().any(|node| node == from) {
            return;
        }
        if let Some((latest, own, _)) = self.digests.latest {
            self.record_digest(self.raft().id(), latest, own);
        }
        self.record_digest(from, index, digest);
        self.judge_digests(index, cx);
    }

    fn judge_digests(&mut self, index: Index, cx: &mut impl Context<Self>) {
        let Some(own) = self.digests.report(self.raft().id(), index) else { return };
        if self.is_majority(index, |digest| digest == own) {
            // A majority agrees with us, so the leader whose digest differed from ours has the wrong state. If
            // that leader has never replied to our dispute, it may not know this, and would report nothing.
            // So we stay suspected while it leads, and the divergence shows in at least one node's status.
            let is_informed = |leader| {
                self.digests.reports.contains_key(&leader)
                    || self.raft().leader().is_some_and(|it| it != leader)
            };
            let is_covered = |disputed| disputed == index || (disputed < index && !self.is_window(own));
            if self.digests.suspicion.is_some_and(|it| is_covered(it.last) && is_informed(it.leader)) {
                self.digests.suspicion = None;
            }
            if self.digests.overruled.is_some_and(|at| at <= index) && !self.is_window(own) {
                self.digests.overruled = None;
                self.applier.is_overruled = false;
                if take(&mut self.digests.is_verdict_stored) {
                    cx.persist(Record::Remove { cell: OVERRULED });
                }
            }
        } else if self.is_majority(index, |digest| digest != own) {
            let opponent = self.digests.reports_at(index).find(|(_, digest)| *digest != own);
            if let Some((peer, _)) = opponent.filter(|_| self.digests.diverged().is_none()) {
                // `notify_immediate` is safe, because digests depend only on committed entries. It also makes
                // the notice leave before `overrule` stores the verdict.
                cx.notify_immediate(Notice::Diverged { peer, index });
            }
            let has_winner =
                self.digests.reports_at(index).any(|(_, one)| self.is_majority(index, |other| other == one));
            self.digests.outvoted.get_or_insert(index);
            if has_winner {
                self.overrule(index, cx);
            }
        }
    }

    /// Stops answering, because a majority agrees on another digest than ours at `index`.
    fn overrule(&mut self, index: Index, cx: &mut impl Context<Self>) {
        self.digests.overruled = self.digests.overruled.max(Some(index));
        self.applier.is_overruled = true;
        for key in self.pending.keys() {
            if self.pending.get(key).is_some_and(|request| request.needs_right_state()) {
                self.fail(key, Cause::Diverged, cx);
            }
        }
        // Below `CHECKS_LEVEL` the operator may return to a release that cannot read the cell.
        if !self.digests.is_verdict_stored && self.level() >= CHECKS_LEVEL {
            self.digests.is_verdict_stored = true;
            cx.persist(Record::Put { cell: OVERRULED, value: Cell::Overruled(index) });
        }
    }

    fn is_majority(&self, index: Index, counts: impl Fn(u64) -> bool) -> bool {
        self.raft().membership().is_quorum(self.reporters(index, counts))
    }

    /// The members whose digest at `index` is known and satisfies `counts`.
    fn reporters(&self, index: Index, counts: impl Fn(u64) -> bool) -> SlotSet {
        let reports = self.digests.reports_at(index).filter(|(_, digest)| counts(*digest));
        let slots = reports.filter_map(|(node, _)| self.raft().membership().slot_of(node));
        slots.map(SlotSet::of).fold(SlotSet::EMPTY, SlotSet::union)
    }
}
