//! The health of a node, for operators, readiness probes and monitors.

use core::fmt;
use core::time::Duration;
use std::collections::BTreeMap;
use std::path::PathBuf;

use super::{Condition, MemberHealth};
use crate::driver::event_loop::disk::{DiskState, StoreDamage};
use crate::driver::network::peers::{Directory, PeerHealth};
use crate::driver::runtime::metrics::Metrics;
use crate::id::{ClusterId, GroupId, NodeId};
use crate::internal::replicated::{Vitals, with_disk};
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
    /// The bytes of commands that the [quota](crate::replicated#the-quota) still admits at this node. `None` if no limit is known.
    pub room_bytes: Option<u64>,
    /// A node that lacks room for a command of the largest size. Other nodes still write, if a quorum has room.
    pub full_disk: Option<NodeId>,
    /// The last second in which this node's certificate and its intermediate authorities are all valid, in Unix time. `None` without TLS.
    pub certificate_expiry: Option<u64>,
    /// The counters of the driver.
    pub metrics: Metrics,
    /// The [random identity](crate::raft::Raft::cluster_identity) of the cluster, once this node knows it.
    pub cluster_identity: Option<u64>,
    /// The group, on a [`Host`](super::Host).
    pub group: Option<GroupId>,
    /// The entries, chunks and pages that this node's disk cannot read, up to 32.
    pub damage: Vec<StoreDamage>,
    /// The connections that this node opens to its peers, by ascending id. At a replica, one counts as connected only once the
    /// peer has answered on it. A group has none: they belong to its [host](super::Host::health).
    pub peers: Vec<PeerHealth>,
    /// Whether [`certificate_expiry`](Self::certificate_expiry) has passed. Open connections go on, but new ones fail.
    pub is_certificate_expired: bool,
    /// Why the TLS files on the disk are refused. Meanwhile the node uses the last valid ones, and trusts their authorities.
    pub tls_refusal: Option<String>,
    /// With a state on disk: for how long the [checkpoint](super::DiskStateMachine::checkpoint) for a follower has lasted, while one is
    /// being made.
    pub checkpoint_busy_for: Option<Duration>,
    /// With a state on disk: the databases that a copy has replaced, and that an old [guard](super::ReadGuard) or a checkpoint retains.
    pub retained_directories: Vec<PathBuf>,
    /// The requests that have failed at this node since its start, by the [name](crate::replicated::Cause::name) of their cause. Each attempt
    /// of a client counts. Empty for sagas and transactions.
    pub failed_requests: BTreeMap<&'static str, u64>,
    disk_timeout: Duration,
}

impl Health {
    pub(super) fn new(vitals: Vitals, metrics: Metrics) -> Self {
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
            certificate_expiry: None,
            metrics,
            cluster_identity: vitals.cluster_identity,
            group: None,
            damage: Vec::new(),
            peers: Vec::new(),
            is_certificate_expired: false,
            tls_refusal: None,
            checkpoint_busy_for: None,
            retained_directories: Vec::new(),
            failed_requests: BTreeMap::new(),
            disk_timeout: vitals.disk_timeout,
        }
    }

    /// Adds the state of the node's certificates.
    #[cfg(feature = "tls")]
    pub(super) fn with_tls(self, tls: Option<&crate::driver::network::tls::Tls>) -> Self {
        let Some(tls) = tls else { return self };
        Self {
            certificate_expiry: tls.expiry(),
            is_certificate_expired: tls.has_expired(),
            tls_refusal: tls.refusal(),
            ..self
        }
    }

    /// Adds what only the disk thread knows: whether the disk hangs, and the corrupt entries of `group`.
    pub(in crate::driver) fn with_disk(self, disk: &DiskState, group: Option<GroupId>) -> Self {
        let condition = with_disk(self.condition, disk.busy_for(), self.disk_timeout);
        let mut damage = disk.damage();
        damage.retain(|damage| damage.group == group);
        // A replica that has diverged does not repair its store from memory, because its state may be wrong.
        // So any corruption needs an operator.
        damage.iter_mut().for_each(|damage| damage.needs_operator |= self.status.diverged.is_some());
        Self { condition, group, damage, ..self }
    }

    /// The answer for a liveness probe: see [`Condition::is_live`]. A node without a leader is live, because no restart brings one.
    #[must_use]
    pub fn is_live(&self) -> bool {
        self.condition.is_live()
    }

    /// Whether the node has a leader and a current state, so that it can serve linearizable requests: the answer for a readiness probe.
    /// See [`Condition::Ready`] for its limit.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.condition == Condition::Ready
    }
}

/// The connections of a replica, counting as connected only those on which the peer has answered. An open
/// socket proves little: the kernel accepts connections for a hung process, and a proxy for a dead one.
pub(super) fn answered_connections(directory: &dyn Directory) -> Vec<PeerHealth> {
    let mut peers = directory.health();
    for peer in &mut peers {
        peer.is_connected &= directory.answers_at(peer.node).is_some();
    }
    peers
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
            write!(f, "\nthe state has differed from that of other replicas since {index}")?;
        }
        if self.is_certificate_expired {
            f.write_str(
                "\nits certificate, or an intermediate one, has expired, so new connections fail: renew it",
            )?;
        }
        if let Some(refusal) = &self.tls_refusal {
            write!(
                f,
                "\nits TLS files are refused, so the old ones and their authorities remain in use: {refusal}"
            )?;
        }
        if let Some(time) = self.checkpoint_busy_for {
            write!(f, "\nits checkpoint for a follower has lasted {time:.1?}")?;
        }
        for directory in &self.retained_directories {
            write!(
                f,
                "\nan old reader retains the replaced database {}: drop its guard",
                directory.display()
            )?;
        }
        self.damage.iter().try_for_each(|damage| write!(f, "\n{damage}"))?;
        self.members.iter().try_for_each(|member| write!(f, "\n{member}"))?;
        for peer in &self.peers {
            let state = if peer.is_connected { "connected" } else { "not connected" };
            write!(f, "\n{} at {}: {state}", peer.node, peer.endpoint)?;
        }
        Ok(())
    }
}
