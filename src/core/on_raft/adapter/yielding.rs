//! Lets a leader whose calls to an outside system keep failing *yield*: transfer the leadership, in case
//! another replica can reach that system. Raft would not do this by itself, because the leader still reaches
//! its followers. Used by the adapters for transactions and sagas.
//!
//! **The leadership moves to the next higher node id, wrapping around**, so it reaches every responsive voter
//! before it returns to one. The outside system may be down for all replicas, so each replica yields at most
//! once per `PAUSE`.

use alloc::collections::BTreeMap;
use core::time::Duration;

use crate::id::{NodeId, RequestId};
use crate::raft::Term;
use crate::time::Time;

/// The request id of our leadership transfer. It cannot collide with operators' requests, whose ids start at
/// 1.
pub(crate) const YIELD: RequestId = RequestId(0);
/// The minimum time before a replica that has yielded the leadership does so again.
pub(crate) const PAUSE: Duration = Duration::from_secs(600);

/// Decides when a leader yields, and to whom. `K` identifies an outside system that it calls. The adapter is
/// responsible for finishing its running work and requesting the transfer.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Yielding<K> {
    me: NodeId,
    /// How long the calls to one system must fail, without any success, before we yield.
    patience: Duration,
    /// The systems whose last call failed, each with the time of the first failure in the current streak.
    failing_since: BTreeMap<K, Time>,
    paused_until: Time,
    /// The term and the target of our last transfer. If we still lead in that term, the transfer has failed.
    last_transfer: Option<(Term, NodeId)>,
}

impl<K: Ord> Yielding<K> {
    pub(crate) const fn new(me: NodeId, patience: Duration) -> Self {
        Self { me, patience, failing_since: BTreeMap::new(), paused_until: Time::ZERO, last_transfer: None }
    }

    /// Records the result of a call to `key`. Returns whether its calls have now failed continuously for at
    /// least `patience`.
    pub(crate) fn note(&mut self, key: K, has_failed: bool, now: Time) -> bool {
        if !has_failed {
            self.failing_since.remove(&key);
            return false;
        }
        now >= self.failing_since.entry(key).or_insert(now).after(self.patience)
    }

    /// Clears the failure streaks. Call it when a leadership begins, so that old failures do not count.
    pub(crate) fn forget_failures(&mut self) {
        self.failing_since.clear();
    }

    /// Picks the next leader among Raft's `successors`. Returns `None` if we, as the leader of `term`, may
    /// not yield now or have nobody left to try.
    pub(crate) fn target(&self, term: Term, successors: &[NodeId], now: Time) -> Option<NodeId> {
        let distance = |node: &NodeId| node.0.wrapping_sub(self.me.0);
        let successors = successors.iter().copied();
        if now >= self.paused_until {
            return successors.min_by_key(distance);
        }
        // We have yielded recently, so we may go on only if that transfer failed, and we still lead the same
        // term. In that case try the successors after the failed one, without waiting for the pause.
        let (_, failed) = self.last_transfer.filter(|(at, _)| *at == term)?;
        successors.filter(|node| distance(node) > distance(&failed)).min_by_key(distance)
    }

    /// Whether this replica has yielded within the last `PAUSE`. During that time it must hide its election
    /// priority, or the leadership would come straight back.
    pub(crate) fn has_yielded(&self, now: Time) -> bool {
        now < self.paused_until
    }

    /// Records that the adapter has requested a transfer to the [target](Self::target) `to`, and starts the
    /// pause.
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
