//! Causal stability: when garbage can be collected.
//!
//! A round begins with the events that the replica has. They are stable once each member has sent a digest that contains all of them,
//! and no event that this replica lacks. Each change that is still to arrive was then made by a replica that had them. Changes during
//! a round do not prolong it, so garbage is collected under load too.

use alloc::collections::BTreeSet;

use super::{AntiEntropy, Changes, Digest, Purpose};
use crate::clock::CausalContext;
use crate::crdt::{Collector, DotStore};
use crate::id::NodeId;
use crate::machine::Context;

/// At rest, so many further collections remove all that a list has [sealed](crate::crdt::List#tombstones) or has left to seal.
const MAX_REPEATS: u8 = 2;

/// Events that are to become stable.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub(super) struct Round {
    events: CausalContext,
    /// The entries that existed with exactly these events, if there are lists. A later removal leaves no other trace.
    entries: Option<CausalContext>,
    /// The count of removed entries at that moment.
    removed: u64,
    /// The members that have not confirmed them yet.
    pending: BTreeSet<NodeId>,
}

impl<S: DotStore> AntiEntropy<S> {
    /// Collects tombstones and prunes epochs, if either is due and the members allow it.
    pub(super) fn collect_garbage(&mut self, cx: &mut impl Context<Self>) {
        self.review_summing();
        // The second round covers the changes that were made during the first.
        for _ in 0..2 {
            let Some(stable) = self.advance_round() else { return };
            if self.is_collection_due() {
                self.collect_tombstones(&stable, cx);
            }
            self.confirm_summing();
            if self.is_pruning_due() && self.prune(&stable.events, cx) {
                let others: BTreeSet<NodeId> = self.others().collect();
                self.owed.extend(others.into_iter().map(|peer| (peer, Purpose::Ask)));
            }
        }
    }

    fn collect_tombstones(&mut self, stable: &Round, cx: &mut impl Context<Self>) {
        let repeats = if self.has_enough_events() { MAX_REPEATS } else { self.repeats.saturating_sub(1) };
        let removed_since = self.removed.saturating_sub(stable.removed);
        self.repeats = 0;
        self.collected_at = stable.events.len();
        let collector = Collector {
            stable_entries: stable.entries.as_ref(),
            builds_bridges: self.may_build_bridges(),
            ..self.state().collector(&stable.events)
        };
        if let Ok(delta) = self.data.state.collect_with(&mut self.own.0, collector) {
            if self.has_lists && !(delta.is_empty() && collector.is_all_stable) {
                self.repeats = repeats;
            }
            self.publish(delta, cx);
        }
        // What the collection itself has removed is no garbage.
        self.removed = removed_since;
    }

    /// One event can remove a long list, so the events alone do not measure the garbage.
    pub(super) fn count_removed(&mut self, changes: &Changes<S>) {
        let removed = match changes {
            Changes::Delta(delta) if self.has_lists => delta.history.overtaken.as_context().len(),
            // A patch does not show which of its removals are new.
            Changes::Patch(patch) if self.has_lists => patch.rest.seen().intersection(&patch.base).len(),
            _ => 0,
        };
        self.removed = self.removed.saturating_add(removed);
    }

    /// One member collects for all. It is no single point of failure, since stability needs every member anyway.
    pub(super) fn collector(&self) -> Option<NodeId> {
        self.members().min()
    }

    fn has_enough_events(&self) -> bool {
        let events = self.state().seen().len().abs_diff(self.collected_at);
        events.saturating_add(self.removed) >= self.config.collect_after_events
    }

    fn is_collection_due(&self) -> bool {
        (self.has_enough_events() || self.repeats > 0) && self.collector() == Some(self.me)
    }

    fn is_pruning_due(&self) -> bool {
        self.has_enough_epochs() && self.members().any(|member| member == self.me)
    }

    /// Begins or continues a round. Returns it once its events are stable.
    fn advance_round(&mut self) -> Option<Round> {
        let mut round = self.round.take().or_else(|| self.begin_round())?;
        let Round { events, pending, .. } = &mut round;
        pending.retain(|peer| !self.known.get(peer).is_some_and(|digest| self.confirms(digest, events)));
        if pending.is_empty() && !self.is_full() {
            return Some(round);
        }
        self.round = Some(round);
        None
    }

    fn begin_round(&self) -> Option<Round> {
        (self.is_collection_due() || self.is_pruning_due()).then(|| Round {
            events: self.state().seen().clone(),
            entries: self.has_lists.then(|| self.state().live()),
            removed: self.removed,
            pending: self.others().collect(),
        })
    }

    /// Whether a round waits for the digest of `peer`.
    pub(super) fn is_awaited(&self, peer: NodeId) -> bool {
        self.round.as_ref().is_some_and(|round| round.pending.contains(&peer))
    }

    fn confirms(&self, digest: &Digest, events: &CausalContext) -> bool {
        self.is_comparable(digest)
            && digest.seen.is_superset(events)
            && self.state().seen().is_superset(&digest.seen)
    }
}
