//! Causal stability: when garbage can be collected.
//!
//! A *round* starts with the events that we have at that moment. These events are *stable* once every member
//! has sent us a digest that contains all of them, and contains no event that we lack. Any change that
//! reaches us afterwards was then made by a replica that already had the round's events, so it cannot be
//! concurrent with them. New changes do not extend a round that is in progress, so garbage is collected under
//! load too.

use alloc::collections::BTreeSet;

use super::{AntiEntropy, Changes, Digest, Purpose};
use crate::clock::CausalContext;
use crate::crdt::{Collector, DotStore};
use crate::id::NodeId;
use crate::machine::Context;

/// A list frees some tombstones in stages: one collection [seals](crate::crdt::List#tombstones) them, and a
/// later one removes them. If nothing else changes, this many further collections finish the job.
const MAX_REPEATS: u8 = 2;

/// A set of events for which we are waiting until every member has confirmed them (see the module header).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub(super) struct Round {
    events: CausalContext,
    /// If the state has lists, the entries that existed when the round began. A list needs them to rebuild
    /// its stable version, because an item that is removed later leaves no trace.
    entries: Option<CausalContext>,
    /// The value of `AntiEntropy::removed` when the round began.
    removed: u64,
    /// The members that have not yet confirmed `events`.
    pending: BTreeSet<NodeId>,
}

impl<S: DotStore> AntiEntropy<S> {
    /// Collects tombstones and prunes epochs, if either is due and the members allow it.
    pub(super) fn collect_garbage(&mut self, cx: &mut impl Context<Self>) {
        self.review_summing();
        // A round covers only the events that existed when it began. Once it completes, try a second one
        // right away, for the changes that were made in the meantime.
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
            builds_bridges: true,
            ..self.state().collector(&stable.events)
        };
        if let Ok(delta) = self.data.state.collect_with(&mut self.own.0, collector) {
            if self.has_lists && !(delta.is_empty() && collector.is_all_stable) {
                self.repeats = repeats;
            }
            self.publish(delta, cx);
        }
        // `publish` has counted the tombstones that we just collected as removed entries. They leave no new
        // garbage, so keep only the removals that happened after the round began.
        self.removed = removed_since;
    }

    /// Counts the entries that `changes` remove towards the next collection. A single event can clear a long
    /// list, so the number of events alone would underestimate the garbage.
    pub(super) fn count_removed(&mut self, changes: &Changes<S>) {
        let removed = match changes {
            Changes::Delta(delta) if self.has_lists => delta.history.overtaken.as_context().len(),
            // A patch does not say which of its removals are new to us, so count all of them.
            Changes::Patch(patch) if self.has_lists => patch.rest.seen().intersection(&patch.base).len(),
            _ => 0,
        };
        self.removed = self.removed.saturating_add(removed);
    }

    /// The member that collects garbage for all: the one with the lowest id. This adds no single point of
    /// failure, because a collection has to wait for every member anyway.
    fn collector(&self) -> Option<NodeId> {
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

    /// Starts or continues a round, in which we wait for every member to confirm a set of events. Returns the
    /// round once all have done so.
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

    /// Whether a member's `digest` confirms the round's `events`. The member must have all of them, and we
    /// must have everything that it has. Otherwise a change that it made before it saw `events` could still
    /// be in flight, and could conflict with a tombstone that we are about to remove.
    fn confirms(&self, digest: &Digest, events: &CausalContext) -> bool {
        self.is_comparable(digest)
            && digest.seen.is_superset(events)
            && self.state().seen().is_superset(&digest.seen)
    }
}
