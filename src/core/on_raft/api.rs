//! Messages between replicas and the nodes that communicate with them, timers, and notices to the application.

use core::fmt;

use alloc::sync::Arc;

use crate::durable::RecoverError;
use crate::id::{NodeId, RequestId};
use crate::raft::{self, Term};

/// A message to or from a replica.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[allow(clippy::exhaustive_enums, reason = "the two layers there are")]
pub enum Message<C, X> {
    /// A message between replicas.
    Raft(raft::Message<C>),
    /// A message to or from the machine on the group, or between nodes outside of the group.
    Inner(X),
    /// From a replica to itself: a chunk of a snapshot is durable, so the next one may be saved.
    ChunkSaved,
}

impl<C: fmt::Debug, X: fmt::Debug> fmt::Debug for Message<C, X> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Raft(message @ raft::Message::Persisted { cell }) => {
                write!(f, "Raft({message:?}), which from another replica means: supports level {}", cell.0)
            }
            Self::Raft(message) => f.debug_tuple("Raft").field(message).finish(),
            Self::Inner(message) => f.debug_tuple("Inner").field(message).finish(),
            Self::ChunkSaved => f.write_str("ChunkSaved"),
        }
    }
}

/// The timers of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_enums, reason = "the two layers there are")]
pub enum Timer<T> {
    /// A timer of Raft.
    Raft(raft::Timer),
    /// A timer of the machine. One of an earlier leadership may expire in a later one, as any timer may at any time.
    Inner(T),
}

/// A notice to the application of a replica.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum Notice<R, N> {
    /// A notice of the machine. The step that emitted it is committed, unless it is a commit coordinator's
    /// report of heuristic damage: see [the module](super#which-effects-wait-for-a-commit).
    Inner(N),
    /// The request was refused and changed nothing: this replica is not the leader, or has not recovered the machine
    /// yet. Ask `leader`; if it is `None`, try again later.
    NotLeader {
        /// The refused request.
        request: R,
        /// The leader, as far as this replica knows.
        leader: Option<NodeId>,
    },
    /// Backpressure: the request was refused and changed nothing, because too many steps or bytes wait for their commits.
    /// Try again after the next notice.
    Full {
        /// The refused request.
        request: R,
    },
    /// This replica leads and has recovered the machine, which now accepts requests.
    LeadershipGained {
        /// The term that it leads.
        term: Term,
    },
    /// The leadership that began in `term` has ended. Requests without a reply may have taken effect or not, as after a
    /// crash. This notice does not wait for an fsync, so the reply to a committed request may still follow it.
    LeadershipLost {
        /// The term.
        term: Term,
    },
    /// The term or its leader has changed, as far as this replica knows.
    LeaderChanged {
        /// The current term.
        term: Term,
        /// Its leader, if known.
        leader: Option<NodeId>,
    },
    /// The machine cannot recover from the committed log, so it no longer runs on this replica. Either the
    /// configuration differs from that of other replicas, or there is a bug. The replica still votes and stores entries, and
    /// transfers the leadership whenever it is elected.
    RecoveryFailed(#[cfg_attr(feature = "check", permute(skip))] RecoverError),
    /// A peer sent a message that no correct peer sends. The message was dropped: the log and the commit index are
    /// unchanged.
    Rejected {
        /// The peer; this node itself, if its own driver passed an invalid input.
        from: NodeId,
        /// The reason.
        reason: raft::Rejection,
    },
    /// As [`raft::Notice::NotRegistered`].
    NotRegistered {
        /// The other replica.
        peer: NodeId,
        /// The reason.
        reason: raft::Rejection,
    },
    /// As [`raft::Notice::LostEntries`].
    LostEntries {
        /// The replica.
        peer: NodeId,
        /// The last index that it had acknowledged.
        acknowledged: raft::Index,
        /// The last index up to which its log may still be intact.
        intact: raft::Index,
    },
    /// A snapshot does not read back as written. The machine continues, and the log grows until a later snapshot succeeds.
    SnapshotFailed,
    /// A record of the machine does not read back as written: see [`Data`](crate::replicated::Data). Its whole step is
    /// dropped, and the machine recovers as after a crash.
    UnreadableRecord,
    /// As [`raft::Notice::MembersChanged`]. Give the transport the addresses of these members.
    MembersChanged {
        /// The members.
        members: Arc<raft::Membership>,
    },
    /// As [`raft::Notice::Joining`].
    Joining {
        /// This replica's store.
        store: raft::StoreId,
    },
    /// The [request of an operator](super::Request) has succeeded.
    Done {
        /// The request.
        id: RequestId,
    },
    /// The request of an operator was refused.
    Refused {
        /// The request.
        id: RequestId,
        /// The reason, and the remedy.
        reason: raft::Refusal,
    },
    /// The leader has stepped down before a change of the members was committed. The next leader may still commit it.
    Interrupted {
        /// The request.
        id: RequestId,
    },
    /// All members support this [level](super::Replicated::LEVEL), and it is committed. Repeated after a restart. It precedes the
    /// notices of all steps at that level.
    LevelActivated {
        /// The level.
        level: u8,
    },
    /// After [`Request::Retire`](super::Request::Retire): another replica leads, or none could take over. Stop the node.
    Retired,
    /// As [`raft::Notice::LongMessagesLost`].
    LongMessagesLost {
        /// The replica.
        peer: NodeId,
    },
}
