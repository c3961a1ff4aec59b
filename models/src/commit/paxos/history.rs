//! What happened in a run so far, as far as the properties of Paxos Commit need it.

use std::collections::BTreeMap;

use quorate::commit::paxos::Ballot;
use quorate::commit::{Outcome, TxId, Vote};
use quorate::id::{NodeId, Permutation, Permute};
use smallvec::SmallVec;

/// The history of a run, by transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct History {
    /// All transactions that were begun.
    pub transactions: BTreeMap<TxId, TransactionHistory>,
}

/// The history of one transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct TransactionHistory {
    /// Its resource managers, ascending. Empty if the request to begin it was not observed.
    pub managers: SmallVec<NodeId, 4>,
    /// The vote that each resource manager has sent, sorted by resource manager.
    pub votes: SmallVec<(NodeId, Vote), 4>,
    /// The first outcome that an application was notified of.
    pub outcome: Option<Outcome>,
    /// The highest ballot in which each acceptor has replied, sorted by acceptor.
    pub promised: SmallVec<(NodeId, Ballot), 4>,
    /// The votes that acceptors have reported as accepted: ballot, resource manager, vote, acceptor. Sorted.
    pub accepted: SmallVec<(Ballot, NodeId, Vote, NodeId), 8>,
}

impl History {
    /// The number of transactions that this leader has begun.
    #[must_use]
    pub fn begun_by(&self, leader: NodeId) -> u64 {
        self.transactions.keys().filter(|tx| tx.coordinator == leader).count() as u64
    }

    pub(super) fn transaction_mut(&mut self, tx: TxId) -> &mut TransactionHistory {
        self.transactions.entry(tx).or_default()
    }
}

impl TransactionHistory {
    /// The vote that this resource manager has sent.
    #[must_use]
    pub fn vote_of(&self, manager: NodeId) -> Option<Vote> {
        self.votes.iter().find(|(node, _)| *node == manager).map(|(_, vote)| *vote)
    }

    /// Records a vote that was sent. Returns whether it equals the earlier one, if any.
    pub(super) fn record_vote(&mut self, manager: NodeId, vote: Vote) -> bool {
        match self.votes.binary_search_by_key(&manager, |(node, _)| *node) {
            Ok(at) => self.votes.get(at).is_some_and(|(_, before)| *before == vote),
            Err(at) => {
                self.votes.insert(at, (manager, vote));
                true
            }
        }
    }

    /// Records an outcome. Returns whether it equals the earlier one, if any.
    pub(super) fn record_outcome(&mut self, outcome: Outcome) -> bool {
        *self.outcome.get_or_insert(outcome) == outcome
    }

    /// Records that an acceptor has replied in `ballot`. Returns false if that breaks an earlier promise of a
    /// higher ballot.
    pub(super) fn record_promise(&mut self, acceptor: NodeId, ballot: Ballot) -> bool {
        match self.promised.binary_search_by_key(&acceptor, |(node, _)| *node) {
            Ok(at) => {
                let Some((_, promised)) = self.promised.get_mut(at) else { return false };
                let keeps = ballot >= *promised;
                *promised = ballot.max(*promised);
                keeps
            }
            Err(at) => {
                self.promised.insert(at, (acceptor, ballot));
                true
            }
        }
    }

    /// Records that an acceptor has accepted a vote.
    pub(super) fn record_accepted(&mut self, acceptor: NodeId, ballot: Ballot, manager: NodeId, vote: Vote) {
        let accepted = (ballot, manager, vote, acceptor);
        if let Err(at) = self.accepted.binary_search(&accepted) {
            self.accepted.insert(at, accepted);
        }
    }

    /// The votes that were chosen for `manager`, in any ballot. Each resource manager has its own Paxos
    /// instance, which decides its vote.
    pub(super) fn chosen_votes(&self, manager: NodeId, acceptors: usize) -> impl Iterator<Item = Vote> + '_ {
        self.choices(manager, acceptors).map(|(_, vote)| vote)
    }

    /// The votes that were chosen for `manager` in ballots below `ballot`.
    pub(super) fn chosen_below(
        &self,
        ballot: Ballot,
        manager: NodeId,
        acceptors: usize,
    ) -> impl Iterator<Item = Vote> + '_ {
        let choices = self.choices(manager, acceptors);
        choices.filter(move |(of, _)| *of < ballot).map(|(_, vote)| vote)
    }

    /// The votes that a majority of `acceptors` has accepted in one ballot. Computed independently of the crate, so
    /// that a wrong quorum there is noticed.
    fn choices(&self, manager: NodeId, acceptors: usize) -> impl Iterator<Item = (Ballot, Vote)> + '_ {
        let runs = self.accepted.chunk_by(|a, b| (a.0, a.1, a.2) == (b.0, b.1, b.2));
        runs.filter(move |run| run.len() * 2 > acceptors)
            .filter_map(|run| run.first())
            .filter(move |(_, of, ..)| *of == manager)
            .map(|(ballot, _, vote, _)| (*ballot, *vote))
    }
}

impl Permute for History {
    fn permute(&mut self, by: &Permutation<'_>) {
        let transactions = std::mem::take(&mut self.transactions);
        for (mut tx, mut past) in transactions {
            tx.permute(by);
            past.permute(by);
            self.transactions.insert(tx, past);
        }
    }
}

impl Permute for TransactionHistory {
    fn permute(&mut self, by: &Permutation<'_>) {
        self.managers.iter_mut().for_each(|node| node.permute(by));
        self.managers.sort_unstable();
        self.votes.iter_mut().for_each(|(node, _)| node.permute(by));
        self.votes.sort_unstable();
        self.promised.iter_mut().for_each(|(node, _)| node.permute(by));
        self.promised.sort_unstable();
        for (_, manager, _, acceptor) in &mut self.accepted {
            manager.permute(by);
            acceptor.permute(by);
        }
        self.accepted.sort_unstable();
    }
}
