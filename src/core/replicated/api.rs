//! The interface between a replica and its application: requests, notices, errors and timers.

use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::backup::BackupPermit;
use super::{Halt, Operation};
use crate::Run;
use crate::id::{LogId, NodeId, RequestId, id, no_nodes_inside};
use crate::raft::{self, Index, MemberChange, Position, Term};
use crate::retryable::Retryable;
use crate::time::Time;

id!(
    /// A client session: the index of the entry that opened it, plus the cluster's [id offset](super::ActiveLevel::id_offset).
    SessionId(u64),
    "session-"
);
no_nodes_inside!(SessionId, CommandNumber);

/// Identifies a command in a session. All attempts of a command have the same session and number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_structs, reason = "made by the client")]
pub struct CommandNumber {
    /// The session.
    pub session: SessionId,
    /// The number of the command, counted from 0. Commands may arrive in any order.
    pub number: u64,
    /// The lowest number whose response the client still needs. Commands below it no longer run, and their responses are
    /// forgotten.
    pub acknowledged: u64,
}

/// A request of the application, with commands `C` and queries `Q`. Each request with an `id` is answered once under this
/// id: as its variant says, or by [`Notice::Failed`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum Request<C, Q> {
    /// Applies a command, through any node. Answered by [`Notice::Applied`].
    Write {
        /// Correlates the answer.
        id: RequestId,
        /// The command.
        command: C,
        /// With a number, the client may repeat the command. Such a write never fails as [`Error::NotApplied`], since this
        /// node does not know the other attempts.
        number: Option<CommandNumber>,
    },
    /// A linearizable read, through any node: it sees every write that was applied anywhere before the request. It writes
    /// nothing to the log. Answered by [`Notice::Answered`].
    Read {
        /// Correlates the answer.
        id: RequestId,
        /// The query.
        query: Q,
    },
    /// A stale read of this node's state, which may be of any age. Answered at once by [`Notice::Answered`].
    ///
    /// The state is the result of a prefix of the committed log, and never goes back while the node runs. After a restart it does:
    /// it begins empty, and then has the latest snapshot until a leader is known. [`ReadCaughtUp`](Self::ReadCaughtUp) waits instead.
    ReadLocal {
        /// Correlates the answer.
        id: RequestId,
        /// The query.
        query: Q,
    },
    /// Opens a session, through any node. Answered by [`Notice::SessionOpened`].
    OpenSession {
        /// Correlates the answer.
        id: RequestId,
    },
    /// Ends a session early. There is no answer: if the request is lost, the session expires later.
    CloseSession(SessionId),
    /// As [`raft::Request::ChangeMembers`], at the leader. Answered by [`Notice::Done`] once its first entry is committed.
    ChangeMembers {
        /// Correlates the answer.
        id: RequestId,
        /// The changes.
        changes: Vec<MemberChange>,
    },
    /// As [`raft::Request::TransferLeadership`], at the leader. Answered by [`Notice::Done`].
    TransferLeadership {
        /// Correlates the answer.
        id: RequestId,
        /// The next leader.
        to: NodeId,
    },
    /// Answered at once by [`Notice::Status`].
    Status {
        /// Correlates the answer.
        id: RequestId,
    },
    /// Gives up a session that another client may still use. Unless a write arrives, it expires as usual, and new sessions
    /// replace it once [`max_sessions`](super::SessionLimits::max_sessions) are open. There is no answer, and no effect at
    /// [level](super::Rules::level) 0.
    ReleaseSession(SessionId),
    /// Reports the space on this node's disk, for the [quota](super#the-quota). A `WireNode` and the driver send it for you.
    /// Without them, send it at the start, after large writes, and about once a second. There is no answer.
    DiskSpace {
        /// The size of the store.
        used_bytes: u64,
        /// By how much the store can still grow.
        free_bytes: u64,
    },
    /// As [`Write`](Self::Write), but only this node appends the command, and only in this
    /// [leadership](super::Replica::leadership). It is never forwarded. Otherwise it fails with [`Cause::LeadershipEnded`].
    WriteInTerm {
        /// Correlates the answer.
        id: RequestId,
        /// The command.
        command: C,
        /// The term of the leadership.
        term: Term,
    },
    /// Reads a page of the [archive](super#the-archive) that this node's state has sealed. Answered by [`Notice::Page`].
    ReadPage {
        /// Correlates the answer.
        id: RequestId,
        /// The number of the page. The first is 0.
        page: u64,
    },
    /// As [`ReadLocal`](Self::ReadLocal), but waits until this node has caught up once since its start. It then sees every write
    /// that was applied anywhere before the start, so the answers of one node never go back. Later reads need no other node.
    ///
    /// A replica catches up by itself, as soon as it has a leader with a majority. Until then the read fails with [`Cause::TimedOut`].
    ReadCaughtUp {
        /// Correlates the answer.
        id: RequestId,
        /// The query.
        query: Q,
    },
    /// Prepares a [backup](super::backup): waits, like a [`Read`](Self::Read), until this node has every write that was applied
    /// anywhere before the request. Answered by [`Notice::BackupReady`].
    Backup {
        /// Correlates the answer.
        id: RequestId,
        /// The wall clock. The backup records it as its time.
        #[cfg_attr(feature = "check", permute(skip))]
        unix_time: Duration,
    },
    /// Reports an entry of this node's store that no longer reads back, for its [repair](super#damage). Repeat it about once a
    /// minute while that lasts. If a load has found the damage, send this first, and then answer the load with the entries before
    /// the damaged one. There is no answer. A `WireNode` and the driver do all of this for you.
    Damaged {
        /// The log in the store.
        #[cfg_attr(feature = "check", permute(skip))]
        log: LogId,
        /// The index in that log.
        index: u64,
    },
    /// A [`Write`](Self::Write) [with a deadline](Self::with_deadline).
    #[cfg_attr(feature = "arbitrary", arbitrary(skip))]
    WriteBefore {
        /// Correlates the answer.
        id: RequestId,
        /// The command.
        command: C,
        /// As in `Write`.
        number: Option<CommandNumber>,
        /// A time on this node's clock.
        deadline: Time,
    },
    /// A [`Read`](Self::Read) [with a deadline](Self::with_deadline).
    #[cfg_attr(feature = "arbitrary", arbitrary(skip))]
    ReadBefore {
        /// Correlates the answer.
        id: RequestId,
        /// The query.
        query: Q,
        /// A time on this node's clock.
        deadline: Time,
    },
}

