//! Requests, notices and timers of a coordinator.

use alloc::vec::Vec;
use core::fmt;

use super::{Phase, WriteOff};
use crate::commit::{Mode, Outcome, Rejection, TxId};
use crate::id::{NodeId, RequestId, no_nodes_inside};

/// The timers of a coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Timer {
    /// Vote timeout. Aborts every transaction that waited for votes for a full period.
    Votes,
    /// Sends the messages again that were not answered for a full period.
    Resend,
}

/// A request of the application.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum Request<W> {
    /// Begins a transaction: all participants commit their work, or none does. Answered by [`Notice::Begun`] or
    /// [`Notice::Refused`].
    Begin {
        /// Correlates the reply.
        id: RequestId,
        /// The presumption. Ignored for a single participant, unless it is [`Mode::PresumedNothing`].
        mode: Mode,
        /// The participants, and the work of each.
        branches: Vec<(NodeId, W)>,
    },
    /// Aborts a transaction that is not decided yet. Answered by [`Notice::Accepted`] or [`Notice::Refused`].
    Cancel {
        /// Correlates the reply.
        id: RequestId,
        /// The transaction.
        tx: TxId,
    },
    /// An operator states that a participant is lost for good. Its undecided transactions abort, its decided ones stop
    /// waiting for it, and new ones with it are refused. This is permanent: a replacement needs a new node id.
    ///
    /// Answered by [`Notice::WrittenOff`] or [`Notice::Refused`]. Repeating the request repeats the report.
    ///
    /// A release without this request cannot read the store afterwards. So upgrade all replicas of a replicated
    /// coordinator first.
    WriteOff {
        /// Correlates the reply.
        id: RequestId,
        /// The participant.
        participant: NodeId,
    },
    /// Asks for the state of a transaction. Answered by [`Notice::Status`].
    Query {
        /// Correlates the reply.
        id: RequestId,
        /// The transaction.
        tx: TxId,
    },
    /// As [`Begin`](Self::Begin), but asks each participant to prepare only once the previous one has voted. Transactions
    /// that all follow one order cannot deadlock across participants.
    ///
    /// Each participant has a whole [`vote_timeout`](crate::commit::Config::vote_timeout) of its own. After an abort, the
    /// remaining ones are never asked. The records are those of `Begin`, so other nodes need no upgrade.
    BeginInOrder {
        /// Correlates the reply.
        id: RequestId,
        /// The presumption. Ignored for a single participant, unless it is [`Mode::PresumedNothing`].
        mode: Mode,
        /// The participants in the order of their prepares, and the work of each.
        branches: Vec<(NodeId, W)>,
    },
}

/// A notice to the application. Shared with TCC, where the participants are services.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum Notice {
    /// The request `id` began a transaction. Unless the node crashes, [`Notice::Decided`] follows, or
    /// [`Notice::OutcomeUnknown`].
    Begun {
        /// The request.
        id: RequestId,
        /// The id of the transaction.
        tx: TxId,
    },
    /// The request `id` was refused; the state is unchanged.
    Refused {
        /// The request.
        id: RequestId,
        /// Why, and what to do about it.
        reason: Refusal,
    },
    /// The request `id` aborted the transaction, and [`Notice::Decided`] follows. Or it
    /// [abandoned a service](crate::commit::tcc::coordinator::Request::AbandonService), and [`Notice::Forgotten`]
    /// follows if no other one is awaited.
    Accepted {
        /// The request.
        id: RequestId,
    },
    /// The transaction is decided, irrevocably. Reported once, and after a restart once more for each transaction
    /// that is not forgotten. So a crash can lose this notice for good, if the transaction is forgotten by then.
    Decided {
        /// The transaction.
        tx: TxId,
        /// Its outcome.
        outcome: Outcome,
    },
    /// The only participant no longer remembers what it decided, because it was asked again too late. Or it is written
    /// off, or has [refused this store](Self::StoreReplaced).
    OutcomeUnknown {
        /// The transaction.
        tx: TxId,
    },
    /// The coordinator has forgotten the transaction: no participant needs it any more.
    Forgotten {
        /// The transaction.
        tx: TxId,
    },
    /// Some participants have not acknowledged the outcome for a full period, or the only participant has not
    /// answered. Repeated with each resend.
    Overdue {
        /// The transaction.
        tx: TxId,
        /// How many participants have not answered.
        awaited: usize,
    },
    /// TCC: a service has failed to confirm or cancel too often, and its operator must resolve it. Repeated each time
    /// the service reports it.
    Stuck {
        /// The transaction.
        tx: TxId,
        /// The service.
        participant: NodeId,
    },
    /// Heuristic damage: a participant did not carry out the outcome, because of an operator's decision or an expired
    /// reservation. Repeated each time the participant reports it, which it also does after each of its
    /// restarts until an operator there [forgets](crate::commit::participant::Request::Forget) the damage. The
    /// transaction may be forgotten here by then.
    HeuristicDamage {
        /// The transaction.
        tx: TxId,
        /// The participant.
        participant: NodeId,
        /// What the participant did instead.
        heuristic_outcome: Outcome,
    },
    /// An input that no correct peer sends was dropped; the state is unchanged.
    Rejected {
        /// The peer; this node itself, if its own driver passed an invalid input.
        from: NodeId,
        /// What was wrong.
        reason: Rejection,
    },
    /// The request `id` wrote off a participant, or it was written off before.
    WrittenOff {
        /// The request.
        id: RequestId,
        /// The participant, and the affected transactions.
        report: WriteOff,
    },
    /// The answer to [`Request::Query`].
    Status {
        /// The request.
        id: RequestId,
        /// `None` if the transaction is unknown. It may then have committed or aborted: the presumption holds only for
        /// participants in doubt.
        phase: Option<Phase>,
        /// The participants whose acknowledgement is awaited.
        awaited: Vec<NodeId>,
    },
    /// A participant has refused a prepare, because it has worked for another store with this node id. The
    /// transaction ends, and each new one is [refused](Refusal::StoreReplaced) until the next restart. Start the
    /// original store, or create a coordinator with a new id.
    StoreReplaced {
        /// The transaction.
        tx: TxId,
        /// The participant.
        participant: NodeId,
    },
}

