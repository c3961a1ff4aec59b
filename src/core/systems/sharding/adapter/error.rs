//! Why a request to a sharded service has failed.

use alloc::string::String;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::id::{GroupId, NodeId};
use crate::replicated::{self, Cause};
use crate::retryable::Retryable;
use crate::sharding::{Epoch, MapError, Partitioning};

/// Why a request has failed. Only after [`Unknown`](Self::Unknown) may it have taken effect.
///
/// Suppose that the first attempt of a write is lost, its shard moves, and the new owner rejects the second attempt because a disk is
/// full. The first attempt may have run before the move, so you get `Unknown`. The same holds for the requests of operators: a refusal
/// after a lost attempt is `Unknown`. Read the layout, or repeat the request to get the reason.
///
/// If a member does not answer within a second, the node sends its oldest request to another one, and the
/// others follow once that has succeeded. It does not copy requests that merely wait behind earlier ones,
/// because copies would only add to the overload.
///
/// A node accepts up to `max_pending_requests` requests for one group, 4,096 by default, and twice as many
/// for all groups together. A group may hold only as many of these slots as remain free, so one that has lost
/// its majority leaves slots for the others. Further requests fail with `Full`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// This node has no replica of the key. Only for `write_here` and `read_here`.
    #[error("the key belongs to {}: ask {}", .0.group, .0.node)]
    Moved(Moved),
    /// The keys belong to several shards.
    #[error(
        "the keys belong to several shards: send one request for each shard; with hash slots, keys with one \
         hash tag stay together, and ordered keys with one colocated_prefix"
    )]
    CrossShard,
    /// The command or query names no key.
    #[error("the request names no key: return one from command_keys and query_keys")]
    NoKey,
    /// The answer could not travel from another node: it exceeds `limits.message_bytes`, or
    /// cannot be encoded.
    #[error("the answer exceeds limits.message_bytes, or cannot be encoded: ask for less, or use read_here")]
    AnswerNotSent,
    /// The cluster has refused a request of an operator, or this node.
    #[error("refused: {0}")]
    Refused(Objection),
    /// The request has changed nothing, and never will. It may be repeated.
    #[error("{}", replicated::Error::NotApplied(*.0))]
    NotApplied(Cause),
    /// The request may have taken effect, or may still do so.
    #[error("{}", replicated::Error::Unknown(*.0))]
    Unknown(Cause),
}

/// A redirect: where a client should send its request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Moved {
    /// The group that owns the key.
    pub group: GroupId,
    /// The member to ask: the preferred leader, unless it is silent.
    pub node: NodeId,
    /// The `metadata` in the `Location` of that node, for example its address for clients.
    pub label: String,
    /// The epoch of the layout that names the member.
    pub epoch: Epoch,
}

/// Why the cluster has refused a request of an operator, or a node.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum Objection {
    /// The shard map has refused the change.
    #[error(transparent)]
    Map(MapError),
    /// The cluster has no shards yet.
    #[error("the cluster has no shards yet: start all of its founders")]
    NotFounded,
    /// The node runs, so it cannot be removed as dead.
    #[error("{0} runs: drain it, or stop it before you remove it")]
    NodeIsUp(NodeId),
    /// Too few nodes would remain for the replicas of a shard.
    #[non_exhaustive]
    #[error("{remaining} nodes would remain for {replicas} replicas: add a node first")]
    TooFewNodes {
        /// The nodes that would remain.
        remaining: usize,
        /// [`Goals::replicas`](crate::sharding::Goals::replicas).
        replicas: usize,
    },
    /// The id of this node belongs to another directory, or to a node that has left.
    #[error("{0} has, or had, another directory in this cluster: join under a new id")]
    IdInUse(NodeId),
    /// This node was created as a founder, but the cluster was founded without it.
    #[error("{0} is no founder of this cluster: delete its directory, and create it with Setup::joining")]
    NotJoining(NodeId),
    /// The [`PARTITIONING`](crate::sharding::Keyed::PARTITIONING) of this node's state machine is not that of the cluster.
    #[error(
        "PARTITIONING is {own:?}, but the cluster has {cluster:?}: start the state machine that founded it"
    )]
    OtherPartitioning {
        /// The partitioning of this node's state machine.
        own: Partitioning,
        /// The partitioning with which the cluster was founded.
        cluster: Partitioning,
    },
    /// The request needs a newer release on this node, or the release of this node is not known.
    #[error("{0} is not known to run a release with this request: upgrade and start it, or remove it")]
    Outdated(NodeId),
    /// The delay before a repair must be at least this long.
    #[error("the delay is below 8 heartbeat intervals: choose {0:?} or more")]
    DelayTooShort(Duration),
    /// This node has paused the planner, to take the snapshots of a backup or to restore shards.
    #[error("{0} begins a backup, or restores shards: wait for its end")]
    Busy(NodeId),
}

impl Error {
    pub(super) const fn new(cause: Cause, is_in_doubt: bool) -> Self {
        if is_in_doubt { Self::Unknown(cause) } else { Self::NotApplied(cause) }
    }
}

impl From<replicated::Error> for Error {
    fn from(error: replicated::Error) -> Self {
        match error {
            replicated::Error::NotApplied(cause) => Self::NotApplied(cause),
            replicated::Error::Unknown(cause) => Self::Unknown(cause),
        }
    }
}

impl Retryable for Error {
    fn may_have_run(&self) -> bool {
        match self {
            Self::Unknown(_) | Self::AnswerNotSent => true,
            Self::Moved(_) | Self::CrossShard | Self::NoKey | Self::Refused(_) | Self::NotApplied(_) => false,
        }
    }

    fn is_transient(&self) -> bool {
        match self {
            Self::NotApplied(cause) | Self::Unknown(cause) => {
                replicated::Error::NotApplied(*cause).is_transient()
            }
            Self::Refused(objection) => matches!(
                objection,
                Objection::NotFounded | Objection::Busy(_) | Objection::Map(MapError::Busy(..))
            ),
            Self::Moved(_) => true,
            Self::CrossShard | Self::NoKey | Self::AnswerNotSent => false,
        }
    }
}
