//! The reasons for which a node rejects a message that is invalid or, in the case of `TooLate`, stale.

use core::fmt;

use crate::id::no_nodes_inside;

/// Why an input from a peer, or from this node's own driver, was rejected. The input was dropped and the state did
/// not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Rejection {
    /// The sender, or the transaction's coordinator, is not a member.
    NotAMember,
    /// The sender, or the transaction's coordinator, has another role.
    WrongRole,
    /// The message is meant for the other role, or a node sent it to itself.
    Misdirected,
    /// The transaction belongs to another coordinator.
    WrongCoordinator,
    /// The sender is not a participant of the transaction.
    NotAParticipant,
    /// The coordinator's store has begun no transaction with this number.
    NeverBegun,
    /// The message exceeds a configured limit, names no node, or does not name this node.
    Malformed,
    /// The message commits a transaction that this node has not voted for, or contradicts a known outcome.
    Contradiction,
    /// A prepare for an unknown transaction at or below the low watermark: it has finished, or will time out.
    TooLate,
    /// The driver loaded log entries that this node had not requested.
    UnexpectedLoad,
    /// The transaction is from another store than the earlier ones of its coordinator.
    OtherStore,
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotAMember => "not a member",
            Self::WrongRole => "the sender's role does not send this message",
            Self::Misdirected => "a message that is not for this node",
            Self::WrongCoordinator => "the transaction is another coordinator's",
            Self::NotAParticipant => "no participant of the transaction",
            Self::NeverBegun => "this store has begun no transaction of that number",
            Self::Malformed => "too large, or not addressed to this node",
            Self::Contradiction => "contradicts what was voted or decided",
            Self::TooLate => "a prepare for a transaction below the low watermark",
            Self::UnexpectedLoad => "log entries were loaded that nothing had requested",
            Self::OtherStore => "the coordinator has another store than before: it needs a new node id",
        })
    }
}

impl core::error::Error for Rejection {}

no_nodes_inside!(Rejection);
