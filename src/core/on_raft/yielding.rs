//! Leadership transfer away from a leader whose calls keep failing, for adapters. Raft sees no fault in such a leader.
//!
//! **The leadership moves along the ring of node ids**, so it reaches every responsive voter before it returns to one. The target of
//! the calls may be down for all replicas, so each replica yields only seldom.

use alloc::collections::BTreeMap;
use core::time::Duration;

use crate::id::{NodeId, RequestId};
use crate::raft::Term;
use crate::time::Time;

/// The id of the transfer. The requests of operators count from 1.
pub(crate) const YIELD: RequestId = RequestId(0);
/// The least time between two leaderships that one replica gives up.
pub(crate) const PAUSE: Duration = Duration::from_secs(600);

/// Decides when a replica yields, and to whom. `K` names what it calls. The adapter finishes its running work, and requests the transfer.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Yielding<K> {
    me: NodeId,
    /// How long the calls of one key must only fail.
    patience: Duration,
    /// The keys whose last call has failed, and the time of the first such call in a row.
    failing_since: BTreeMap<K, Time>,
    paused_until: Time,
    /// The last transfer. It has failed if this replica still leads in that term.
    last_transfer: Option<(Term, NodeId)>,
}

impl<K: Ord> Yielding<K> {
    pub(crate) const fn new(me: NodeId, patience: Duration) -> Self {
        Self { me, patience, failing_since: BTreeMap::new(), paused_until: Time::ZERO, last_transfer: None }
    }

    /// Notes the result of a call. Returns whether its key has only failed for too long.
    pub(crate) fn note(&mut self, key: K, has_failed: bool, now: Time) -> bool {
        if !has_failed {
            self.failing_since.remove(&key);
            return false;
        }
        now >= self.failing_since.entry(key).or_insert(now).after(self.patience)
    }

    /// Call it when a leadership begins.
    pub(crate) fn forget_failures(&mut self) {
        self.failing_since.clear();
    }

    /// The next leader among Raft's `successors`, if the leader of `term` may yield now.
    pub(crate) fn target(&self, term: Term, successors: &[NodeId], now: Time) -> Option<NodeId> {
        let distance = |node: &NodeId| node.0.wrapping_sub(self.me.0);
        let successors = successors.iter().copied();
        if now >= self.paused_until {
            return successors.min_by_key(distance);
        }
        // After a failed transfer, the rest of the ring is tried without a pause.
        let (_, failed) = self.last_transfer.filter(|(at, _)| *at == term)?;
        successors.filter(|node| distance(node) > distance(&failed)).min_by_key(distance)
    }

    /// Whether this replica has yielded lately. Its priority must not bring the leadership back meanwhile.
    pub(crate) fn has_yielded(&self, now: Time) -> bool {
        now < self.paused_until
    }

    /// The transfer to a [target](Self::target) is requested.
    pub(crate) fn transferring(&mut self, term: Term, to: NodeId, now: Time) {
        self.last_transfer = Some((term, to));
        self.paused_until = now.after(PAUSE);
        self.forget_failures();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_success_clears_only_its_own_key() {
        let mut yielding = Yielding::new(NodeId(1), PAUSE);
        assert!(!yielding.note("broken", true, Time::ZERO));
        assert!(!yielding.note("mended", true, Time::ZERO));
        assert!(!yielding.note("mended", false, Time::ZERO));
        assert!(yielding.note("broken", true, Time::ZERO.after(PAUSE)));
        assert!(!yielding.note("mended", true, Time::ZERO.after(PAUSE)));
    }

    #[test]
    fn failed_transfers_try_each_successor_once() {
        let successors = [1, 9, 5].map(NodeId);
        let mut yielding = Yielding::<()>::new(NodeId(3), Duration::ZERO);
        for next in [5, 9, 1].map(NodeId) {
            assert_eq!(yielding.target(Term(1), &successors, Time::ZERO), Some(next));
            yielding.transferring(Term(1), next, Time::ZERO);
            assert_eq!(yielding.target(Term(3), &successors, Time::ZERO), None, "a later leadership pauses");
        }
        assert_eq!(yielding.target(Term(1), &successors, Time::ZERO), None);
        assert_eq!(yielding.target(Term(1), &successors, Time::ZERO.after(PAUSE)), Some(NodeId(5)));
    }
}
