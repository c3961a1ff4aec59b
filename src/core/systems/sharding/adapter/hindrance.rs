//! `Hindrance`: the reasons why a cluster is not making progress, each with advice for the operator.

use core::fmt;

use serde::{Deserialize, Serialize};

use crate::id::{GroupId, NodeId};
use crate::sharding::{Key, Shortfall};

/// When we display a key, we truncate it to this many bytes.
const SHOWN_BYTES: usize = 64;

/// A reason why a cluster waits, or moves shards that nobody has asked it to move. `Display` names the remedy.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Hindrance {
    /// The first shards wait for this founder.
    MissingFounder(NodeId),
    /// The node runs, but its disk completes no sync within the disk timeout.
    HungDisk(NodeId),
    /// Both nodes run, but one cannot reach the other.
    BrokenLink(NodeId, NodeId),
    /// The node has failed a moment ago, or has a broken link. It receives no shards.
    Probation(NodeId),
    /// The failures of the node add up to the delay before a repair. Its replicas are replaced.
    Unreliable(NodeId),
    /// The node is in maintenance.
    Maintenance(NodeId),
    /// The node has used two thirds of its disk budget. Balancing fills no node beyond three quarters.
    LowSpace(NodeId),
    /// The node has used its disk budget.
    DiskFull(NodeId),
    /// The group has no leader, although a majority of its members is not down.
    NoLeader(GroupId),
    /// The shards of the group must move, but too few sound nodes have room for them.
    NoDestination(GroupId),
    /// The group is [lost](crate::sharding::Layout::is_lost), and still owns shards.
    Lost(GroupId),
    /// The cluster was founded for a restore, and some keys are not restored yet.
    NotRestored,
    /// This node has paused the planner, for a backup or a restore.
    Paused(NodeId),
    /// The shard that starts at this key is too heavy for an even balance, and cannot be split.
    Indivisible(Key),
}

impl Hindrance {
    /// Whether this hindrance is the cause of `shortfall`. If so, we omit the shortfall from the report,
    /// because its generic advice would mislead.
    pub(super) fn explains(&self, shortfall: Shortfall) -> bool {
        match (self, shortfall) {
            (Self::Indivisible(_) | Self::LowSpace(_) | Self::DiskFull(_), Shortfall::Uneven { .. })
            | (Self::NotRestored, Shortfall::NoMajority { .. }) => true,
            (Self::Lost(lost), Shortfall::NoMajority { group }) => *lost == group,
            _ => false,
        }
    }
}

impl fmt::Display for Hindrance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::MissingFounder(node) => write!(f, "the first shards wait for the founder {node}: start it"),
            Self::HungDisk(node) => {
                write!(f, "the disk of {node} hangs: repair it, or stop and remove the node")
            }
            Self::BrokenLink(one, other) => {
                write!(f, "the link between {one} and {other} is broken: check the network")
            }
            Self::Probation(node) => write!(f, "{node} receives no shards until it has worked for a while"),
            Self::Unreliable(node) => {
                write!(f, "{node} keeps failing, so its replicas are replaced: repair or drain it")
            }
            Self::Maintenance(node) => {
                write!(f, "{node} is in maintenance, so balancing waits: end that when it is back")
            }
            Self::LowSpace(node) => {
                write!(f, "{node} has little space, which limits its share: enlarge its disk")
            }
            Self::DiskFull(node) => write!(f, "{node} is full: add a node, enlarge the disk, or delete keys"),
            Self::NoLeader(group) => {
                write!(f, "{group} has no leader: a majority of it must run, and reach each other")
            }
            Self::NoDestination(group) => {
                write!(f, "too few sound nodes have room for the shards of {group}: add or repair a node")
            }
            Self::Lost(group) => {
                write!(f, "{group} is lost: recover it at a survivor, restore a backup, or give it up")
            }
            Self::NotRestored => {
                f.write_str("some keys are not restored: restore a backup, or give up group 1")
            }
            Self::Paused(node) => write!(f, "moves wait for a backup or a restore at {node}"),
            Self::Indivisible(start) => {
                let shown = start.as_bytes().get(..SHOWN_BYTES).unwrap_or(start.as_bytes()).escape_ascii();
                write!(
                    f,
                    "the shard at \"{shown}\" is one heavy key, slot or prefix: spread its data over more of them"
                )
            }
        }
    }
}
