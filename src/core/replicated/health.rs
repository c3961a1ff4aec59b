//! The health of a node: whether it is ready, or what it waits for.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use super::Status;
use crate::id::{ClusterId, NodeId};
use crate::raft::{self, Index, StoreId};
use crate::time::Time;

/// A node fails its liveness probe once its event loop or its disk has hung for this long.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(60);
/// We stop dialling a removed member once it has not answered for this long.
const FORMER_MEMBER_TIMEOUT: Duration = Duration::from_secs(60);

/// The health as of a node's latest step. The driver's `Health` describes the public fields.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[allow(missing_docs, reason = "no part of the interface")]
pub struct Vitals {
    pub cluster: ClusterId,
    pub node: NodeId,
    pub condition: Condition,
    pub status: Status,
    pub commit: Index,
    pub last: Index,
    pub members: Vec<MemberHealth>,
    pub room_bytes: Option<u64>,
    pub full_disk: Option<NodeId>,
    pub cluster_identity: Option<u64>,
    /// When that step ran, on the same clock as the `now` that is passed to `read`.
    pub at: Time,
    pub is_stopped: bool,
    pub disk_timeout: Duration,
    /// The node counts as stalled if its latest step is older than this. Even an idle node takes a step once
    /// per `clock_interval`.
    pub(crate) stalled_after: Duration,
    /// How long a follower stays ready while its leader does not answer on its connection.
    pub(crate) patience: Duration,
    /// The nodes whose removal is committed.
    pub(crate) former_members: BTreeSet<NodeId>,
}

impl Vitals {
    /// The health as of `now`, derived from the latest step so that the reader need not wait for the event
    /// loop. `joining` is the store id of a node that waits to be added.
    #[must_use]
    pub fn read(&self, now: Time, is_stopping: bool, joining: Option<StoreId>) -> Self {
        let mut health = self.clone();
        let age = now.since(self.at);
        if self.is_stopped {
            health.condition = Condition::Stopped;
            health.status.leader = None;
        } else if age > self.stalled_after {
            health.condition = Condition::Stalled(age);
        } else if is_stopping {
            health.condition = Condition::Stopping;
        } else if let Condition::Joining { store } = &mut health.condition {
            *store = joining;
        }
        for member in &mut health.members {
            member.last_contact = member.last_contact.map(|silence| silence.saturating_add(age));
            member.is_live = member.is_live.filter(|_| !self.is_stopped && age <= self.stalled_after);
        }
        health
    }

    /// Reports `LeaderUnreachable` if our connection to the leader is down, which only the transport knows. A
    /// follower may still receive heartbeats while it cannot send, and it then serves no request.
    ///
    /// `unanswered_for` returns for how long a peer has not answered on our connections: zero while it
    /// answers, and `None` if it never has. So a node that cannot reach its leader from the start is never
    /// ready.
    #[must_use]
    pub fn with_connections(mut self, unanswered_for: impl FnOnce(NodeId) -> Option<Duration>) -> Self {
        if matches!(self.condition, Condition::Ready | Condition::CatchingUp(_))
            && let Some(leader) = self.status.leader.filter(|leader| *leader != self.node)
            && unanswered_for(leader).is_none_or(|time| time >= self.patience)
        {
            self.condition = Condition::LeaderUnreachable(leader);
        }
        self
    }

    /// Whether we should keep dialling `peer`, which has no connection to us and has not answered for
    /// `unanswered_for`. We give up only on removed members.
    #[must_use]
    pub fn dials(&self, peer: NodeId, unanswered_for: Duration) -> bool {
        unanswered_for < FORMER_MEMBER_TIMEOUT || !self.former_members.contains(&peer)
    }
}

/// Replaces `condition` by `DiskHangs` if the disk's current call, which has lasted `busy_for`, exceeds
/// `disk_timeout`. A hung disk is then the likely cause of whatever else the node waits for.
#[must_use]
pub fn with_disk(condition: Condition, busy_for: Duration, disk_timeout: Duration) -> Condition {
    match condition {
        Condition::Stopped | Condition::Stalled(_) | Condition::Removed => condition,
        _ if busy_for > disk_timeout => Condition::DiskHangs(busy_for),
        _ => condition,
    }
}

