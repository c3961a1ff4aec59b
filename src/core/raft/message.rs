//! The messages between Raft nodes: the RPCs of the paper (RequestVote, AppendEntries, InstallSnapshot),
//! heartbeats, pre-vote, reads and registration.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use super::{BatchId, Entries, Index, Position, Rejection, STORE_BITS, SentChunk, StoreId, Term};
use crate::id::{CellId, NodeId};

/// A message between two nodes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum Message<C> {
    /// Pre-vote: asks whether the receiver would vote for the sender in `term`. Changes nothing at the receiver
    /// (thesis, 9.6).
    PreVote {
        /// The term that the sender would campaign in: one above its own.
        term: Term,
        /// The sender's last entry.
        last: Position,
    },
    /// The answer to [`Message::PreVote`].
    PreVoteReply {
        /// If granted, the term of the request; if not, the receiver's own term.
        term: Term,
        /// Whether the receiver would vote for the sender.
        granted: bool,
    },
    /// RequestVote (paper, figure 2).
    RequestVote {
        /// The candidate's term.
        term: Term,
        /// The candidate's last entry.
        last: Position,
        /// Whether the leader of the term before asked for this campaign. Then voters do not protect that leader.
        transfer: bool,
    },
    /// The answer to [`Message::RequestVote`].
    RequestVoteReply {
        /// The voter's term.
        term: Term,
        /// Whether the vote is granted. A granted vote is durable before it is sent.
        granted: bool,
        /// The voter's store. The vote is durable there.
        store: StoreId,
    },
    /// AppendEntries (paper, figure 2). Without entries it is a tail probe: it names the last entry that was sent, so that
    /// the reply reveals whether entries were lost.
    AppendEntries {
        /// The leader's term.
        term: Term,
        /// The replication session: see [`Progress::session`](super::Progress::session). The upper 32 bits are those of
        /// the receiver's store id, or 0.
        session: u64,
        /// The index and term of the entry before `entries`.
        prev: Position,
        /// The entries.
        entries: Entries<C>,
        /// The leader's commit index.
        commit: Index,
    },
    /// The answer to [`Message::AppendEntries`]. Also the answer to a [`Message::Heartbeat`] that proves a loss.
    AppendEntriesReply {
        /// The follower's term.
        term: Term,
        /// Copied from the request. A reply of an earlier session acknowledges nothing.
        session: u64,
        /// The follower's store. What the reply acknowledges is durable there.
        store: StoreId,
        /// The result of the append.
        outcome: Outcome,
    },
    /// Asks the receiver to record the sender's new store, so that the sender may take part: see
    /// [`Stores`](super::Stores).
    Register {
        /// The sender's store.
        store: StoreId,
        /// The receiver's store, if the sender has recorded it.
        receiver: Option<StoreId>,
        /// The voters that the sender was set up with.
        // Symmetry reduction only swaps voters with each other, so the sorted list of all voters does not
        // change.
        #[cfg_attr(feature = "check", permute(skip))]
        voters: Vec<NodeId>,
    },
    /// The answer to [`Message::Register`].
    RegisterReply {
        /// The store in the request.
        store: StoreId,
        /// The voter's store: the one that the request named, or else its present one.
        by: StoreId,
        /// The reason for a refusal; `None` if the store is recorded. The record is durable before this is sent.
        rejected: Option<Rejection>,
    },
    /// Informs a follower of a new commit index. It has no answer: if it is lost, the next heartbeat repeats the index.
    Commit {
        /// The leader's term.
        term: Term,
        /// An entry that is committed, and with it all entries before it. The receiver has acknowledged it. A receiver
        /// with another entry there has lost its own, and ignores the message.
        committed: Position,
    },
    /// Shows that the leader is alive. It names only what the receiver has acknowledged, so it may overtake any append.
    Heartbeat {
        /// The leader's term.
        term: Term,
        /// As in [`Message::AppendEntries`].
        session: u64,
        /// Grows within the term: with each batch of reads and, if leases are on, whenever time has passed.
        // The round need not grow with every heartbeat. A read only needs to know that a heartbeat was sent
        // after the read arrived. A counter that grew with every heartbeat would also give the model checker
        // infinitely many states.
        round: u64,
        /// The last entry that the receiver has acknowledged in this session; index 0 if none. A receiver without this
        /// entry has lost it.
        acknowledged: Position,
        /// The leader's commit index, but at most the index of `acknowledged`.
        commit: Index,
    },
    /// The answer to [`Message::Heartbeat`]. It is sent without waiting for the disk, so it acknowledges no entries and
    /// counts only for the leader's quorum check, reads and lease.
    HeartbeatReply {
        /// The follower's term.
        term: Term,
        /// The follower's store.
        store: StoreId,
        /// Copied from the heartbeat; 0 if that was of an earlier term.
        round: u64,
        /// For how long the follower refuses to elect another leader; zero if its leases are off.
        promise: Duration,
        /// The follower's [priority](super::Config::priority).
        priority: u8,
    },
    /// InstallSnapshot (paper, figure 13): a chunk of the leader's snapshot, for a follower that needs entries which the
    /// leader's log no longer has. Answered by [`Message::AppendEntriesReply`].
    InstallSnapshot {
        /// The leader's term.
        term: Term,
        /// As in [`Message::AppendEntries`].
        session: u64,
        /// The chunk.
        #[cfg_attr(feature = "check", permute(skip))]
        chunk: Box<SentChunk>,
    },
    /// Asks the leader for the index at which a follower may answer a batch of reads (thesis, 6.4).
    ReadIndex {
        /// The follower's term.
        term: Term,
        /// The reads.
        batch: BatchId,
    },
    /// The answer to [`Message::ReadIndex`]. A node that cannot confirm the reads does not answer.
    ReadIndexReply {
        /// The leader's term.
        term: Term,
        /// Copied from the request.
        batch: BatchId,
        /// The leader's commit index after the request arrived. The entry there is of `term`.
        index: Index,
    },
    /// Leadership transfer: asks the receiver to campaign at once (thesis, 3.10).
    TimeoutNow {
        /// The leader's term.
        term: Term,
    },
    /// From a node to itself: a cell is durable. Used for cells that are written at most once between two starts.
    /// With [`HARD_STATE`](super::HARD_STATE), it shows that the notices before it have left the node.
    ///
    /// Between two replicas of `on_raft`, it reports the level of the sender instead.
    Persisted {
        /// The cell.
        #[cfg_attr(feature = "check", permute(skip))]
        cell: CellId,
    },
}

