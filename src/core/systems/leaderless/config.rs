//! The members, the sizes of quorums, and the limits of a node.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use crate::config::{ConfigError, require, tuning};
use crate::id::{ClusterId, NodeId};
use crate::quorum::{MAX_NODES, majority};

/// What reads guarantee. Each weaker setting has worlds in `cargo verify` that show its loss.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Consistency {
    /// Each operation takes effect at one moment between its request and its answer. Needs R + W > N.
    #[default]
    Linearizable,
    /// A read does not wait for its repair. It sees every acknowledged write. **Loses monotonic reads**: while a write is
    /// unfinished or in doubt, a read may return its value, and a later read the older one. Needs R + W > N.
    Regular,
    /// Any R and W. **Also loses acknowledged writes**: a read may miss a write or a deletion, and an earlier write may
    /// replace a later one. With W = 1, one lost disk loses data. The copies of a key converge when it is read.
    Eventual,
}

/// The settings that all members share. They are fixed when a store is created: members with other ones refuse each other.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct Quorums {
    /// The N members, ascending. Each has a copy of every key.
    pub members: Vec<NodeId>,
    /// R: the members that an operation asks first, this one included. A majority by default.
    pub read: usize,
    /// W: the members that store a value before it is acknowledged, this one included. A majority by default.
    pub write: usize,
    /// What reads guarantee.
    pub consistency: Consistency,
}

impl Quorums {
    /// Whether every read quorum shares a member with every write quorum.
    pub(super) const fn intersect(&self) -> bool {
        self.read.saturating_add(self.write) > self.members.len()
    }
}

/// The configuration of a member. Limits and intervals may change at a restart.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Config {
    /// The cluster.
    pub cluster: ClusterId,
    /// N, R and W.
    pub quorums: Quorums,
    /// The most operations that this node coordinates at once; then [`Error::Busy`](super::Error::Busy). Default: 1,024.
    pub max_operations: usize,
    /// The largest key plus value; then [`Error::TooLarge`](super::Error::TooLarge). Default: 256 KiB.
    ///
    /// Short messages lower it to about seven eighths of a message. A new key must fit into the rest.
    pub max_entry_bytes: usize,
    /// With this many keys, deleted ones included, this node refuses to create another: [`Error::Full`](super::Error::Full).
    /// It still stores the keys that other members have admitted, so that reads and rebuilds never fail for lack of room.
    /// Members that miss each other's writes can therefore reach N times the limit. Default: 1,000,000.
    pub max_keys: usize,
    /// This node refuses a put that grows its keys and values beyond this size, as for `max_keys`. Default: 1 GiB.
    pub max_stored_bytes: u64,
    /// The most bytes of records and messages that wait for a slow disk; then this node ignores messages, and refuses operations with
    /// [`Error::DiskBehind`](super::Error::DiskBehind). `u64::MAX` turns the limit off. Default: 64 MiB.
    pub max_backlog_bytes: u64,
    /// The log is compacted when it exceeds twice its live entries by this much. Default: 4 MiB.
    #[cfg_attr(feature = "serde", serde(default = "log_slack_bytes"))]
    pub(crate) log_slack_bytes: u64,
    /// Unanswered messages are repeated after this time, then ever more rarely. Each MiB in open operations delays the first
    /// repetition by this time, until half of the timeout has passed. Default: 100 ms.
    ///
    /// Once 16 KiB have been retransmitted, the node first checks with a small request that a message was
    /// lost and is not just slow. That adds a round trip, and keeps duplicates from filling the links.
    pub retry_interval: Duration,
    /// An operation without a quorum fails after this time, with `NoQuorum`, `NotCounting`, or for a write `InDoubt`. Default: 5 s.
    ///
    /// The time includes any wait in this node's queue under [overload](super#overload).
    pub timeout: Duration,
}

tuning!(Config {
    log_slack_bytes / set_log_slack_bytes: u64,
});

const fn log_slack_bytes() -> u64 {
    4 << 20
}

impl Config {
    /// Linearizable registers on `members`, with majorities as quorums.
    #[must_use]
    pub fn new(cluster: ClusterId, members: impl IntoIterator<Item = NodeId>) -> Self {
        let mut members = Vec::from_iter(members);
        members.sort_unstable();
        let quorum = majority(members.len());
        Self {
            cluster,
            quorums: Quorums { members, read: quorum, write: quorum, consistency: Consistency::default() },
            max_operations: 1024,
            max_entry_bytes: 256 << 10,
            max_keys: 1_000_000,
            max_stored_bytes: 1 << 30,
            max_backlog_bytes: 64 << 20,
            log_slack_bytes: log_slack_bytes(),
            retry_interval: Duration::from_millis(100),
            timeout: Duration::from_secs(5),
        }
    }

    /// Checks all fields.
    ///
    /// # Errors
    /// The first invalid field.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let Quorums { members, read, write, consistency } = &self.quorums;
        let n = members.len();
        require!((1..=MAX_NODES).contains(&n), "members", "has {n} nodes: use 1 to {MAX_NODES}");
        require!(
            members.is_sorted_by(|a, b| a < b),
            "members",
            "is {members:?}: list each node once, ascending"
        );
        for (field, size) in [("quorums.read", read), ("quorums.write", write)] {
            require!((1..=n).contains(size), field, "is {size}, with {n} members: use 1 to {n}");
        }
        if *consistency != Consistency::Eventual {
            require!(
                self.quorums.intersect(),
                "quorums.read",
                "is {read} and quorums.write is {write}, so a read can miss a write: \
                 raise their sum above {n}, or choose Consistency::Eventual"
            );
            require!(
                *write > 1 || n == 1,
                "quorums.write",
                "is 1, so one lost disk loses acknowledged writes: raise it, or choose Consistency::Eventual"
            );
        }
        for (field, is_zero) in [
            ("max_operations", self.max_operations == 0),
            ("max_entry_bytes", self.max_entry_bytes == 0),
            ("max_keys", self.max_keys == 0),
            ("max_stored_bytes", self.max_stored_bytes == 0),
            ("max_backlog_bytes", self.max_backlog_bytes == 0),
            ("retry_interval", self.retry_interval.is_zero()),
        ] {
            require!(!is_zero, field, "is 0, so the node could not work: raise it");
        }
        require!(
            self.timeout >= self.retry_interval.saturating_mul(2),
            "timeout",
            "is {:?}, too short for a retry: use at least twice the retry_interval of {:?}",
            self.timeout,
            self.retry_interval
        );
        Ok(())
    }
}

/// What a member needs for a start.
#[derive(Clone, Debug)]
pub struct Launch {
    pub(super) me: NodeId,
    pub(super) config: Arc<Config>,
    pub(super) entropy: u64,
}

impl Launch {
    /// A [node](crate::node) mixes its seed into `entropy`, so any value will do there. If you recover the machine yourself,
    /// it must be a new random number at each start. It becomes the id of an empty store, and only that id
    /// distinguishes an emptied disk from the lost one.
    #[must_use]
    pub fn new(me: NodeId, config: impl Into<Arc<Config>>, entropy: u64) -> Self {
        Self { me, config: config.into(), entropy }
    }
}