impl<C, Q> Request<C, Q> {
    /// Gives a `Write` or a `Read` a deadline on the node's clock, in place of
    /// [`request_timeout`](super::Config::request_timeout). Other requests are returned unchanged.
    ///
    /// The node never begins the request after its deadline, and fails it within one `retry_interval`. A write that
    /// was already proposed or forwarded cannot be recalled, so it stays pending for at least `request_timeout`.
    #[must_use]
    pub fn with_deadline(self, deadline: Time) -> Self {
        match self {
            Self::Write { id, command, number } => Self::WriteBefore { id, command, number, deadline },
            Self::Read { id, query } => Self::ReadBefore { id, query, deadline },
            request => request,
        }
    }

    pub(super) const fn deadline(&self) -> Option<Time> {
        match self {
            Self::WriteBefore { deadline, .. } | Self::ReadBefore { deadline, .. } => Some(*deadline),
            _ => None,
        }
    }
}

/// A notice to the application, with responses `R` and answers `A`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum Notice<R, A> {
    /// The command of a write has run once.
    Applied {
        /// The request.
        id: RequestId,
        /// The response of the state machine.
        response: R,
    },
    /// The result of a read.
    Answered {
        /// The request.
        id: RequestId,
        /// The answer of the state machine.
        answer: A,
    },
    /// A session is open. No other request receives it.
    SessionOpened {
        /// The request.
        id: RequestId,
        /// The session. It is valid at every node.
        session: SessionId,
    },
    /// A change of the members is committed, or leadership was transferred.
    Done {
        /// The request.
        id: RequestId,
    },
    /// The answer to [`Request::Status`].
    Status {
        /// The request.
        id: RequestId,
        /// The status.
        status: Status,
    },
    /// A request has failed.
    Failed {
        /// The request.
        id: RequestId,
        /// Whether the request may have taken effect, and the cause.
        error: Error,
    },
    /// A notice of Raft for operators and for the transport: another leader, other members, a rejected message.
    Raft(raft::Notice<Operation>),
    /// A part of a snapshot, or at level 0 a retained response, does not read back as written: see [`Data`](super::Data).
    /// Nothing is lost, but the log grows until the type is corrected.
    SnapshotFailed,
    /// This replica cannot follow the log, and has stopped as if it had crashed. It leaves its disk as it is.
    Halted(Halt),
    /// Two replicas have [diverged](super#divergence): `apply` is not deterministic, or a snapshot is incomplete.
    /// [`Status::diverged`] shows which one is distrusted. Correct the state machine, and replace the wrong replicas.
    Diverged {
        /// A member whose state differs from that of this replica, usually the leader.
        peer: NodeId,
        /// The entry at which they were compared.
        index: Index,
    },
    /// At the leader: a member lacks the active [level](super::Rules::level). It cannot follow the log until it is upgraded.
    Outdated {
        /// The member.
        peer: NodeId,
        /// The level that it needs.
        level: u32,
    },
    /// The answer to [`Request::ReadPage`].
    Page {
        /// The request.
        id: RequestId,
        /// The bytes of the page.
        #[cfg_attr(feature = "check", permute(skip))]
        data: Run<u8>,
    },
    /// The answer to [`Request::Backup`].
    #[cfg_attr(feature = "arbitrary", arbitrary(skip))]
    BackupReady {
        /// The request.
        id: RequestId,
        /// Lets the backup begin.
        #[cfg_attr(feature = "check", permute(skip))]
        permit: BackupPermit,
    },
}