/// Whether a node is ready, or what it waits for.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Condition {
    /// It reaches its leader, and has applied what was committed a moment ago, as far as the leader's appends have told it. The replica of a
    /// service also has all that was committed before its start. One of sagas or transactions may still lack the first append after its start.
    ///
    /// Under load, a replica of a service stays ready while the committed entries in its log wait for up to
    /// [`request_timeout`](super::Config::request_timeout) to be applied. After a restart, a partition or a
    /// snapshot, that holds only once it has applied what it missed.
    ///
    /// Behind a saturated link the leader's appends arrive late. A follower can then be ready while it lags, and while its reads time out.
    /// The leader's health shows that [lag](MemberHealth::lag). After a partition or a snapshot, a follower can be ready from its
    /// leader's first heartbeat until the first append, which takes about a round trip.
    Ready,
    /// The first start of a cluster needs all of its nodes.
    #[non_exhaustive]
    Registering {
        /// The voters that have not recorded this node's store, or that it has not recorded.
        missing: Vec<NodeId>,
        /// One of them that has refused this node, and why. Waiting does not help then.
        rejection: Option<(NodeId, raft::Rejection)>,
    },
    /// It waits to be added to a cluster.
    #[non_exhaustive]
    Joining {
        /// The store to add, once it is durable.
        store: Option<StoreId>,
    },
    /// It restores its state from a snapshot on its disk, in chunks.
    Loading(Progress),
    /// It receives the leader's snapshot, in chunks.
    Receiving(Progress),
    /// It applies or receives committed entries, by index.
    CatchingUp(Progress),
    /// It knows no leader.
    NoLeader,
    /// It was removed from the cluster.
    Removed,
    /// It has taken no step for this long. All other fields are as old.
    Stalled(Duration),
    /// It stops gracefully.
    Stopping,
    /// It has stopped. `join` returns the reason.
    Stopped,
    /// It receives the pages of the [archive](crate::replicated#the-archive) that the leader's snapshot covers.
    Fetching(Progress),
    /// A call of its disk has lasted this long, which is more than [`disk_timeout`](raft::Config::disk_timeout).
    DiskHangs(Duration),
    /// Its disk lacks the room to follow the other nodes. It refuses writes, and catches up once it has room.
    DiskFull,
    /// It receives the messages of this leader, but cannot send to it: its own connection has been unanswered for four times the
    /// longest election timeout, or since its start. A connection that falls silent first takes three or four keep-alive intervals
    /// to close.
    ///
    /// A node of shards that sends through a relay is judged by its connection to that relay.
    LeaderUnreachable(NodeId),
    /// A call of its state on disk has lasted this long, which is more than a second. Requests wait behind it.
    Applying(Duration),
    /// A majority agrees on another state than this node's, so it [rejects](crate::replicated#divergence) writes and all but local reads.
    Diverged,
}

/// The progress of a long operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Progress {
    /// The finished part.
    pub done: u64,
    /// The whole, if it is known.
    pub total: Option<u64>,
}

/// What a node knows about a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct MemberHealth {
    /// Its id.
    pub node: NodeId,
    /// Whether it votes. Never [`raft::Status::Removed`].
    pub status: raft::Status,
    /// At the leader: the entries that are not on its disk yet. `None` until it has acknowledged one to this leader.
    pub lag: Option<u64>,
    /// The time since its last message. A leader knows it for members that have replied, and a follower for its leader.
    pub last_contact: Option<Duration>,
    /// Whether it has sent a message within four election timeouts. `None` if this node expects none.
    pub is_live: Option<bool>,
    /// At the leader: why it is not up to date, or not promoted yet.
    pub waits_for: Option<Obstacle>,
}

/// What a leader waits for until a member is up to date, or promoted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Obstacle {
    /// A reply.
    Contact,
    /// An operator: the node replies from another store than the one that was added.
    OtherStore,
    /// An operator: the member's disk lacks room, so it falls behind. A promotion does not wait for this.
    DiskFull,
    /// The transfer of a snapshot, in chunks.
    Snapshot(Progress),
    /// This many entries.
    Entries(u64),
    /// The commit of the entries that make it a voter.
    Promotion,
    /// An operator: the member replies, but has stored none of the entries that it lacks for longer than
    /// [`disk_timeout`](raft::Config::disk_timeout).
    Stuck,
    /// An operator: the member needs a copy of a state on disk. The leader sends none, because its own state
    /// has [diverged](Status::diverged) and may be wrong.
    LeaderDiverged,
}

impl Condition {
    /// Whether the node works, or waits for something that no restart would bring: the answer for a liveness probe. False once it
    /// has stopped, and once its state machine or its disk has hung for a minute.
    #[must_use]
    pub fn is_live(&self) -> bool {
        match self {
            Self::Stopped => false,
            Self::Stalled(time) | Self::DiskHangs(time) => *time < LIVENESS_TIMEOUT,
            _ => true,
        }
    }

