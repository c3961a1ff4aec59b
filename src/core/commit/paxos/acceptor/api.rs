//! The notices and the timer of an acceptor. It has no requests.

use crate::commit::{Rejection, TxId};
use crate::id::{NodeId, no_nodes_inside};

/// The timers of an acceptor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Timer {
    /// Asks a leader to finish each transaction about which no message has arrived for a full period.
    Idle,
}

/// What an acceptor notifies its application of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum Notice {
    /// The acceptor has too many live transactions. It dropped a message about a new one; the sender will send it
    /// again.
    Overloaded {
        /// The transaction.
        tx: TxId,
    },
    /// A transaction has been unfinished for long. Repeated each time a leader is asked to finish it.
    Overdue {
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
}

no_nodes_inside!(Timer);
