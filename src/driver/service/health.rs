//! The health of a node, for operators, readiness probes and monitors.

use core::fmt;

use super::{Condition, MemberHealth};
use crate::driver::Metrics;
use crate::id::{ClusterId, NodeId};
use crate::internal::replicated::Vitals;
use crate::raft::Index;
use crate::replicated::Status;

/// One node's view of itself and of the members: see [`Service::health`](super::Service::health). `Display` gives lines for
/// people, and [`to_prometheus`](Self::to_prometheus) the same for monitors.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Health {
    /// The cluster.
    pub cluster: ClusterId,
    /// This node.
    pub node: NodeId,
    /// Whether it is ready, or what it waits for.
    pub condition: Condition,
    /// Its term, leader and applied entry.
    pub status: Status,
    /// The last index that it knows to be committed.
    pub commit: Index,
    /// The last index of its log. After a restart, entries are applied only once a leader confirms them.
    pub last: Index,
    /// The members. Only the leader knows the lag and the last contact of all.
    pub members: Vec<MemberHealth>,
    /// The bytes of commands that the [quota](crate::replicated#the-quota) still admits. `None` if no limit is known.
    pub room_bytes: Option<u64>,
    /// The node that lacks room for a command of the largest size.
    pub full_disk: Option<NodeId>,
    /// The last second of this node's certificate, in Unix time. `None` without TLS.
    pub certificate_expiry: Option<u64>,
    /// The counters of the driver.
    pub metrics: Metrics,
    /// The [random identity](crate::raft::Raft::cluster_identity) of the cluster, once this node knows it.
    pub cluster_identity: Option<u64>,
}

impl Health {
    pub(super) fn new(vitals: Vitals, metrics: Metrics, certificate_expiry: Option<u64>) -> Self {
        Self {
            cluster: vitals.cluster,
            node: vitals.node,
            condition: vitals.condition,
            status: vitals.status,
            commit: vitals.commit,
            last: vitals.last,
            members: vitals.members,
            room_bytes: vitals.room_bytes,
            full_disk: vitals.full_disk,
            certificate_expiry,
            metrics,
            cluster_identity: vitals.cluster_identity,
        }
    }

    /// Whether the node can serve linearizable requests without delay: the answer for a readiness probe.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.condition == Condition::Ready
    }
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Status { term, leader, applied, .. } = self.status;
        writeln!(f, "{} of {}: {}", self.node, self.cluster, self.condition)?;
        let leader = leader.map_or("none".to_owned(), |leader| leader.to_string());
        write!(
            f,
            "leader {leader}, term {}, committed {}, applied {}",
            term.0, self.commit.0, applied.index.0
        )?;
        if self.status.leader.is_none() && self.last > self.commit {
            write!(f, "\nits log has entries up to {}, which wait for a leader", self.last.0)?;
        }
        if let Some(node) = self.full_disk {
            write!(f, "\nthe disk of {node} is nearly full: delete data, or enlarge it")?;
        }
        if let Some(index) = self.status.diverged {
            write!(f, "\nthe state has differed from the leader's since {index}")?;
        }
        self.members.iter().try_for_each(|member| write!(f, "\n{member}"))
    }
}
