//! The interface between a Raft node and its application: requests (proposals), notices (replies and committed
//! entries), and the names of the timers.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use smallvec::SmallVec;

use super::{ChangeError, Entries, Index, MemberChange, Membership, SnapshotInfo, StoreId, Term};
use crate::Run;
use crate::id::{NodeId, RequestId};

/// The commands of one proposal. A single command needs no allocation.
pub type Commands<C> = SmallVec<C, 1>;

/// The timers of a Raft node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Timer {
    /// Election timeout: a follower received nothing from a leader in time. A leader uses it for its quorum check, and
    /// an unregistered node to repeat its registration.
    Election,
    /// A leader's next heartbeat is due.
    Heartbeat,
    /// A leader asks for appends that are still unanswered: they may be lost.
    Probe,
    /// A leader's disk has finished no write for [`disk_timeout`](super::Config::disk_timeout), and lags behind a majority of the
    /// other voters.
    Disk,
    /// The oldest reads are still not confirmed.
    Read,
    /// A leadership transfer has not ended in time, or the wait after a failed one is over.
    Transfer,
    /// The oldest confirmed read still waits for its entries to be delivered to the application.
    Delivery,
}

/// A request of the application.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum Request<C> {
    /// Append these commands to the leader's log: all of them, consecutively, or none. If the leader changes, only
    /// [the first of them](Fate::Partial) may commit, so put what must be atomic into one command.
    ///
    /// Ends with one [`Notice::Settled`] or one [`Notice::Refused`], with the same `id`. [`Notice::Accepted`] comes
    /// before `Settled`, and can be ignored.
    Propose {
        /// Correlates the reply.
        id: RequestId,
        /// The commands, in order.
        commands: Commands<C>,
    },
    /// Save a chunk of a snapshot: of the application's state after it has applied the entry at `index`, and nothing later.
    /// Once the last chunk is durable, the snapshot replaces the entries that it contains, except for the latest
    /// [`trailing_entries`](super::Config::trailing_entries).
    ///
    /// Answered with the same `id`: [`Notice::SnapshotSaved`] or [`Notice::Refused`]. Send the next chunk after the answer
    /// to the one before, so that one chunk is in memory at a time.
    SaveSnapshot {
        /// Correlates the reply.
        id: RequestId,
        /// The last applied index: the same for all chunks.
        index: Index,
        /// The number of the chunk. 0 begins a snapshot, and gives up one that is not complete.
        chunk: u64,
        /// The bytes; at most [`max_chunk_bytes`](super::Config::max_chunk_bytes).
        #[cfg_attr(feature = "check", permute(skip))]
        data: Run<u8>,
        /// Whether this is the last chunk.
        is_last: bool,
    },
    /// Read a chunk of the current snapshot, after [`Notice::Restore`]. Read the next one after the answer.
    ///
    /// Answered with the same `id`: [`Notice::SnapshotChunk`] or [`Notice::Refused`].
    ReadSnapshot {
        /// Correlates the reply.
        id: RequestId,
        /// The last index of the snapshot.
        index: Index,
        /// The number of the chunk. The first is 0.
        chunk: u64,
    },
    /// Change the members of the cluster: all of these changes, in order, or none. A change of voters takes several entries,
    /// which the leader appends by itself: it has ended once committed members are no longer
    /// [joint](super::Membership::is_joint).
    ///
    /// Answered once, with the same `id`: [`Notice::Accepted`], with the index of the first entry, or [`Notice::Refused`].
    /// After `Accepted`, [`Notice::Settled`] reports the fate of that first entry. If the entry is committed, the
    /// rest of the change may still be in progress.
    ChangeMembers {
        /// Correlates the reply.
        id: RequestId,
        /// The changes.
        changes: Vec<MemberChange>,
    },
    /// The application has durably replaced its state by the snapshot. Delivery of committed entries continues after it.
    ///
    /// There is no answer. The request has no effect if another snapshot is to be restored.
    Restored {
        /// The last index of the snapshot.
        index: Index,
    },
    /// Prepare a linearizable read, on any member. Nothing is appended to the log. Concurrent reads share one round of
    /// heartbeats, and need none while the leader has a [lease](super::Config::lease). After each start of a node, the first read
    /// that it forwards to a leader waits for one write to its disk.
    ///
    /// Answered once, with the same `id`: [`Notice::ReadReady`], or [`Notice::Refused`] with [`Refusal::NotLeader`] (no leader
    /// is known, or it has changed), [`Refusal::Full`] or [`Refusal::TimedOut`]. A refused read may be repeated on any member.
    ///
    /// `ReadReady` waits for the entries that the read must see, and so for the fsync that their
    /// [`Notice::Committed`] waits for. The read times out if this node makes no progress on that for
    /// [`disk_timeout`](super::Config::disk_timeout), or for the longest election timeout if that is longer.
    Read {
        /// Correlates the reply.
        id: RequestId,
    },
    /// Make another voter the leader. Meanwhile, for at most the longest election timeout, the leader refuses proposals and
    /// changes of the members. [Priorities](super::Config::priority) still apply afterwards.
    ///
    /// Answered once, with the same `id`: [`Notice::Transferred`] or [`Notice::Refused`].
    TransferLeadership {
        /// Correlates the reply.
        id: RequestId,
        /// The next leader.
        to: NodeId,
    },
}

