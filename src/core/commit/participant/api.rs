//! Requests, notices and timers of a participant.

use core::fmt;

use crate::commit::{Outcome, Rejection, TxId, Vote};
use crate::id::{NodeId, no_nodes_inside};

/// The timers of a participant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Timer {
    /// Prepare timeout. Aborts every transaction that the application has not answered for a full period.
    Prepare,
    /// Asks for the outcomes of transactions in doubt.
    Inquiry,
}

/// A request of the application. The transaction id correlates the answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum Request {
    /// Answers [`Notice::Prepare`]. A yes promises that the application can commit and can abort, even after a crash.
    /// Before a no or a read-only vote, the application has released everything.
    ///
    /// [`Notice::Refused`] if the vote is no longer wanted. If the transaction has aborted meanwhile, a yes is
    /// then also answered by another [`Notice::Abort`]. Vote only once: the participant cannot tell a late vote
    /// from a duplicate for a transaction that it has [forgotten](super::Phase::Forgotten), and answers both so.
    Vote {
        /// The transaction.
        tx: TxId,
        /// The vote.
        vote: Vote,
    },
    /// Confirms that the application has durably carried out [`Notice::Commit`] or [`Notice::Abort`], or that
    /// [`Notice::HeuristicDamage`] was handled.
    ///
    /// Confirm an abort only once the prepare of its transaction has returned or was cancelled. Work that becomes
    /// durable later would stay prepared if the process crashed before its vote.
    ///
    /// [`Notice::Refused`] if there was nothing to carry out.
    Done {
        /// The transaction.
        tx: TxId,
    },
    /// An operator's heuristic decision for a transaction in doubt. It releases locks, but may contradict the
    /// outcome.
    ///
    /// Answered by [`Notice::Commit`], [`Notice::Abort`] or [`Notice::Refused`].
    Resolve {
        /// The transaction.
        tx: TxId,
        /// The decision.
        outcome: Outcome,
    },
    /// Asks for the outcome of a transaction that the application finds prepared.
    ///
    /// A participant records each prepare, so a restart needs no such request. Release 0.1.4 did not by
    /// default, so send it for each prepared transaction at the first start on a store of that release.
    ///
    /// Answered by [`Notice::Commit`], [`Notice::Abort`] or [`Notice::Undecided`]. If the transaction is not open
    /// here, the answer is [`Notice::Refused`], followed by `Abort` unless it is known to have committed.
    QueryOutcome {
        /// The transaction.
        tx: TxId,
    },
    /// An operator's decision no longer needs to be reported (X/Open XA, `xa_forget`).
    ///
    /// Until this request, damage is remembered even after [`Done`](Self::Done). It is reported after each
    /// restart, and to the coordinator however often it asks.
    ///
    /// A transaction that is [resolved](Self::Resolve) and [`Done`](Self::Done) waits for its outcome,
    /// forever if no node is left that knows it. After this request, the operator's decision counts as the
    /// outcome; a different one that still arrives is [rejected](Notice::Rejected).
    ///
    /// [`Notice::Refused`] if there is no operator's decision, or it is not [`Done`](Self::Done).
    Forget {
        /// The transaction.
        tx: TxId,
    },
    /// Answers [`Notice::Prepare`]: preparing failed, and may have left something behind. The transaction aborts.
    ///
    /// Answered by [`Notice::Abort`]. If no vote is awaited, it is answered like a late yes [vote](Self::Vote).
    Fail {
        /// The transaction.
        tx: TxId,
    },
}

