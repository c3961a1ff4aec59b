//! What the application receives: errors, the status of a transaction, and events for its operator.

use alloc::boxed::Box;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::hash::{Hash, Hasher};

use super::BranchId;
use crate::commit::{Outcome, Rejection, TxId, coordinator, participant};
use crate::id::NodeId;
use crate::retryable::Retryable;

/// The most bytes of an error's text that are sent to another node.
const REASON_BYTES_MAX: usize = 512;

/// The error of a call to a resource. Its content affects only what callers and operators are told, so
/// `PartialEq` and `Hash` treat all values as equal.
#[derive(Clone, Debug)]
pub struct CallFailure(pub Arc<dyn core::error::Error + Send + Sync>);

impl CallFailure {
    /// The error's text, truncated to `REASON_BYTES_MAX`, for sending to another node.
    pub fn to_reason(&self) -> String {
        let text = self.0.to_string();
        let fits = |(at, letter): &(usize, char)| at + letter.len_utf8() <= REASON_BYTES_MAX;
        text.char_indices().take_while(fits).map(|(_, letter)| letter).collect()
    }

    pub fn from_reason(reason: String) -> Self {
        Self(Box::<dyn core::error::Error + Send + Sync>::from(reason).into())
    }

    pub(super) fn is_branch_ended(&self) -> bool {
        self.0.to_string().contains(BranchEnded::TEXT)
    }
}

impl PartialEq for CallFailure {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for CallFailure {}

impl Hash for CallFailure {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

/// The error of a prepare whose work has ended the resource's own transaction, so that no abort can undo it.
///
/// The caller gets [`Error::Aborted`], which then may have run, and is not transient. Only the text of an error reaches another node.
/// So any error counts whose text contains this one, within its first 512 bytes.
///
/// If several resources refuse a transaction, the caller gets this error rather than the first one. But a
/// caller that was already answered, for example after a timeout, does not learn of it. Only
/// [`Event::NotPrepared`] reports it then.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "made by a resource")]
pub struct BranchEnded;

impl BranchEnded {
    /// Other nodes, including those on other releases, recognise this error by its text. So the text must
    /// never change.
    const TEXT: &str = "the statements ended their transaction: remove COMMIT or ROLLBACK";

    fn is_cause_of(error: &Error) -> bool {
        matches!(error, Error::Aborted { cause: Some(cause), .. } if cause.to_string().contains(Self::TEXT))
    }
}

impl fmt::Display for BranchEnded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(Self::TEXT)
    }
}

impl core::error::Error for BranchEnded {}

/// A resource has a transaction that the coordinator's store cannot have begun. So the store is an older copy, or
/// replaces a lost one, and would abort branches of transactions that have committed. The node stops with this
/// cause in `NodeError::Halted`.
///
/// This does not make a restore safe. A copy is noticed only by a number that it has not reached, so a copy from
/// the same run of the coordinator may escape it. After a start, transactions wait for the first listing of each
/// local resource, for up to two `resend_interval`s. A resource that is down, and a remote one, may name its
/// transaction too late.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OutdatedStore {
    /// The resource.
    pub resource: String,
    /// The transaction.
    pub tx: TxId,
}

impl fmt::Display for OutdatedStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { resource, tx } = self;
        write!(
            f,
            "{resource:?} has transaction {tx}, which this store never began, so it is an older copy or a replacement: \
             do not start it again; start the original store, or end the prepared branches by hand"
        )
    }
}

impl core::error::Error for OutdatedStore {}

/// Why a request failed. It may have taken effect only after [`Unknown`](Self::Unknown), or in part after [`BranchEnded`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Error {
    /// The transaction has aborted: no resource applies its work.
    #[non_exhaustive]
    Aborted {
        /// The transaction.
        tx: TxId,
        /// The resource that refused to prepare. `None` after a timeout or a write-off.
        resource: Option<String>,
        /// The error of that resource; `None` if it voted no. An error from another node has only its text, up to 512 bytes.
        cause: Option<Arc<dyn core::error::Error + Send + Sync>>,
        /// Without a `resource`, the one whose yes vote was missing: it was too slow or too busy, or its reason did not arrive.
        awaited: Option<String>,
    },
    /// The node or its leader stopped or stalled before the answer, or a message between replicas was lost. A
    /// transaction still commits everywhere or nowhere. To retry it safely, put an idempotency key of your
    /// own into its work.
    #[non_exhaustive]
    Unknown {
        /// The transaction, if its id is known.
        tx: Option<TxId>,
    },
    /// The setup has no resource of this name.
    NoSuchResource(String),
    /// The transaction names this resource twice.
    DuplicateResource(String),
    /// This resource is written off.
    WrittenOff(String),
    /// The coordinator refused the transaction.
    Refused(coordinator::Refusal),
    /// The participant refused an operator's request.
    NotResolved(participant::Refusal),
    /// `max_transactions` or `max_bytes` is reached, a resource is [crowded](Event::Crowded), or a resource or
    /// its link is overloaded.
    Busy,
    /// The node had stopped before the request.
    Stopped,
    /// No leader of the replicated coordinator has accepted the request in time.
    NoLeader,
}