    /// One word for programs, for example `ready` or `no_leader`.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Ready => "ready",
            Self::Registering { .. } => "registering",
            Self::Joining { .. } => "joining",
            Self::Loading(_) => "loading",
            Self::Fetching(_) => "fetching",
            Self::Receiving(_) => "receiving",
            Self::CatchingUp(_) => "catching_up",
            Self::NoLeader => "no_leader",
            Self::Removed => "removed",
            Self::Stalled(_) => "stalled",
            Self::Stopping => "stopping",
            Self::Stopped => "stopped",
            Self::DiskHangs(_) => "disk_hangs",
            Self::DiskFull => "disk_full",
            Self::LeaderUnreachable(_) => "leader_unreachable",
            Self::Applying(_) => "applying",
            Self::Diverged => "diverged",
        }
    }
}

impl Progress {
    pub(super) const fn of((done, total): (u64, u64)) -> Self {
        Self { done, total: Some(total) }
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Registering { rejection: Some((peer, reason)), .. } => write!(
                f,
                "rejected by {peer}: {reason}. Replace an emptied node by one with a new id, or correct the list of voters"
            ),
            Self::Registering { missing, .. } => {
                f.write_str("registering: the first start needs all nodes; waiting for")?;
                missing.iter().try_for_each(|node| write!(f, " {node}"))
            }
            Self::Joining { store: Some(store) } => write!(f, "joining: waiting to be added with {store}"),
            Self::Loading(chunks) => write!(f, "loading a snapshot: {chunks} chunks"),
            Self::Fetching(pages) => write!(f, "fetching the archive: {pages} pages"),
            Self::Receiving(chunks) => write!(f, "receiving a snapshot: {chunks} chunks"),
            Self::CatchingUp(entries) => write!(f, "catching up: at index {entries}"),
            Self::Applying(time) => write!(f, "applying: one call of the state has lasted {time:.1?}"),
            Self::NoLeader => f.write_str("no leader: waiting for a majority of the voters"),
            Self::Removed => f.write_str("removed from the cluster: stop this node"),
            Self::Stalled(age) => write!(f, "stalled for {age:.1?}: the state machine or the host is slow"),
            Self::DiskHangs(time) => {
                write!(f, "the disk has hung for {time:.1?}: check the device, or replace this node")
            }
            Self::DiskFull => f.write_str(
                "the disk is too full to follow the other nodes: free space, enlarge it, or delete data",
            ),
            Self::LeaderUnreachable(leader) => write!(
                f,
                "cannot reach the leader {leader}: check its address, and this host's resolver and firewall"
            ),
            Self::Diverged => f.write_str(
                "diverged: a majority has another state. If this node runs another release, start the majority's; otherwise \
                 make `apply` deterministic, and replace this node",
            ),
            Self::Ready | Self::Joining { .. } | Self::Stopping | Self::Stopped => f.write_str(self.name()),
        }
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.done)?;
        self.total.map_or(Ok(()), |total| write!(f, " of {total}"))
    }
}

impl fmt::Display for MemberHealth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let role = match self.status {
            raft::Status::Voter => "voter",
            raft::Status::Learner => "learner",
            raft::Status::Promoting { .. } | raft::Status::Joining => "becoming a voter",
            raft::Status::Demoting => "becoming a learner",
            raft::Status::Leaving | raft::Status::Removed => "leaving",
        };
        write!(f, "{}: {role}", self.node)?;
        self.is_live.map_or(Ok(()), |is_live| f.write_str(if is_live { ", live" } else { ", silent" }))?;
        self.lag.map_or(Ok(()), |lag| write!(f, ", lag {lag}"))?;
        self.last_contact.map_or(Ok(()), |silence| write!(f, ", last contact {silence:.0?} ago"))?;
        self.waits_for.map_or(Ok(()), |obstacle| write!(f, "; {obstacle}"))
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Contact => {
                f.write_str("waiting for a reply: check that it runs, its address and its cluster id, and its disk if it has stopped")
            }
            Self::OtherStore => {
                f.write_str("it replies from another store: remove it, and add it under a new id")
            }
            Self::DiskFull => {
                f.write_str("its disk is too small, so it cannot follow: enlarge it, or delete data")
            }
            Self::Stuck => f.write_str("it replies, but stores no entries: check its disk, its network and the MTU of the path"),
            Self::LeaderDiverged => f.write_str(
                "it needs a copy of the state, but the leader has diverged and sends none: move the leadership to a node \
                 that has not diverged. If all have, stop the cluster and `recover` from the node with the right data",
            ),
            Self::Snapshot(chunks) => write!(f, "sending a snapshot: {chunks} chunks"),
            Self::Entries(lag) => write!(f, "sending {lag} entries"),
            Self::Promotion => f.write_str("waiting for the old and the new voters to commit its promotion"),
        }
    }
}