/// The result of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Outcome {
    /// The follower's log equals the leader's up to this index, durably. The index is the end of the append, not of the
    /// follower's log.
    Matched(Index),
    /// The follower lacks `prev`, or has another term there.
    Conflict {
        /// The index of the `prev` that did not match.
        at: Index,
        /// The follower's last entry at or before `at` whose term is at most that of `prev`. No later entry can match.
        hint: Position,
    },
    /// The term of the append has passed: the follower is in a later one.
    Stale,
    /// The follower lacks an entry that it had acknowledged: its disk has lost it.
    Lost {
        /// As in [`Self::Conflict`].
        hint: Position,
    },
    /// The follower has a part of the snapshot that the leader sends, durably. The reply to the last chunk is
    /// [`Self::Matched`].
    Chunk {
        /// The last index of the snapshot.
        last: Index,
        /// The first chunk that the follower lacks.
        next: u64,
        /// Whether the chunk that the message named has not arrived, or could not be used. The leader then sends `next`.
        missing: bool,
    },
}

impl<C> Message<C> {
    /// The term of the message; 0 if it has none.
    #[must_use]
    pub const fn term(&self) -> Term {
        match self {
            Self::PreVote { term, .. }
            | Self::PreVoteReply { term, .. }
            | Self::RequestVote { term, .. }
            | Self::RequestVoteReply { term, .. }
            | Self::AppendEntries { term, .. }
            | Self::AppendEntriesReply { term, .. }
            | Self::Commit { term, .. }
            | Self::Heartbeat { term, .. }
            | Self::HeartbeatReply { term, .. }
            | Self::ReadIndex { term, .. }
            | Self::ReadIndexReply { term, .. }
            | Self::TimeoutNow { term }
            | Self::InstallSnapshot { term, .. } => *term,
            Self::Register { .. } | Self::RegisterReply { .. } | Self::Persisted { .. } => Term(0),
        }
    }

    /// For the messages that a leader sends to a follower, the upper half of the store id that the leader
    /// expects the receiver to have (see `identity.rs`). `None` for other messages.
    pub(super) const fn addressee(&self) -> Option<u64> {
        match self {
            Self::AppendEntries { session, .. }
            | Self::Heartbeat { session, .. }
            | Self::InstallSnapshot { session, .. } => Some(*session & STORE_BITS),
            _ => None,
        }
    }

    /// Whether this is a reply to a candidate or a leader.
    pub(super) const fn is_reply(&self) -> bool {
        self.store().is_some() || matches!(self, Self::PreVoteReply { .. })
    }

    /// The sender's store id, for the replies that can count towards a quorum. `None` for other messages.
    pub(super) const fn store(&self) -> Option<StoreId> {
        match self {
            Self::RequestVoteReply { store, .. }
            | Self::AppendEntriesReply { store, .. }
            | Self::HeartbeatReply { store, .. } => Some(*store),
            _ => None,
        }
    }
}