/// An abort is transient, unless a resource is known to have voted no, or to have [ended its branch](BranchEnded).
/// Any other error of a resource may be a deadlock or a lost connection.
impl Retryable for Error {
    fn may_have_run(&self) -> bool {
        match self {
            Self::Unknown { .. } => true,
            Self::Aborted { .. } => BranchEnded::is_cause_of(self),
            Self::NoSuchResource(_)
            | Self::DuplicateResource(_)
            | Self::WrittenOff(_)
            | Self::Refused(_)
            | Self::NotResolved(_)
            | Self::Busy
            | Self::Stopped
            | Self::NoLeader => false,
        }
    }

    fn is_transient(&self) -> bool {
        match self {
            Self::Aborted { .. } if BranchEnded::is_cause_of(self) => false,
            Self::Aborted { resource, cause, .. } => resource.is_none() || cause.is_some(),
            Self::Refused(refusal) => *refusal == coordinator::Refusal::Full,
            Self::Unknown { .. } | Self::Busy | Self::Stopped | Self::NoLeader => true,
            _ => false,
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Aborted { tx, resource: Some(resource), cause: Some(cause), .. } => {
                write!(f, "transaction {tx} aborted, because {resource:?} did not prepare: {cause}")
            }
            Self::Aborted { tx, resource: Some(resource), cause: None, .. } => {
                write!(f, "transaction {tx} aborted, because {resource:?} voted no")
            }
            Self::Aborted { tx, awaited: Some(awaited), .. } => {
                write!(f, "transaction {tx} aborted: {awaited:?} voted no, or not in time")
            }
            Self::Aborted { tx, .. } => {
                write!(f, "transaction {tx} aborted: a resource voted no, or not in time")
            }
            Self::Unknown { tx: Some(tx) } => write!(f, "the outcome of transaction {tx} is unknown"),
            Self::Unknown { tx: None } => {
                f.write_str("the node or its leader stopped: the request may have taken effect")
            }
            Self::NoSuchResource(name) => write!(f, "there is no resource {name:?}: add it to the setup"),
            Self::DuplicateResource(name) => write!(f, "resource {name:?} is listed twice: combine its work"),
            Self::WrittenOff(name) => {
                write!(
                    f,
                    "resource {name:?} is written off: its replacement needs a new name and a new node id"
                )
            }
            Self::Refused(reason) => reason.fmt(f),
            Self::NotResolved(reason) => reason.fmt(f),
            Self::Busy => {
                f.write_str("too many transactions are open: try again, or write off a resource that is lost")
            }
            Self::NoLeader => {
                f.write_str("the coordinator has no leader: start or reconnect a majority of its replicas")
            }
            Self::Stopped => f.write_str("the node has stopped"),
        }
    }
}

impl core::error::Error for Error {
    fn source(&self) -> Option<&(dyn core::error::Error + 'static)> {
        match self {
            Self::Aborted { cause: Some(cause), .. } => Some(cause.as_ref()),
            _ => None,
        }
    }
}

/// The state of a transaction at its coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Status {
    /// The votes are incomplete.
    Undecided,
    /// The outcome is final, and some resources have not confirmed it.
    #[non_exhaustive]
    Decided {
        /// The outcome.
        outcome: Outcome,
        /// The names of these resources.
        awaited: Vec<String>,
    },
    /// The coordinator has forgotten the transaction, or never began it. It may have committed or aborted.
    Unknown,
}