impl<R, A> Notice<R, A> {
    /// The request that this notice answers.
    pub const fn request(&self) -> Option<RequestId> {
        match self {
            Self::Applied { id, .. }
            | Self::Answered { id, .. }
            | Self::SessionOpened { id, .. }
            | Self::Done { id }
            | Self::Page { id, .. }
            | Self::BackupReady { id, .. }
            | Self::Status { id, .. }
            | Self::Failed { id, .. } => Some(*id),
            Self::Raft(_)
            | Self::SnapshotFailed
            | Self::Halted(_)
            | Self::Diverged { .. }
            | Self::Outdated { .. } => None,
        }
    }
}

/// One replica's view of the cluster, for operators. It may be out of date.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub struct Status {
    /// The current term.
    pub term: Term,
    /// Its leader, if known.
    pub leader: Option<NodeId>,
    /// The last applied entry.
    pub applied: Position,
    /// The last index of the latest snapshot; 0 without one.
    pub snapshot: Index,
    /// The number of snapshots that were saved since the start.
    pub snapshots_saved: u64,
    /// The number of snapshots that were restored since the start.
    pub snapshots_restored: u64,
    /// The [version](super::StateMachine::set_version) of the state machine.
    pub version: u32,
    /// The number of open sessions.
    pub sessions: usize,
    /// The number of unanswered requests at this node.
    pub pending: usize,
    /// The active [level](super::Rules::level).
    #[serde(default)]
    pub level: u32,
    /// The bytes of the responses that sessions retain.
    #[serde(default)]
    pub response_bytes: u64,
    /// The first entry since the start at which this replica [differed](Notice::Diverged) from a majority of the voters, or from
    /// a leader. The latter ends once a majority agrees with this replica, and that leader has replied or has a successor.
    ///
    /// States are compared after writes, once in each [`clock_interval`](super::Config::clock_interval). So a fault shows only after
    /// that time, and a few intervals after a restart. If all other members have restarted during this one's absence, it may
    /// show only with the next write.
    #[serde(default)]
    pub diverged: Option<Index>,
}

/// How a request has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[allow(clippy::exhaustive_enums, reason = "a client must handle both")]
pub enum Error {
    /// The request has not changed the state machine, and never will. It may be repeated.
    #[error("not applied: {0}")]
    NotApplied(Cause),
    /// The request may have taken effect, or may still do so. Repeat a write only under the same [`CommandNumber`].
    #[error("outcome unknown: {0}")]
    Unknown(Cause),
}