/// A notice to the application.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum Notice<C> {
    /// The proposal `id` is in the log, but not committed yet. [`Notice::Settled`] will report what becomes of
    /// it.
    Accepted {
        /// The request.
        id: RequestId,
        /// The index of its first command.
        index: Index,
        /// The term of all of its commands.
        term: Term,
    },
    /// The request `id` was refused; the state is unchanged.
    Refused {
        /// The request.
        id: RequestId,
        /// The reason, and the remedy.
        reason: Refusal,
    },
    /// These entries are committed. Entries are delivered in order, without gaps, and once each until the node restarts;
    /// then delivery continues after the applied index that was passed to recovery.
    ///
    /// The application may persist the index of any of these entries as applied. It need not apply all of them at once.
    Committed {
        /// The index of the first entry. The others follow.
        first: Index,
        /// The entries; at least one.
        entries: Entries<C>,
    },
    /// The chunk of [`Request::SaveSnapshot`] is durable. After the last chunk, so is the whole snapshot.
    SnapshotSaved {
        /// The request.
        id: RequestId,
    },
    /// The log no longer has the next entry to apply. The application must read this snapshot
    /// ([`Request::ReadSnapshot`]), replace its state by it, and then send [`Request::Restored`]. Until then no entries are
    /// delivered. A later notice of this kind replaces an earlier one.
    Restore {
        /// The snapshot.
        snapshot: SnapshotInfo,
    },
    /// A chunk of the current snapshot: the answer to [`Request::ReadSnapshot`].
    SnapshotChunk {
        /// The request.
        id: RequestId,
        /// The bytes.
        #[cfg_attr(feature = "check", permute(skip))]
        data: Run<u8>,
    },
    /// These members count from now on. They may not be committed yet, so earlier ones can count again. Use their addresses
    /// to reach them.
    MembersChanged {
        /// The members.
        members: Arc<Membership>,
    },
    /// This node has no members yet: it was created to join a cluster. Add it there, with this store
    /// ([`MemberChange::Add`]).
    Joining {
        /// This node's store.
        store: StoreId,
    },
    /// The term or its leader has changed, as far as this node knows.
    LeaderChanged {
        /// The current term.
        term: Term,
        /// Its leader, if known.
        leader: Option<NodeId>,
    },
    /// Another voter has rejected this node's store or voters, so this node will not take part. An operator must act:
    /// see [`Rejection`].
    NotRegistered {
        /// The other voter.
        peer: NodeId,
        /// Why.
        reason: Rejection,
    },
    /// A follower has lost entries that it had acknowledged to this leader. The leader repairs the follower's log. Most
    /// likely the follower was started from an older copy of its disk.
    LostEntries {
        /// The follower.
        peer: NodeId,
        /// The last index that it had acknowledged.
        acknowledged: Index,
        /// The last index up to which its log may still be intact.
        intact: Index,
    },
    /// A peer sent a message that no correct peer sends. The message was dropped: the log and the commit index are
    /// unchanged.
    Rejected {
        /// The peer; this node itself, if its own driver passed an invalid input.
        from: NodeId,
        /// The reason.
        reason: Rejection,
    },
    /// The answer to [`Request::Read`]: the application has received all entries up to `index`, in
    /// [`Notice::Committed`] or in a snapshot. If it applies entries as they arrive, it may answer from its state now.
    ReadReady {
        /// The request.
        id: RequestId,
        /// A committed index. No later one was committed when the request arrived.
        index: Index,
    },
    /// The target of [`Request::TransferLeadership`] was elected.
    Transferred {
        /// The request.
        id: RequestId,
    },
    /// A follower answers short messages, but the same entries or chunks have not reached it for
    /// [`disk_timeout`](super::Config::disk_timeout), despite many repetitions. The MTU of the path may be too small: lower the size of
    /// packets (`max_packet_bytes`), or repair the path. Reported once, until the follower has stored something again.
    LongMessagesLost {
        /// The follower.
        peer: NodeId,
    },
    /// The fate of the request `id`, which was [accepted](Notice::Accepted). Each accepted request is settled
    /// once, in the order of acceptance. If commands are committed, this notice comes after the
    /// [`Notice::Committed`] that has them, or after the application has restored a snapshot that contains them.
    ///
    /// Like `Committed`, the notice waits for the node's earlier writes, so it is delayed while the disk hangs.
    /// A node forgets its requests when it restarts. Treat those that were not settled as [`Fate::Unknown`].
    Settled {
        /// The request.
        id: RequestId,
        /// What has become of it.
        outcome: Fate,
    },
}