/// Why a coordinator refused a request. Shared with TCC and with the leaders of Paxos Commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum Refusal {
    /// The request names no participant.
    NoParticipants,
    /// There are more participants than [`Config::max_participants`](crate::commit::Config::max_participants).
    TooManyParticipants {
        /// The limit.
        limit: usize,
    },
    /// The node cannot participate: it is not a member, or it is this coordinator. In Paxos Commit, leaders and
    /// acceptors cannot participate either.
    NotAParticipant(NodeId),
    /// The node is listed twice.
    DuplicateParticipant(NodeId),
    /// The work of one participant exceeds [`Config::max_work_bytes`](crate::commit::Config::max_work_bytes), or fits no message.
    TooLarge {
        /// The limit, in bytes.
        limit: usize,
    },
    /// [`Config::max_transactions`](crate::commit::Config::max_transactions) or
    /// [`Config::max_bytes`](crate::commit::Config::max_bytes) is reached, or a participant is overloaded: try again
    /// later.
    ///
    /// A participant counts as overloaded once even its fastest votes take two thirds of `vote_timeout`. If the
    /// votes paused first, as when a link becomes longer, they may take one and a half times that timeout. An
    /// overloaded participant gets about as many concurrent prepares as it has answered in the last four fifths
    /// of the timeout. A leader of Paxos Commit applies this to each set of resource managers.
    Full,
    /// All transaction numbers have been used.
    Exhausted,
    /// The transaction is unknown, or no longer waits for votes.
    NotPending,
    /// The transaction is not decided, or the participant's acknowledgement is not awaited.
    NotAwaited,
    /// The work for a participant does not [read back as written](crate::machine::Context::can_encode).
    Unreadable,
    /// The participant is [written off](Request::WriteOff).
    WrittenOff(NodeId),
    /// On Raft: the reports of all [write-offs](Request::WriteOff), which share one record, would exceed a command.
    ReportTooLarge {
        /// The size of that record.
        bytes: usize,
        /// Raft's `max_command_bytes`.
        limit: usize,
    },
    /// A participant [has refused](Notice::StoreReplaced) this coordinator's store.
    StoreReplaced,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoParticipants => f.write_str("the transaction has no participant"),
            Self::TooManyParticipants { limit } => write!(f, "too many participants: the limit is {limit}"),
            Self::NotAParticipant(node) => {
                write!(f, "{node} cannot take part: not a member, or in another role")
            }
            Self::DuplicateParticipant(node) => write!(f, "{node} is listed twice among the participants"),
            Self::TooLarge { limit } => write!(f, "the work is too large: the limit is {limit} bytes"),
            Self::Full => f.write_str(
                "max_transactions or max_bytes is reached, or a participant is overloaded: try again later",
            ),
            Self::Exhausted => f.write_str("no number is left for another transaction"),
            Self::NotPending => f.write_str("no such transaction is pending here"),
            Self::NotAwaited => f.write_str("no such participant of a decided transaction is awaited"),
            Self::WrittenOff(node) => write!(f, "{node} is written off: its replacement needs a new id"),
            Self::ReportTooLarge { bytes, limit } => write!(
                f,
                "the write-off needs {bytes} bytes, but max_command_bytes is {limit}: allow longer messages and commands"
            ),
            Self::StoreReplaced => f.write_str(
                "a participant knows this node id with another store: start the original store, or use a new id",
            ),
            Self::Unreadable => f.write_str(
                "the work does not read back as written: check its serde attributes, or use SelfDescribing",
            ),
        }
    }
}

impl core::error::Error for Refusal {}

no_nodes_inside!(Timer);