/// Something that an operator should know. See `Setup::on_event`.
#[derive(Clone, Debug)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the variants describe their fields")]
pub enum Event {
    /// A commit or an abort failed, or without `tx` the listing of prepared branches. The call is repeated.
    #[non_exhaustive]
    Failed { resource: String, tx: Option<TxId>, cause: Arc<dyn core::error::Error + Send + Sync> },
    /// A prepare failed, and no caller receives its error.
    #[non_exhaustive]
    NotPrepared { resource: String, tx: TxId, cause: Arc<dyn core::error::Error + Send + Sync> },
    /// The coordinator waits for a resource, which `Transactions::status` names. Repeated.
    #[non_exhaustive]
    Overdue { tx: TxId },
    /// A served resource holds its locks, and the coordinator does not answer. Repeated.
    #[non_exhaustive]
    InDoubt { tx: TxId },
    /// A served resource is in doubt, and the coordinator has written it off. Repeated.
    #[non_exhaustive]
    WrittenOff { tx: TxId },
    /// An operator's decision at `participant` contradicts the outcome. That node and the coordinator report
    /// it again each time that node restarts, until you call `ResourceServer::forget` there.
    #[non_exhaustive]
    HeuristicDamage { tx: TxId, participant: NodeId, heuristic_outcome: Outcome },
    /// A message was dropped that no correct peer sends. The exception is [`Rejection::TooLate`]: more than `max_tombstones` later
    /// transactions have overtaken a prepare, for example after a lost message.
    #[non_exhaustive]
    Rejected { from: NodeId, reason: Rejection },
    /// The scan aborts a prepared branch that belongs to no open transaction. That is harmless if its prepare finished
    /// late. But if a failover or a restore of the resource has undone a commit, this part of `tx` is lost.
    #[non_exhaustive]
    OrphanAborted { resource: String, tx: TxId },
    /// A clean stop has ended with at least `count` unfinished transactions. The next start resumes or aborts them.
    #[non_exhaustive]
    Unfinished { count: usize },
    /// A transaction has failed with [`Error::Busy`], because it waited too long to be admitted at
    /// `resource`. Either that resource had reached its `limit` of prepared branches, or the transactions
    /// over the same set of resources had used up their share of that limit.
    #[non_exhaustive]
    Crowded { resource: String, limit: usize },
    /// The scans have listed a branch of another store for longer than `vote_timeout`. The coordinator that
    /// owns it may be slow, down or lost. This coordinator never commits or aborts that branch, and reports
    /// it once per restart or leadership.
    #[non_exhaustive]
    ForeignBranch { resource: String, branch: BranchId },
    /// A served resource has refused `tx`, because it has worked for another store with this coordinator's id. The
    /// coordinator finishes its open transactions, and [refuses](coordinator::Refusal::StoreReplaced) new ones.
    #[non_exhaustive]
    StoreReplaced { resource: String, tx: TxId },
    /// The node stops, because its store lacks transactions.
    OutdatedStore(OutdatedStore),
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failed { resource, tx: Some(tx), cause } => {
                write!(f, "{tx}: {resource:?} has not carried out the outcome, and tries again: {cause}")
            }
            Self::Failed { resource, tx: None, cause } => {
                write!(f, "{resource:?} has not listed its prepared branches, and tries again: {cause}")
            }
            Self::NotPrepared { resource, tx, cause } => {
                write!(f, "{tx}: {resource:?} did not prepare: {cause}")
            }
            Self::Overdue { tx } => {
                write!(f, "{tx}: waits for a resource; if that is lost for good, write it off")
            }
            Self::InDoubt { tx } => write!(f, "{tx}: in doubt, and no reachable node knows the outcome"),
            Self::WrittenOff { tx } => {
                write!(
                    f,
                    "{tx}: in doubt, and this node is written off: resolve it from the coordinator's report"
                )
            }
            Self::HeuristicDamage { tx, participant, heuristic_outcome } => write!(
                f,
                "{tx}: an operator decided {heuristic_outcome} at {participant}, which contradicts the outcome: \
                 correct the data by hand"
            ),
            Self::Unfinished { count } => write!(
                f,
                "stopped with at least {count} unfinished transactions: they hold their locks until the next start"
            ),
            Self::Crowded { resource, limit } => write!(
                f,
                "{resource:?} had no place for a transaction, with max_prepared at {limit}: raise it, or repair the slow resource"
            ),
            Self::ForeignBranch { resource, branch } => write!(
                f,
                "{branch} of another store holds its locks at {resource:?}: unless that coordinator is only slow, \
                 start it on its own directory, or end the branch by hand if the directory is lost"
            ),
            Self::StoreReplaced { resource, tx } => {
                write!(f, "{tx}: {resource:?} refuses it: {}", coordinator::Refusal::StoreReplaced)
            }
            Self::OutdatedStore(cause) => cause.fmt(f),
            Self::Rejected { from, reason } => write!(f, "rejected a message from {from}: {reason}"),
            Self::OrphanAborted { resource, tx } => write!(
                f,
                "{tx}: the scan aborts a branch at {resource:?} that belongs to no open transaction: \
                 after a failover or a restore, check whether the other branches have committed"
            ),
        }
    }
}
