//! The requests, notices and timers of a leader.

use alloc::vec::Vec;

use super::Refusal;
use crate::commit::{Outcome, Rejection, TxId};
use crate::id::{NodeId, RequestId, no_nodes_inside};

/// The timers of a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Timer {
    /// Vote timeout. Begins a ballot for every transaction that waited for votes for a full period.
    Votes,
    /// A leader whose ballot was preempted begins a higher one; one that took over and reached no majority gives up.
    Ballot,
    /// Sends again what was not answered.
    Resend,
}

/// What the application requests.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum Request<W> {
    /// Begin a transaction: commit this work everywhere or nowhere. Answered by [`Notice::Begun`] or
    /// [`Notice::Refused`].
    Begin {
        /// Correlates the reply.
        id: RequestId,
        /// The resource managers, each with its part of the work, in any order.
        branches: Vec<(NodeId, W)>,
    },
    /// Stop waiting for votes, and begin a ballot. It aborts the transaction, unless all resource managers
    /// have already voted to commit, in which case the transaction may still commit. Answered by
    /// [`Notice::Accepted`] or [`Notice::Refused`].
    Cancel {
        /// Correlates the reply.
        id: RequestId,
        /// The transaction.
        tx: TxId,
    },
}

/// What a leader notifies its application of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum Notice {
    /// The request `id` began a transaction. [`Notice::Decided`] or [`Notice::OutcomeUnknown`] follows, unless the node
    /// crashes.
    Begun {
        /// The request.
        id: RequestId,
        /// The transaction's id.
        tx: TxId,
    },
    /// The request `id` was refused; the state is unchanged.
    Refused {
        /// The request.
        id: RequestId,
        /// Why, and what to do about it.
        reason: Refusal,
    },
    /// The request `id` began a ballot. [`Notice::Decided`] follows.
    Accepted {
        /// The request.
        id: RequestId,
    },
    /// The final outcome of a transaction. Every leader that learns it sends this notice, and may repeat it when it is
    /// asked again to finish the transaction.
    Decided {
        /// The transaction.
        tx: TxId,
        /// Its outcome.
        outcome: Outcome,
    },
    /// Another leader finished a transaction that was begun here, and the acceptors have already forgotten
    /// its outcome. Only the resource managers can tell what it was. Or an acceptor has
    /// [refused this store](Self::StoreReplaced).
    OutcomeUnknown {
        /// The transaction.
        tx: TxId,
    },
    /// This node has forgotten the transaction, since no other node needs it to remember.
    Forgotten {
        /// The transaction.
        tx: TxId,
    },
    /// This leader takes over a transaction that was unknown here.
    TookOver {
        /// The transaction.
        tx: TxId,
    },
    /// This leader gives up a transaction that it took over, since no majority answered. It may be asked again.
    GaveUp {
        /// The transaction.
        tx: TxId,
    },
    /// Acknowledgements of an outcome are missing. Repeated with each resend.
    Overdue {
        /// The transaction.
        tx: TxId,
        /// The number of resource managers whose acknowledgement is missing.
        awaited: usize,
    },
    /// Heuristic damage: an operator's decision at a resource manager contradicts the outcome. Repeated with each
    /// report.
    HeuristicDamage {
        /// The transaction.
        tx: TxId,
        /// The resource manager.
        participant: NodeId,
        /// The operator's decision, which contradicts the outcome.
        heuristic_outcome: Outcome,
    },
    /// This leader has too many transactions, so it did not take this one over. It will be asked again.
    Overloaded {
        /// The transaction.
        tx: TxId,
    },
    /// This leader has no number left for another ballot. Another leader must finish the transaction.
    Exhausted {
        /// The transaction.
        tx: TxId,
    },
    /// An input that no correct peer sends was dropped; the state is unchanged.
    Rejected {
        /// The peer, or this node if its own driver passed the input.
        from: NodeId,
        /// What was wrong.
        reason: Rejection,
    },
    /// A node has refused a transaction, because it has worked for another store with this node id. Each new
    /// transaction is [refused](Refusal::StoreReplaced) until the next restart, so create a leader with a new id.
    ///
    /// The transaction aborts. But if an acceptor has refused it, its outcome is unknown, and an operator may have
    /// to resolve it at the resource managers that have voted.
    StoreReplaced {
        /// The transaction.
        tx: TxId,
        /// The resource manager or the acceptor.
        participant: NodeId,
    },
}

no_nodes_inside!(Timer);