/// Why a request has failed.
///
/// | cause | meaning | remedy |
/// |---|---|---|
/// | `TimedOut` | no result within `request_timeout`; this node reaches no majority, or is [overloaded](super#overload) | check `health()`; try another node, or send less |
/// | `Full` | too many requests or bytes are pending at this node | send fewer at once, and retry later |
/// | `Refused(TooLarge { .. })` | the command exceeds `max_command_bytes` | split the command |
/// | `NotEncodable` | the command does not read back as it was written | change its type or its [encoding](super::StateMachine::ENCODING) |
/// | `NeedsVersion`, `NeedsLevel` | a member runs an older release, is down, or has a low `max_version` or `max_level` | upgrade all members, and start them without these settings; remove dead ones |
/// | `DiskFull` | the named node has no room for its next snapshot | use another node, delete data, or enlarge the disk |
/// | `DamagedPage` | this node's disk cannot read a page of the archive | use another node, and replace this one |
/// | `Diverged` | a majority has another state than this node | use another node, and [repair](super#divergence) this one |
/// | `SessionExpired` | the session was unused for too long, was closed, or is from before a restore | read the state to learn whether the command ran; open a new session |
/// | `SessionFull` | an old command of the session is unfinished | drop its `CommandGuard`, or call `finish` |
/// | `TooManySessions` | `max_sessions` are open | use one session for each client, and not for each request |
/// | `ResponseNotRetained` | the command has run, but its response is gone | read the state |
/// | `Unreachable` | no node in a client's list is reachable and ready | check the addresses, and `health()` of the nodes |
/// | `Rejected` | the nodes do not accept this client | read the reason on its standard error |
/// | `Unreadable` | client and node have different types | upgrade the nodes before the clients |
/// | `AnswerTooLarge` | the answer to a client exceeds 8 MiB | split the query |
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum Cause {
    /// There was no result within [`request_timeout`](super::Config::request_timeout).
    TimedOut,
    /// Backpressure: too many requests or bytes are pending at this node.
    Full,
    /// Raft has refused the request.
    Refused(raft::Refusal),
    /// Another leader's entry was committed in place of the request's only entry.
    Replaced,
    /// The command cannot be encoded and decoded again: see [`Data`](super::Data).
    NotEncodable,
    /// The command needs this [version](super::StateMachine::version_of), which is not active yet.
    NeedsVersion(u32),
    /// The session has expired, was closed, or never existed.
    SessionExpired,
    /// The session retains [`max_responses`](super::SessionLimits::max_responses). This attempt did not run.
    SessionFull,
    /// The client has acknowledged this number before.
    Acknowledged,
    /// [`max_sessions`](super::SessionLimits::max_sessions) are open.
    TooManySessions,
    /// The node has stopped.
    Stopped,
    /// The command has run once. Its response exceeded [`max_response_bytes`](super::Config::max_response_bytes) or
    /// [`max_session_bytes`](super::Config::max_session_bytes), or did not read back from a snapshot.
    ResponseNotRetained,
    /// The state machine has panicked in this query. The node continues.
    QueryPanicked,
    /// The [encoding](super::StateMachine::ENCODING) needs this [level](super::Rules::level), which is not active yet.
    NeedsLevel(u32),
    /// The [quota](super#the-quota): this node has no room for the command.
    DiskFull(NodeId),
    /// This node does not lead in the term of a [`Request::WriteInTerm`].
    LeadershipEnded,
    /// This node's state has not sealed the page with this number.
    NoSuchPage(u64),
    /// This node's disk cannot read the page with this number. Every other member has a copy.
    DamagedPage(u64),
    /// This node's state has [diverged](super#divergence) from that of a majority.
    Diverged,
    /// No node in the list of a [client](super::client) is reachable and ready.
    #[cfg_attr(feature = "arbitrary", arbitrary(skip))]
    Unreachable,
    /// The nodes do not accept a client's key, cluster id or [`APPLICATION`](super::StateMachine::APPLICATION).
    #[cfg_attr(feature = "arbitrary", arbitrary(skip))]
    Rejected,
    /// The node cannot read a client's command or query, or the client cannot read the answer. The value nests too
    /// deeply, does not read back as written, or has a field or a variant that the reader's release lacks.
    #[cfg_attr(feature = "arbitrary", arbitrary(skip))]
    Unreadable,
    /// The answer to a client's query exceeds 8 MiB.
    #[cfg_attr(feature = "arbitrary", arbitrary(skip))]
    AnswerTooLarge,
}

/// The timers of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Timer {
    /// A timer of Raft.
    Raft(raft::Timer),
    /// Pending requests are repeated, or time out.
    Retry,
    /// The leader advances log time, and asks the members for their versions.
    Clock,
    /// Entries or reads have exceeded the budget of a step. The delay is usually zero.
    Work,
    /// At the leader: a [deadline](super::StateMachine::next_deadline) of the state may be due.
    Deadline,
    /// A request for pages is repeated.
    Fetch,
}

impl Error {
    /// Whether the same request may succeed later, or at another node. Stop repeating it otherwise. After
    /// [`Unknown`](Self::Unknown), a repetition is safe only under the same [`CommandNumber`].
    ///
    /// [`Cause::DiskFull`] and [`Cause::DamagedPage`] last until an operator acts, so they are not transient. They may concern a
    /// single node: try each other node once. For a few seconds after one disk has filled, the other nodes may answer `DiskFull` too,
    /// so pause before you try them.
    #[must_use]
    pub const fn is_transient(&self) -> bool {
        use raft::Refusal::{Full, MemberChange, NotLeader, TimedOut, Transferring};
        let (Self::NotApplied(cause) | Self::Unknown(cause)) = self;
        match cause {
            Cause::Refused(refusal) => matches!(
                refusal,
                NotLeader { .. }
                    | Full
                    | Transferring
                    | TimedOut
                    | MemberChange(raft::ChangeError::InProgress)
            ),
            Cause::TimedOut
            | Cause::Full
            | Cause::Replaced
            | Cause::NeedsVersion(_)
            | Cause::NeedsLevel(_)
            | Cause::SessionFull
            | Cause::TooManySessions
            | Cause::Diverged
            | Cause::Unreachable
            | Cause::Stopped => true,
            Cause::NotEncodable
            | Cause::SessionExpired
            | Cause::Acknowledged
            | Cause::ResponseNotRetained
            | Cause::DiskFull(_)
            | Cause::LeadershipEnded
            | Cause::NoSuchPage(_)
            | Cause::DamagedPage(_)
            | Cause::Rejected
            | Cause::Unreadable
            | Cause::AnswerTooLarge
            | Cause::QueryPanicked => false,
        }
    }
}

