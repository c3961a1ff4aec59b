//! The ghost state of two-phase commit on Raft: the past events that the properties need.

use quorate::commit::{Nodes, Outcome, TxId, Vote};
use quorate::id::{NodeId, Permutation, Permute};
use smallvec::SmallVec;

/// The history of each transaction for which a message or notice was sent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct History {
    /// The transactions, in the order in which they first appeared.
    pub transactions: SmallVec<TransactionHistory, 1>,
    /// The number of requested transactions. It stops at the limit of the world.
    pub requested: u8,
}

/// The votes and the outcome of one transaction.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct TransactionHistory {
    /// Its id.
    pub tx: TxId,
    /// Whether its id was assigned to a request.
    pub begun: bool,
    /// The participants that voted yes or read-only.
    pub yes_votes: Nodes,
    /// Whether a participant voted no.
    pub has_no_vote: bool,
    /// The first outcome of which an application was notified.
    pub outcome: Option<Outcome>,
}

impl History {
    pub(super) fn transaction_mut(&mut self, tx: TxId) -> Option<&mut TransactionHistory> {
        let known = self.transactions.iter().position(|fate| fate.tx == tx);
        let at = known.unwrap_or_else(|| {
            self.transactions.push(TransactionHistory {
                tx,
                begun: false,
                yes_votes: Nodes::new(),
                has_no_vote: false,
                outcome: None,
            });
            self.transactions.len() - 1
        });
        self.transactions.get_mut(at)
    }

    pub(super) fn record_vote(&mut self, node: NodeId, tx: TxId, vote: Vote) {
        let Some(fate) = self.transaction_mut(tx) else { return };
        match vote {
            Vote::No => fate.has_no_vote = true,
            Vote::Yes | Vote::ReadOnly if !fate.yes_votes.contains(&node) => {
                fate.yes_votes.push(node);
                fate.yes_votes.sort_unstable();
            }
            Vote::Yes | Vote::ReadOnly => {}
        }
    }
}

impl Permute for History {
    fn permute(&mut self, by: &Permutation<'_>) {
        for fate in &mut self.transactions {
            fate.tx.permute(by);
            fate.yes_votes.iter_mut().for_each(|node| node.permute(by));
            fate.yes_votes.sort_unstable();
        }
    }
}