/// What has become of an accepted proposal. See [`Notice::Settled`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_enums, reason = "an application must handle every fate")]
pub enum Fate {
    /// All commands are committed.
    Committed {
        /// The index of the first command. The others follow it.
        index: Index,
    },
    /// The first commands are committed, and the others never will be, because the next leader had received only
    /// a part of the proposal. This cannot happen to a proposal of one command.
    Partial {
        /// The index of the first command.
        index: Index,
        /// How many commands are committed: at least one, and not all.
        commands: u64,
    },
    /// No command is committed, and none ever will be. It is safe to propose them again.
    Lost,
    /// This node cannot tell. The commands may be committed, now or later, so proposing them again may apply them
    /// twice.
    ///
    /// Either the node has received a snapshot in place of the entries, or it has not learnt their fate in time,
    /// for example because it is cut off. It waits for four times [`disk_timeout`](super::Config::disk_timeout),
    /// which is 12 s by default, or for four of the longest election timeouts if that is longer.
    Unknown,
}

/// Why a request was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum Refusal {
    /// This node is not the leader. Ask `leader`; if it is `None`, try again later.
    NotLeader {
        /// The leader, as far as this node knows.
        leader: Option<NodeId>,
    },
    /// A command is larger than [`max_command_bytes`](super::Config::max_command_bytes), or the proposal has more
    /// commands than [`max_uncommitted_entries`](super::Config::max_uncommitted_entries).
    TooLarge {
        /// The largest command, or chunk of a snapshot, that is accepted, in bytes.
        limit: usize,
    },
    /// Backpressure: too many entries or bytes are uncommitted, too many proposals are not settled, or too many reads
    /// are pending. Try again later.
    Full,
    /// The proposal contains no command.
    Empty,
    /// The application has not applied the entry at this index yet, or the current snapshot already contains it.
    SnapshotIndex,
    /// The snapshots are in use: one is being sent or received, a follower catches up after one, or another chunk is being read.
    /// Try again later.
    SnapshotInUse,
    /// The chunk does not follow the one before it, or the current snapshot has no such chunk. Begin again at chunk 0, in
    /// the second case with the latest snapshot.
    UnexpectedChunk,
    /// The members cannot be changed like this.
    MemberChange(ChangeError),
    /// The leader is transferring its leadership. Try again later.
    Transferring,
    /// The target of a transfer is not a voter.
    NotAVoter,
    /// A read was not confirmed in time, or its entries were not delivered in time. Or the target of a transfer was
    /// not elected in time, although it may still be.
    TimedOut,
    /// A command would not read back as it was written. Change its type or its encoding.
    Unreadable,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotLeader { leader: Some(leader) } => write!(f, "not the leader: ask {leader}"),
            Self::NotLeader { leader: None } => {
                f.write_str("not the leader, and no leader is known: try again later")
            }
            Self::TooLarge { limit } => write!(f, "too large: the limit is {limit} bytes"),
            Self::Full => {
                f.write_str("max_uncommitted_entries, max_uncommitted_bytes or max_pending_reads is reached: try again later")
            }
            Self::Empty => f.write_str("the proposal holds no command"),
            Self::SnapshotIndex => {
                f.write_str("the index of the snapshot is not applied yet, or not after the current snapshot")
            }
            Self::SnapshotInUse => f.write_str("a snapshot is being sent, received or read, or a follower catches up after it: try again later"),
            Self::MemberChange(reason) => reason.fmt(f),
            Self::Transferring => f.write_str("the leadership is being transferred: try again later"),
            Self::NotAVoter => f.write_str("the target is not a voter: promote it first"),
            Self::TimedOut => f.write_str("other nodes did not reply in time: try again"),
            Self::Unreadable => f.write_str("a command does not read back as written: change its type or its encoding"),
            Self::UnexpectedChunk => {
                f.write_str("no such chunk follows or exists: begin again at chunk 0 of the latest snapshot")
            }
        }
    }
}

