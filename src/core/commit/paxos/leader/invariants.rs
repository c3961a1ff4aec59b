//! The invariants of a single leader.

use super::{Branch, Leader, Phase, Transaction};
use crate::Payload;
use crate::commit::ids::{Outcome, Vote};
use crate::commit::paxos::ballot::Ballot;
use crate::quorum::SlotSet;

impl<W: Payload> Leader<W> {
    /// Checks the node's own invariants.
    ///
    /// # Errors
    /// A short description of the violated invariant, which is a bug in this crate.
    pub fn check(&self) -> Result<(), &'static str> {
        if self.config.rank(self.me) != Some(self.rank) {
            return Err("the rank differs from the configuration");
        }
        if !self.identified && (self.reserved > 0 || !self.transactions.is_empty()) {
            return Err("there is state, but no identity was persisted");
        }
        if self.next == 0 || self.next > self.reserved.saturating_add(1) {
            return Err("a number was given out without a reservation");
        }
        if !self.transactions.iter().is_sorted_by(|a, b| a.tx < b.tx) {
            return Err("the transactions are out of order");
        }
        let works = self.transactions.iter().flat_map(|transaction| &transaction.branches);
        let sizes = works.filter_map(|branch| branch.work.as_ref()).map(W::size_bytes);
        if sizes.fold(0, usize::saturating_add) != self.bytes {
            return Err("bytes of work are miscounted");
        }
        self.transactions.iter().try_for_each(|transaction| {
            self.check_tx_id(transaction)?;
            self.check_phase(transaction)?;
            self.check_branches(transaction)?;
            let armed = match transaction.phase {
                Phase::Voting => self.armed.votes && self.armed.resend,
                Phase::Promising { .. } | Phase::Proposing { .. } => self.armed.ballot && self.armed.resend,
                Phase::Preempted { .. } => self.armed.ballot,
                Phase::Decided(_) => self.armed.resend,
            };
            if armed { Ok(()) } else { Err("a transaction waits, but its timer is not set") }
        })
    }

    /// Checks that the transaction's id and resource managers are valid.
    fn check_tx_id(&self, transaction: &Transaction<W>) -> Result<(), &'static str> {
        let Transaction { tx, begun_here, branches, .. } = transaction;
        let mine = tx.coordinator == self.me;
        if self.config.check_tx_id(*tx).is_err() || *begun_here && !mine || self.is_yet_to_begin(*tx) {
            return Err("a transaction was never begun");
        }
        match self.config.check_managers(branches.iter().map(|branch| branch.node)) {
            Ok(()) => Ok(()),
            Err(_) => Err("there are no resource managers, too many, or they are out of order"),
        }
    }

    fn check_phase(&self, transaction: &Transaction<W>) -> Result<(), &'static str> {
        let Transaction { begun_here, phase, branches, .. } = transaction;
        let mine = |ballot: &Ballot| {
            ballot.rank == self.rank && (1..self.next).contains(&self.series.counter(ballot.round))
        };
        let quorum = self.config.quorum();
        let chosen = |branch: &Branch<W>| branch.by.len() >= quorum;
        match phase {
            Phase::Voting if !begun_here => Err("a transaction that was taken over is in ballot 0"),
            Phase::Voting if branches.iter().any(|it| it.has_vote(Vote::No) && chosen(it)) => {
                Err("a no is chosen, but the transaction is not decided")
            }
            Phase::Voting if branches.iter().all(chosen) => {
                Err("every vote is chosen, but the transaction is not decided")
            }
            Phase::Promising { ballot, by } | Phase::Proposing { ballot, by }
                if !mine(ballot) || by.len() >= quorum || !self.are_acceptors(*by) =>
            {
                Err("a ballot is not this leader's, or a majority has already answered")
            }
            Phase::Decided(Outcome::Abort) => Err("an aborted transaction is retained"),
            _ => Ok(()),
        }
    }

    fn check_branches(&self, transaction: &Transaction<W>) -> Result<(), &'static str> {
        transaction.branches.iter().try_for_each(|branch| {
            let (asked, counted) = (branch.work.is_some(), !branch.by.is_empty());
            if asked != (transaction.phase == Phase::Voting) {
                return Err("work is retained after voting, or missing before");
            }
            if !self.are_acceptors(branch.by) {
                return Err("a vote was reported by a node that is not an acceptor");
            }
            let stands = match transaction.phase {
                Phase::Voting => branch.vote.map(|vote| vote.ballot) == counted.then_some(Ballot::ZERO),
                Phase::Promising { .. } | Phase::Preempted { .. } => !counted,
                Phase::Proposing { ballot, .. } => {
                    !counted && branch.vote.is_some_and(|vote| vote.ballot == ballot)
                }
                Phase::Decided(_) => branch.has_vote(Vote::Yes),
            };
            if stands { Ok(()) } else { Err("an instance does not match the phase of its transaction") }
        })
    }

    fn are_acceptors(&self, slots: SlotSet) -> bool {
        slots.iter().all(|slot| slot < self.config.acceptors.len())
    }
}

#[cfg(feature = "serde")]
crate::serial::deserialize_checked!(
    Leader<W: Payload> {
        me, rank, config, identified, next, reserved, transactions, bytes, armed, #[serde(default)] congestion,
        #[serde(default)] series, #[serde(default)] is_refused
    }
    |node| node.config.validate(node.me, super::Role::Leader), node.check()
);
