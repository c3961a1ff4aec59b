//! The messages between coordinators and services, and their translation to the messages of two-phase commit.

use crate::commit::ids::{Mode, Nodes, Outcome, TxId, Vote};
use crate::commit::message::Message as Inner;
use crate::id::NodeId;

/// A message between a coordinator and a service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum Message<W> {
    /// Coordinator to service: request to reserve. The reply is [`Message::Tried`].
    Try {
        /// The transaction.
        tx: TxId,
        /// What to reserve.
        work: W,
    },
    /// Service to coordinator: the result of a try. It is durable before it is sent.
    Tried {
        /// The transaction.
        tx: TxId,
        /// True if the service holds the reservation until it is confirmed or cancelled. False if nothing is reserved
        /// any more.
        reserved: bool,
    },
    /// Coordinator to service: make the reservation final. Durable before it is sent, and resent until the reply,
    /// [`Message::Done`].
    Confirm {
        /// The transaction.
        tx: TxId,
    },
    /// Coordinator to service: release the reservation, and refuse a try that arrives later. Durable before it is sent,
    /// and resent until the reply, [`Message::Done`].
    Cancel {
        /// The transaction.
        tx: TxId,
    },
    /// Service to coordinator: the confirmation or the cancellation is carried out, and durable. Before a decision it
    /// means that the service has cancelled by itself a try that its application did not answer.
    Done {
        /// The transaction.
        tx: TxId,
        /// What was carried out instead of the decision, if the reservation had expired or an operator gave up.
        heuristic_outcome: Option<Outcome>,
    },
    /// Service to coordinator: carrying out the decision has failed too often, and an operator must resolve it.
    Stuck {
        /// The transaction.
        tx: TxId,
    },
    /// Service to coordinator: it has dropped a try, because it has worked for another store with the same node id.
    OtherStore {
        /// The transaction.
        tx: TxId,
    },
}

impl<W> Message<W> {
    /// The transaction that the message concerns.
    #[must_use]
    pub const fn tx(&self) -> TxId {
        match self {
            Self::Try { tx, .. }
            | Self::Tried { tx, .. }
            | Self::Confirm { tx }
            | Self::Cancel { tx }
            | Self::Done { tx, .. }
            | Self::OtherStore { tx }
            | Self::Stuck { tx } => *tx,
        }
    }

    /// Translates this message for the two-phase commit machine inside `receiver`. Returns `None` for
    /// `Stuck`, which only TCC has. A service is not told about the other services, so a `Try` lists only the
    /// receiver as a peer.
    pub(super) fn into_inner(self, receiver: NodeId) -> Option<Inner<W>> {
        let mode = Mode::PresumedNothing;
        Some(match self {
            Self::Try { tx, work } => Inner::Prepare { tx, mode, peers: Nodes::from([receiver]), work },
            Self::Tried { tx, reserved: true } => Inner::Vote { tx, vote: Vote::Yes },
            Self::Tried { tx, reserved: false } => Inner::Vote { tx, vote: Vote::No },
            Self::Confirm { tx } => Inner::Decision { tx, mode, outcome: Outcome::Commit },
            Self::Cancel { tx } => Inner::Decision { tx, mode, outcome: Outcome::Abort },
            Self::Done { tx, heuristic_outcome } => Inner::Acknowledge { tx, heuristic_outcome },
            Self::OtherStore { tx } => Inner::OtherStore { tx },
            Self::Stuck { .. } => return None,
        })
    }

    /// Translates a message from the inner two-phase commit machine. Returns `None` for those that TCC does
    /// not use, such as inquiries. A service need not inquire, because its coordinator retransmits the
    /// decision until it is acknowledged.
    pub(super) fn from_inner(message: Inner<W>) -> Option<Self> {
        Some(match message {
            Inner::Prepare { tx, work, .. } => Self::Try { tx, work },
            Inner::Vote { tx, vote } => Self::Tried { tx, reserved: vote == Vote::Yes },
            Inner::Decision { tx, outcome: Outcome::Commit, .. } => Self::Confirm { tx },
            Inner::Decision { tx, outcome: Outcome::Abort, .. } => Self::Cancel { tx },
            Inner::Acknowledge { tx, heuristic_outcome } => Self::Done { tx, heuristic_outcome },
            Inner::OtherStore { tx } => Self::OtherStore { tx },
            Inner::OnePhase { .. }
            | Inner::Inquire { .. }
            | Inner::InquirePeer { .. }
            | Inner::WrittenOff { .. }
            | Inner::Announce { .. }
            | Inner::Declined { .. }
            | Inner::Answer { .. } => return None,
        })
    }
}