impl Cause {
    /// One word for programs, for example `timed_out` or `disk_full`.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::TimedOut => "timed_out",
            Self::Full => "full",
            Self::Refused(_) => "refused",
            Self::Replaced => "replaced",
            Self::NotEncodable => "not_encodable",
            Self::NeedsVersion(_) => "needs_version",
            Self::SessionExpired => "session_expired",
            Self::SessionFull => "session_full",
            Self::Acknowledged => "acknowledged",
            Self::TooManySessions => "too_many_sessions",
            Self::Stopped => "stopped",
            Self::ResponseNotRetained => "response_not_retained",
            Self::QueryPanicked => "query_panicked",
            Self::NeedsLevel(_) => "needs_level",
            Self::DiskFull(_) => "disk_full",
            Self::LeadershipEnded => "leadership_ended",
            Self::NoSuchPage(_) => "no_such_page",
            Self::DamagedPage(_) => "damaged_page",
            Self::Diverged => "diverged",
            Self::Unreachable => "unreachable",
            Self::Rejected => "rejected",
            Self::Unreadable => "unreadable",
            Self::AnswerTooLarge => "answer_too_large",
        }
    }
}

impl Retryable for Error {
    fn may_have_run(&self) -> bool {
        matches!(self, Self::Unknown(_))
    }

    fn is_transient(&self) -> bool {
        Self::is_transient(self)
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::TimedOut => "no result within request_timeout: check that this node reaches a majority, and is not overloaded",
            Self::Full => "max_pending_requests, max_pending_bytes or a limit for clients is reached: try again later",
            Self::Refused(refusal) => return refusal.fmt(f),
            Self::Replaced => "the leader changed, and another entry was committed instead: try again",
            Self::NotEncodable => {
                "the command does not read back as written: avoid serde's skip, untagged and flatten, or change ENCODING"
            }
            Self::NeedsVersion(version) => {
                return write!(f, "the command needs version {version}: upgrade all members first");
            }
            Self::SessionExpired => {
                "the session has expired or is unknown, and an earlier attempt may have run: open a new session"
            }
            Self::SessionFull => {
                "the session has reached max_responses: acknowledge some, and send the same number again"
            }
            Self::Acknowledged => "this number was acknowledged, so its response is gone: use a new number",
            Self::TooManySessions => "max_sessions are open: close some, or wait until they expire",
            Self::Stopped => "the node has stopped: use another node",
            Self::ResponseNotRetained => {
                "the command has run, but its response was too large or unreadable: read the state instead"
            }
            Self::DiskFull(node) => {
                return write!(f, "the disk of {node} is nearly full: delete data, or enlarge the disk or max_disk_bytes");
            }
            Self::LeadershipEnded => "this node does not lead in that term: decide anew in the next leadership",
            Self::NoSuchPage(page) => {
                return write!(f, "this node has no page {page}: read only pages that a query at this node has named");
            }
            Self::DamagedPage(page) => {
                return write!(f, "page {page} of the archive is damaged at this node: use another node, and replace this one");
            }
            Self::Diverged => "this node's state differs from that of a majority: use another node, and see this one's health",
            Self::Unreachable => "no node is reachable and ready: check the addresses, and that a majority runs",
            Self::Rejected => "the nodes reject this client: check its key, its cluster id and its state machine",
            Self::Unreadable => {
                "the value nests over 64 levels deep, or does not fit the reader's type: upgrade the nodes before \
                 their clients, and check that ENCODING can read the type"
            }
            Self::AnswerTooLarge => "the answer exceeds 8 MiB: split the query",
            Self::QueryPanicked => "the query has panicked: correct the state machine",
            Self::NeedsLevel(level) => {
                return write!(f, "ENCODING needs level {level}: upgrade and start all members first");
            }
        })
    }
}
