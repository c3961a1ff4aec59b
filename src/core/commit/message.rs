//! The messages of two-phase commit between coordinators and participants.

use alloc::string::String;

use super::ids::{Mode, Nodes, Outcome, TxId, Vote};
#[cfg(feature = "check")]
use crate::id::{Permutation, Permute};

/// A message between two nodes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Message<W> {
    /// Coordinator to participant: prepare to commit. Answered by [`Message::Vote`].
    Prepare {
        /// The transaction.
        tx: TxId,
        /// The presumption. An inquiry repeats it, since the coordinator may have forgotten the transaction.
        mode: Mode,
        /// All participants, ascending, including the receiver. A participant in doubt asks them if the coordinator
        /// is down.
        peers: Nodes,
        /// The receiver's part of the work.
        work: W,
    },
    /// Coordinator to its only participant: commit if possible. The participant decides (one-phase optimization).
    /// Answered by [`Message::Answer`].
    OnePhase {
        /// The transaction.
        tx: TxId,
        /// The work.
        work: W,
    },
    /// Participant to coordinator: its vote. The vote is durable before it is sent.
    Vote {
        /// The transaction.
        tx: TxId,
        /// The vote.
        vote: Vote,
    },
    /// Coordinator to participant: the outcome. It is durable before it is sent, unless the presumption implies it.
    Decision {
        /// The transaction.
        tx: TxId,
        /// The presumption. Together with the outcome it determines whether an acknowledgement is required.
        mode: Mode,
        /// The outcome.
        outcome: Outcome,
    },
    /// Participant to coordinator: the outcome is durable here, and the participant will not inquire again.
    Acknowledge {
        /// The transaction.
        tx: TxId,
        /// An operator's heuristic decision at this participant, if it contradicts the outcome. Such damage is
        /// reported even if no acknowledgement is required.
        heuristic_outcome: Option<Outcome>,
    },
    /// Participant in doubt to coordinator: asks for the outcome. Answered by [`Message::Answer`].
    Inquire {
        /// The transaction.
        tx: TxId,
        /// The presumption, which the coordinator answers by if the transaction is unknown to it.
        mode: Mode,
    },
    /// Participant in doubt to another participant (cooperative termination): asks for the outcome. Answered by
    /// [`Message::Answer`].
    InquirePeer {
        /// The transaction.
        tx: TxId,
    },
    /// The answer to [`Message::Inquire`], [`Message::InquirePeer`] and [`Message::OnePhase`].
    Answer {
        /// The transaction.
        tx: TxId,
        /// The outcome; `None` if the sender does not know it.
        outcome: Option<Outcome>,
    },
    /// The answer to [`Message::Inquire`] for a participant that is written off: the coordinator no longer retains
    /// outcomes for it.
    WrittenOff {
        /// The transaction.
        tx: TxId,
    },
    /// Coordinator to participant: a prepare may follow once other participants have voted. The participant accepts it
    /// even if many later transactions have finished by then. Not answered.
    Announce {
        /// The transaction.
        tx: TxId,
    },
    /// Served resource to coordinator: why it votes no. It precedes that vote, and decides nothing. Only the nodes of
    /// `driver::transactions` send and read it.
    Declined {
        /// The transaction.
        tx: TxId,
        /// The text of the resource's error; `None` if it has voted no without one.
        reason: Option<String>,
    },
    /// Participant to coordinator: it has dropped a prepare, because it has worked for another store with the same
    /// node id. This is no vote, and promises nothing.
    OtherStore {
        /// The transaction.
        tx: TxId,
    },
}

impl<W> Message<W> {
    /// The transaction that the message belongs to.
    #[must_use]
    pub const fn tx(&self) -> TxId {
        match self {
            Self::Prepare { tx, .. }
            | Self::OnePhase { tx, .. }
            | Self::Vote { tx, .. }
            | Self::Decision { tx, .. }
            | Self::Acknowledge { tx, .. }
            | Self::Inquire { tx, .. }
            | Self::InquirePeer { tx }
            | Self::WrittenOff { tx }
            | Self::Announce { tx }
            | Self::Declined { tx, .. }
            | Self::OtherStore { tx }
            | Self::Answer { tx, .. } => *tx,
        }
    }

    /// The same message with another type of work. `None` if `convert` fails.
    #[cfg(all(feature = "raft", feature = "wire"))]
    pub(crate) fn convert_work<V>(self, convert: impl FnOnce(W) -> Option<V>) -> Option<Message<V>> {
        Some(match self {
            Self::Prepare { tx, mode, peers, work } => {
                Message::Prepare { tx, mode, peers, work: convert(work)? }
            }
            Self::OnePhase { tx, work } => Message::OnePhase { tx, work: convert(work)? },
            Self::Vote { tx, vote } => Message::Vote { tx, vote },
            Self::Decision { tx, mode, outcome } => Message::Decision { tx, mode, outcome },
            Self::Acknowledge { tx, heuristic_outcome } => Message::Acknowledge { tx, heuristic_outcome },
            Self::Inquire { tx, mode } => Message::Inquire { tx, mode },
            Self::InquirePeer { tx } => Message::InquirePeer { tx },
            Self::Answer { tx, outcome } => Message::Answer { tx, outcome },
            Self::WrittenOff { tx } => Message::WrittenOff { tx },
            Self::Announce { tx } => Message::Announce { tx },
            Self::Declined { tx, reason } => Message::Declined { tx, reason },
            Self::OtherStore { tx } => Message::OtherStore { tx },
        })
    }
}

#[cfg(feature = "check")]
impl<W: Permute> Permute for Message<W> {
    fn permute(&mut self, by: &Permutation<'_>) {
        match self {
            Self::Prepare { tx, peers, work, .. } => {
                tx.permute(by);
                peers.permute(by);
                peers.sort_unstable();
                work.permute(by);
            }
            Self::OnePhase { tx, work } => {
                tx.permute(by);
                work.permute(by);
            }
            Self::Vote { tx, .. }
            | Self::Decision { tx, .. }
            | Self::Acknowledge { tx, .. }
            | Self::Inquire { tx, .. }
            | Self::InquirePeer { tx }
            | Self::WrittenOff { tx }
            | Self::Announce { tx }
            | Self::Declined { tx, .. }
            | Self::OtherStore { tx }
            | Self::Answer { tx, .. } => tx.permute(by),
        }
    }
}