/// A notice to the application.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum Notice<W> {
    /// Prepare to commit or abort. Answered by [`Request::Vote`] or [`Request::Fail`]. Never repeated: if the
    /// node crashes before the vote is durable, [`Notice::Abort`] follows.
    Prepare {
        /// The transaction.
        tx: TxId,
        /// This participant's work.
        work: W,
    },
    /// Commit the work. Delivered at least once: repeated after a restart, unless it was [`Done`](Request::Done), or
    /// its position is at or below the one passed to recovery.
    Commit {
        /// The transaction.
        tx: TxId,
        /// Ascends from one instruction to the next, also across restarts.
        position: u64,
        /// This participant's work.
        work: W,
        /// Whether this is an operator's decision, and the outcome is unknown or contradicts it.
        heuristic: bool,
    },
    /// Abort: undo the work and release everything, whether it is prepared, prepared in part, or was never
    /// begun. Repeated like [`Notice::Commit`], and with a new position after a late yes [vote](Request::Vote).
    /// That second abort is sent only once if [`max_transactions`](crate::commit::Config::max_transactions) is reached.
    Abort {
        /// The transaction.
        tx: TxId,
        /// Ascends from one instruction to the next, also across restarts.
        position: u64,
        /// Whether this is an operator's decision, and the outcome is unknown or contradicts it.
        heuristic: bool,
    },
    /// The outcome is not known yet: stay prepared.
    Undecided {
        /// The transaction.
        tx: TxId,
    },
    /// The coordinator has not answered, and the participant asks its peers. Repeated each time it does.
    InDoubt {
        /// The transaction.
        tx: TxId,
    },
    /// Heuristic damage: the outcome contradicts an operator's decision. Confirm it with
    /// [`Done`](Request::Done). Delivered at least once: repeated after each restart, until an operator sends
    /// [`Request::Forget`].
    HeuristicDamage {
        /// The transaction.
        tx: TxId,
        /// The operator's decision, carried out here.
        heuristic_outcome: Outcome,
        /// The outcome, carried out everywhere else.
        outcome: Outcome,
    },
    /// A request was refused. This needs no answer: if work must be undone, [`Notice::Abort`] follows.
    Refused {
        /// The transaction of the request.
        tx: TxId,
        /// Why, and what to do about it.
        reason: Refusal,
    },
    /// An invalid input, or a prepare that arrived [too late](Rejection::TooLate), was dropped. The state is unchanged.
    Rejected {
        /// The peer; this node itself, if its own driver passed an invalid input.
        from: NodeId,
        /// What was wrong.
        reason: Rejection,
    },
    /// The coordinator has written this participant off, and will never send the outcome. The transaction stays in
    /// doubt until a peer knows the outcome, or an operator [resolves](Request::Resolve) it from the coordinator's
    /// [report](crate::commit::coordinator::WriteOff). Repeated with each inquiry.
    WrittenOff {
        /// The transaction.
        tx: TxId,
    },
}

/// Why a participant refused a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Refusal {
    /// The transaction has aborted, or no prepare was sent for it.
    NoVoteWanted,
    /// The application has already voted.
    AlreadyVoted,
    /// There is nothing to carry out, or not yet.
    NotDecided,
    /// The transaction is not in doubt, or an operator has already decided.
    NotInDoubt,
    /// The transaction has finished here, or the participant has no record of it.
    AlreadyFinished,
    /// The limit of remembered heuristic decisions is reached: first [forget](Request::Forget) damage that was
    /// handled.
    TooManyResolved,
    /// There is no operator's decision to forget, or it is not carried out yet.
    NothingToForget,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoVoteWanted => "no vote is wanted: the transaction has aborted, or is unknown",
            Self::AlreadyVoted => "the vote was given before",
            Self::NotDecided => "there is nothing to carry out, or not yet",
            Self::NotInDoubt => "not in doubt, or resolved already",
            Self::AlreadyFinished => "the transaction has finished, or is unknown",
            Self::TooManyResolved => {
                "max_tombstones heuristic decisions are remembered: forget damage that was handled"
            }
            Self::NothingToForget => "there is no heuristic decision to forget, or it is not carried out yet",
        })
    }
}

impl core::error::Error for Refusal {}

no_nodes_inside!(Timer, Refusal);
