//! The requests, notices and timers of a service.

use super::Refusal;
use crate::commit::participant as inner;
use crate::commit::{Outcome, Rejection, TxId};
use crate::id::{NodeId, no_nodes_inside};

/// The timers of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Timer {
    /// Cancels the tries that the application has not answered for a full period.
    Try,
    /// Repeats confirmations and cancellations that have failed.
    Retry,
    /// Cancels reservations that were held for a full period. Set only if a reservation timeout is configured.
    Expiry,
}

/// What the application requests. Requests and their answers are correlated by the transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum Request {
    /// Answers [`Notice::Try`]: the reservation is made. From now on it must be possible to confirm and to cancel it,
    /// whatever happens. If it is no longer wanted, [`Notice::Refused`] and another [`Notice::Cancel`] follow.
    ///
    /// Send it only once: the service takes a duplicate for a late answer if it has forgotten the transaction.
    Reserved {
        /// The transaction.
        tx: TxId,
    },
    /// Answers [`Notice::Try`]: nothing is reserved, or will be.
    NotReserved {
        /// The transaction.
        tx: TxId,
    },
    /// The instruction of [`Notice::Confirm`] or [`Notice::Cancel`] is carried out for good, automatically or by hand.
    /// After [`Notice::HeuristicDamage`] it also states that the damage is resolved. [`Notice::Refused`] if there was nothing to
    /// carry out.
    Done {
        /// The transaction.
        tx: TxId,
    },
    /// Carrying out [`Notice::Confirm`] or [`Notice::Cancel`] failed. The notice is repeated later, and after too many
    /// failures [`Notice::Stuck`] follows. [`Notice::Refused`] if no instruction is unanswered.
    Failed {
        /// The transaction.
        tx: TxId,
    },
    /// An operator has removed the cause of a failure: repeat the instruction of a stuck transaction. [`Notice::Refused`]
    /// if it is not stuck.
    Retry {
        /// The transaction.
        tx: TxId,
    },
    /// An operator states that a stuck instruction will never be carried out. The coordinator is notified of the
    /// damage. [`Notice::Refused`] if the transaction is not stuck, or not decided.
    Abandon {
        /// The transaction.
        tx: TxId,
    },
    /// An operator releases a reservation that is neither confirmed nor cancelled, as if it had expired. Answered by
    /// [`Notice::Cancel`] or [`Notice::Refused`].
    Release {
        /// The transaction.
        tx: TxId,
    },
    /// The application has found a reservation, and asks whether it is still wanted. A restart needs no such
    /// request, because each try is recorded.
    ///
    /// Answered by [`Notice::Confirm`], [`Notice::Cancel`] or [`Notice::Undecided`]. If the transaction is not open
    /// here, the answer is [`Notice::Refused`], followed by `Cancel` unless it is known to be confirmed.
    QueryOutcome {
        /// The transaction.
        tx: TxId,
    },
    /// An operator removes the record of a heuristic outcome that is no longer needed:
    ///
    /// - damage that is resolved, which is retained after [`Done`](Self::Done) and [`Abandon`](Self::Abandon);
    /// - a reservation that expired or was [released](Self::Release), and is [`Done`](Self::Done), if the coordinator
    ///   [abandoned this service](crate::commit::tcc::coordinator::Request::AbandonService) and will never send the
    ///   decision.
    ///
    /// [`Notice::Refused`] if there is no such record.
    Forget {
        /// The transaction.
        tx: TxId,
    },
}

/// What a service notifies its application of.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum Notice<W> {
    /// Make a reservation. Answer with [`Request::Reserved`] or [`Request::NotReserved`]. Never repeated: if the
    /// node crashes before the answer is durable, [`Notice::Cancel`] follows.
    Try {
        /// The transaction.
        tx: TxId,
        /// What to reserve.
        work: W,
    },
    /// Make the reservation final. Answer with [`Request::Done`] or [`Request::Failed`]. Repeated after a failure. Also
    /// repeated after a restart, unless it was done or its position is at or below the one passed to recovery.
    Confirm {
        /// The transaction.
        tx: TxId,
        /// Increases from one instructed transaction to the next, also across restarts.
        position: u64,
        /// What was reserved.
        work: W,
    },
    /// Release the reservation, whether it is made, made in part, still being tried, or was never begun. Answered and
    /// repeated like [`Notice::Confirm`].
    Cancel {
        /// The transaction.
        tx: TxId,
        /// Increases from one instructed transaction to the next, also across restarts.
        position: u64,
        /// True if the reservation expired or an operator released it, and this node knows of no decision to cancel.
        heuristic: bool,
    },
    /// The transaction is not decided yet: keep the reservation.
    Undecided {
        /// The transaction.
        tx: TxId,
    },
    /// Carrying out the decision has failed too often, and an operator must resolve it: with [`Request::Retry`], with
    /// [`Request::Abandon`], or with [`Request::Done`] after doing it by hand. A restart also retries.
    Stuck {
        /// The transaction.
        tx: TxId,
        /// The number of failures.
        attempts: u16,
    },
    /// Heuristic damage: the transaction was confirmed after its reservation here had expired or was released.
    /// Answer with [`Done`](Request::Done) once it is resolved. Delivered at least once: repeated after each
    /// restart, until an operator sends [`Request::Forget`]. A restart also reports an instruction that was
    /// [abandoned](Request::Abandon) in this way.
    HeuristicDamage {
        /// The transaction.
        tx: TxId,
        /// What was done here.
        heuristic_outcome: Outcome,
        /// What was decided.
        outcome: Outcome,
    },
    /// A request was refused. This needs no answer: if a reservation must be released, [`Notice::Cancel`] follows.
    Refused {
        /// The transaction of the request.
        tx: TxId,
        /// Why, and what to do about it.
        reason: Refusal,
    },
    /// An input that no correct peer sends was dropped; the state is unchanged.
    Rejected {
        /// The peer, or this node if its own driver passed the input.
        from: NodeId,
        /// What was wrong.
        reason: Rejection,
    },
}

impl<W> Notice<W> {
    /// Translates a notice of the inner participant. Returns `None` for `InDoubt` and `WrittenOff`, which
    /// result from inquiries, and a service sends none.
    pub(super) fn from_inner(notice: inner::Notice<W>) -> Option<Self> {
        Some(match notice {
            inner::Notice::Prepare { tx, work } => Self::Try { tx, work },
            inner::Notice::Commit { tx, position, work, .. } => Self::Confirm { tx, position, work },
            inner::Notice::Abort { tx, position, heuristic } => Self::Cancel { tx, position, heuristic },
            inner::Notice::Undecided { tx } => Self::Undecided { tx },
            inner::Notice::HeuristicDamage { tx, heuristic_outcome, outcome } => {
                Self::HeuristicDamage { tx, heuristic_outcome, outcome }
            }
            inner::Notice::Refused { tx, reason } => Self::Refused { tx, reason },
            inner::Notice::Rejected { from, reason } => Self::Rejected { from, reason },
            inner::Notice::InDoubt { .. } | inner::Notice::WrittenOff { .. } => return None,
        })
    }
}

no_nodes_inside!(Timer);