impl core::error::Error for Refusal {}

/// Why a message, or input from the driver, was rejected. Correct nodes with intact disks and matching configurations
/// cause none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Rejection {
    /// The sender is not a member of the cluster.
    NotAMember,
    /// The sender claims to lead the term that this node leads.
    TwoLeaders,
    /// The terms of the entries decrease, or exceed the term of the message, or the indices overflow.
    MalformedEntries,
    /// The message contradicts an entry that is committed here.
    ContradictsCommitted,
    /// The sender acknowledges entries that were never sent.
    ///
    /// A leader can also report it after it has repaired a damaged snapshot, if a reply about the old snapshot
    /// arrives late. That is harmless, because the transfer has already begun again.
    AcknowledgesTooMuch,
    /// A message that a node sends only to others came from the node itself.
    FromMyself,
    /// The driver read a log that does not exist, or returned no entries where there are some.
    ///
    /// A deposed leader with a slow disk can also report it once, if entries that it was reading for a peer have been replaced
    /// meanwhile. That is harmless: the next heartbeat or commit reads again.
    UnexpectedLoad,
    /// The sender's store is not the one that this voter has recorded: the sender's disk was emptied or replaced. The
    /// other voters continue without it.
    OtherStore,
    /// The sender was set up with other voters than this node.
    OtherVoters,
    /// The chunks of a snapshot do not have its hash. The transfer begins again.
    DamagedSnapshot,
    /// The sender belongs to a cluster that was formed separately, or has recorded another store for this node. Most likely
    /// an address was reused, or a node was started on the wrong directory. Each sender is reported once.
    OtherCluster,
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotAMember => "not a member of the cluster",
            Self::TwoLeaders => "claims to lead the term that this node leads",
            Self::MalformedEntries => "terms or indices of its entries are invalid",
            Self::ContradictsCommitted => "contradicts a committed entry",
            Self::AcknowledgesTooMuch => "acknowledges what was never sent",
            Self::FromMyself => "a message for others came from this node itself",
            Self::UnexpectedLoad => "read back from a log, or a part of it, that does not exist",
            Self::OtherStore => "another store is recorded for this node: its disk was emptied or replaced",
            Self::OtherVoters => "it was set up with other voters",
            Self::DamagedSnapshot => "the chunks of its snapshot are damaged",
            Self::OtherCluster => "it belongs to another cluster, or expects another store here: check addresses and directories",
        })
    }
}

impl core::error::Error for Rejection {}
