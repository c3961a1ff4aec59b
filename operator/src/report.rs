//! The health of a node in the form that `status --json` prints. Scripts depend on it, so fields may be added
//! but never removed or renamed.

use quorate::driver::PeerHealth;
use quorate::driver::service::{Health, Member, MemberHealth, Obstacle};
use quorate::id::{ClusterId, NodeId};
use quorate::raft::{Status, StoreId};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) cluster: ClusterId,
    pub(crate) node: NodeId,
    pub(crate) ready: bool,
    /// The name of the node's health condition, such as `catching_up`. `detail` explains it in words.
    pub(crate) condition: String,
    pub(crate) detail: String,
    /// The node's store id, present only while it waits to join a cluster. It is a string, because many JSON
    /// parsers round large numbers.
    pub(crate) store: Option<String>,
    pub(crate) leader: Option<NodeId>,
    term: u64,
    commit: u64,
    #[serde(default)]
    last: u64,
    applied: u64,
    snapshot: u64,
    version: u32,
    /// The active level of quorate's own log entries (see `--stay-at-level`). `None` if the node runs an
    /// earlier release that does not report it.
    level: Option<u32>,
    diverged: Option<u64>,
    room_bytes: Option<u64>,
    full_disk: Option<NodeId>,
    /// A description of each part of the store that cannot be read, including what to do about it.
    #[serde(default)]
    damage: Vec<String>,
    pub(crate) members: Vec<MemberReport>,
    /// The state of this node's outgoing connection to each peer.
    #[serde(default)]
    peers: Vec<PeerReport>,
    #[serde(default)]
    certificate_expired: bool,
    /// Why the node has refused to load the TLS files that are now on disk, and still uses the previous ones.
    tls_refusal: Option<String>,
    /// As `Operated::warnings`.
    #[serde(default)]
    pub(crate) warnings: Vec<String>,
}

#[derive(Serialize, Deserialize)]
struct PeerReport {
    node: NodeId,
    address: String,
    connected: bool,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct MemberReport {
    pub(crate) node: NodeId,
    pub(crate) role: Role,
    pub(crate) address: Option<String>,
    pub(crate) metadata: Option<String>,
    live: Option<bool>,
    lag: Option<u64>,
    last_contact_seconds: Option<f64>,
    pub(crate) waits_for: Option<String>,
    /// Whether the member cannot catch up without an operator, because it is unreachable, has the wrong
    /// store, or has a full disk.
    pub(crate) blocked: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Role {
    Voter,
    Learner,
    Promoting,
    Joining,
    Demoting,
    Leaving,
}

impl Report {
    pub(crate) fn new(health: &Health, members: &[Member], joining: Option<StoreId>) -> Self {
        Self {
            cluster: health.cluster,
            node: health.node,
            ready: health.is_ready(),
            condition: health.condition.name().to_owned(),
            detail: health.condition.to_string(),
            store: joining.map(|store| store.to_string()),
            leader: health.status.leader,
            term: health.status.term.0,
            commit: health.commit.0,
            last: health.last.0,
            applied: health.status.applied.index.0,
            snapshot: health.status.snapshot.0,
            version: health.status.version,
            level: Some(health.status.level),
            diverged: health.status.diverged.map(|index| index.0),
            room_bytes: health.room_bytes,
            full_disk: health.full_disk,
            damage: health.damage.iter().map(ToString::to_string).collect(),
            members: health.members.iter().filter_map(|member| MemberReport::new(member, members)).collect(),
            peers: health.peers.iter().map(PeerReport::new).collect(),
            certificate_expired: health.is_certificate_expired,
            tls_refusal: health.tls_refusal.clone(),
            warnings: Vec::new(),
        }
    }

    pub(crate) fn member(&self, node: NodeId) -> Option<&MemberReport> {
        self.members.iter().find(|member| member.node == node)
    }

    /// Whether `node` is a peer to which no connection is open.
    pub(crate) fn is_disconnected_from(&self, node: NodeId) -> bool {
        self.peers.iter().any(|peer| peer.node == node && !peer.connected)
    }
}

impl PeerReport {
    fn new(peer: &PeerHealth) -> Self {
        Self { node: peer.node, address: peer.endpoint.to_string(), connected: peer.is_connected }
    }
}

impl MemberReport {
    /// The report for one member, or `None` if it has been removed from the cluster.
    fn new(health: &MemberHealth, members: &[Member]) -> Option<Self> {
        let member = members.iter().find(|member| member.node == health.node);
        let location = member.and_then(|member| member.location.as_ref());
        Some(Self {
            node: health.node,
            role: match health.status {
                Status::Voter => Role::Voter,
                Status::Learner => Role::Learner,
                Status::Promoting { .. } => Role::Promoting,
                Status::Joining => Role::Joining,
                Status::Demoting => Role::Demoting,
                Status::Leaving => Role::Leaving,
                Status::Removed => return None,
            },
            address: location.map(|location| location.endpoint.to_string()),
            metadata: location.map(|location| location.metadata.clone()),
            live: health.is_live,
            lag: health.lag,
            last_contact_seconds: health.last_contact.map(|time| time.as_secs_f64()),
            waits_for: health.waits_for.as_ref().map(ToString::to_string),
            blocked: matches!(
                health.waits_for,
                Some(
                    Obstacle::Contact | Obstacle::OtherStore | Obstacle::DiskFull | Obstacle::LeaderDiverged
                )
            ),
        })
    }
}
