//! A graceful stop: a leader transfers its leadership before its node stops.

use super::{Config, Operation};
use crate::id::NodeId;
use crate::raft::Raft;
use crate::time::Time;

/// The progress of a graceful stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "no part of the interface")]
pub enum StopReport {
    /// Whether the cluster can do without this node now. If so, the node stops once its callers are answered.
    HandedOver(bool),
    /// The node stops at once.
    Overdue,
}

/// A graceful stop that has begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Stopping {
    deadline: Time,
    /// The transfers that were requested, and the earliest time for the next one.
    attempts: usize,
    next_attempt: Time,
    /// The last report.
    is_handed_over: bool,
}

impl Stopping {
    /// Begins a stop, which lasts as long as a request at most.
    #[must_use]
    pub fn new(config: &Config, now: Time) -> Self {
        Self {
            deadline: now.after(config.request_timeout),
            attempts: 0,
            next_attempt: now,
            is_handed_over: false,
        }
    }

    /// The target of the next transfer to request. The successors take turns, in case one cannot win.
    pub fn next_transfer(&mut self, raft: &Raft<Operation>, now: Time) -> Option<NodeId> {
        if now < self.next_attempt || raft.transfer_target().is_some() {
            return None;
        }
        let successors = raft.successors(now);
        let to = *successors.get(self.attempts.checked_rem(successors.len())?)?;
        self.attempts = self.attempts.wrapping_add(1);
        self.next_attempt = now.after(raft.config().heartbeat_interval);
        Some(to)
    }

    /// The news after a step.
    pub fn report(&mut self, raft: &Raft<Operation>, now: Time) -> Option<StopReport> {
        if now >= self.deadline {
            return Some(StopReport::Overdue);
        }
        // A transfer lasts until the successor is elected, which may need the vote of this node.
        let is_handed_over = raft.transfer_target().is_none() && raft.successors(now).is_empty();
        let is_new = core::mem::replace(&mut self.is_handed_over, is_handed_over) != is_handed_over;
        // Repeated, because a request that the full queue refuses leaves the table of callers without a notice.
        (is_new || is_handed_over).then_some(StopReport::HandedOver(is_handed_over))
    }
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use super::*;
    use crate::id::{ClusterId, RequestId};
    use crate::raft;
    use crate::testing::Cluster;

    #[test]
    fn a_leader_has_handed_over_once_another_one_is_elected() {
        let nodes = [1, 2, 3].map(NodeId);
        let config = Config::new(raft::Config::new(ClusterId(1), nodes));
        let mut cluster = Cluster::<Raft<Operation>>::new(1);
        nodes.into_iter().for_each(|node| cluster.add(node, config.raft_member(node)));
        cluster.advance(Duration::from_secs(2));
        let now = Time::ZERO.after(Duration::from_secs(2));
        let old = cluster.find(Raft::is_leader).unwrap();
        let mut stopping = Stopping::new(&config, now);
        assert_eq!(stopping.report(cluster.machine(old), now), None);

        let to = stopping.next_transfer(cluster.machine(old), now).unwrap();
        assert_eq!(stopping.next_transfer(cluster.machine(old), now), None);
        cluster.request(old, raft::Request::TransferLeadership { id: RequestId(1), to });
        cluster.deliver_all();
        assert_eq!(cluster.find(Raft::is_leader), Some(to));
        assert_eq!(stopping.report(cluster.machine(old), now), Some(StopReport::HandedOver(true)));
        let late = now.after(config.request_timeout);
        assert_eq!(stopping.report(cluster.machine(old), late), Some(StopReport::Overdue));
    }
}
