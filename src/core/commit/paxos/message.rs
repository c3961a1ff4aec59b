//! The messages between leaders, acceptors and resource managers.

use super::ballot::{Ballot, Instances, Votes};
use crate::commit::ids::{Nodes, Outcome, TxId, Vote};
#[cfg(feature = "check")]
use crate::id::{Permutation, Permute};

/// A message between two nodes. The names of the phases are the paper's (Gray and Lamport 2006, section 4).
///
/// A list of resource managers always contains all resource managers of the transaction, in ascending order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Message<W> {
    /// Leader to resource manager: request to prepare. The resource manager replies to the acceptors, with
    /// [`Message::Vote`].
    Prepare {
        /// The transaction.
        tx: TxId,
        /// Its resource managers, the receiver among them.
        managers: Nodes,
        /// The receiver's part of the work.
        work: W,
    },
    /// Resource manager to acceptors: phase 2a of ballot 0 in its own instance. The vote is durable before it is sent.
    Vote {
        /// The transaction.
        tx: TxId,
        /// Its resource managers, the sender among them.
        managers: Nodes,
        /// The vote.
        vote: Vote,
    },
    /// Leader to acceptors: request to ignore lower ballots, in all instances. The reply is [`Message::Phase1b`].
    Phase1a {
        /// The transaction.
        tx: TxId,
        /// The ballot.
        ballot: Ballot,
        /// Its resource managers.
        managers: Nodes,
    },
    /// Acceptor to leader: the promise, with the votes accepted before. It is durable before it is sent.
    Phase1b {
        /// The transaction.
        tx: TxId,
        /// The promised ballot.
        ballot: Ballot,
        /// The last accepted vote of each instance.
        accepted: Instances,
    },
    /// Leader to acceptors: request to accept these votes, one for each instance. The reply is [`Message::Phase2b`].
    Phase2a {
        /// The transaction.
        tx: TxId,
        /// The ballot.
        ballot: Ballot,
        /// The votes.
        votes: Votes,
    },
    /// Acceptor to leader: the accepted votes, durable before they are sent. For ballot 0 there is one message to the
    /// coordinator, when the acceptor has all votes or one of them is a no.
    Phase2b {
        /// The transaction.
        tx: TxId,
        /// The ballot.
        ballot: Ballot,
        /// The votes accepted in this ballot.
        votes: Votes,
    },
    /// Acceptor to leader: refuses a ballot, since a higher one is promised.
    Preempted {
        /// The transaction.
        tx: TxId,
        /// The refused ballot.
        ballot: Ballot,
        /// The promised ballot.
        promised: Ballot,
    },
    /// Acceptor to leader: this transaction is finished. Either it aborted, or every resource manager that voted yes
    /// knows that it committed.
    Finished {
        /// The transaction.
        tx: TxId,
    },
    /// Leader to resource manager: the outcome. The reply to a commit is [`Message::Acknowledge`]. A leader that took
    /// over also sends it to the coordinator.
    Decision {
        /// The transaction.
        tx: TxId,
        /// The outcome.
        outcome: Outcome,
    },
    /// Leader to resource manager: the transaction is finished. A resource manager in doubt learns from this that it
    /// aborted.
    PresumedAbort {
        /// The transaction.
        tx: TxId,
    },
    /// Resource manager to leader: the outcome is durable here, and this node will not inquire about it again.
    Acknowledge {
        /// The transaction.
        tx: TxId,
        /// An operator's decision here that contradicts the outcome. If there is one, it is reported even without a
        /// request.
        heuristic_outcome: Option<Outcome>,
    },
    /// Resource manager in doubt, or acceptor that waits to forget, to leader: request to finish the transaction.
    Inquire {
        /// The transaction.
        tx: TxId,
        /// Its resource managers.
        managers: Nodes,
    },
    /// Leader to acceptors: forget the transaction. It aborted, or it committed and everybody acknowledged that.
    Forget {
        /// The transaction.
        tx: TxId,
    },
    /// Resource manager or acceptor to coordinator: it has dropped a prepare or a ballot, because it has worked for
    /// another store with the same node id.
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
            Self::Prepare { tx, .. }
            | Self::Vote { tx, .. }
            | Self::Phase1a { tx, .. }
            | Self::Phase1b { tx, .. }
            | Self::Phase2a { tx, .. }
            | Self::Phase2b { tx, .. }
            | Self::Preempted { tx, .. }
            | Self::Finished { tx }
            | Self::Decision { tx, .. }
            | Self::PresumedAbort { tx }
            | Self::Acknowledge { tx, .. }
            | Self::Inquire { tx, .. }
            | Self::OtherStore { tx }
            | Self::Forget { tx } => *tx,
        }
    }
}

#[cfg(feature = "check")]
impl<W: Permute> Permute for Message<W> {
    fn permute(&mut self, by: &Permutation<'_>) {
        if let Self::Prepare { work, .. } = self {
            work.permute(by);
        }
        let tx = match self {
            Self::Prepare { tx, managers, .. }
            | Self::Vote { tx, managers, .. }
            | Self::Phase1a { tx, managers, .. }
            | Self::Inquire { tx, managers, .. } => {
                managers.permute(by);
                managers.sort_unstable();
                tx
            }
            Self::Phase1b { tx, accepted, .. } => {
                permute_by_node(accepted, by);
                tx
            }
            Self::Phase2a { tx, votes, .. } | Self::Phase2b { tx, votes, .. } => {
                permute_by_node(votes, by);
                tx
            }
            Self::Preempted { tx, .. }
            | Self::Finished { tx }
            | Self::Decision { tx, .. }
            | Self::PresumedAbort { tx }
            | Self::Acknowledge { tx, .. }
            | Self::OtherStore { tx }
            | Self::Forget { tx } => tx,
        };
        tx.permute(by);
    }
}

/// Renames the nodes of a list, and sorts it again.
#[cfg(feature = "check")]
pub(super) fn permute_by_node<T>(list: &mut [(crate::id::NodeId, T)], by: &Permutation<'_>) {
    list.iter_mut().for_each(|(node, _)| node.permute(by));
    list.sort_unstable_by_key(|(node, _)| *node);
}
