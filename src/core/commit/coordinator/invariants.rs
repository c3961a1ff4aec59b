//! The invariants of a single coordinator, for model checking and tests.

use super::{Coordinator, Phase, Transaction};
use crate::Payload;
use crate::commit::ids::Vote;

impl<W: Payload> Coordinator<W> {
    /// Checks the invariants of this node.
    ///
    /// # Errors
    /// The violated invariant: a bug in this crate.
    pub fn check(&self) -> Result<(), &'static str> {
        if !self.transactions.iter().is_sorted_by(|a, b| a.number < b.number) {
            return Err("the transactions are out of order");
        }
        if !self.written_off.is_sorted_by(|a, b| a.participant < b.participant)
            || self.is_written_off(self.me)
        {
            return Err("the write-offs are out of order, or this node is written off");
        }
        if !self.identified && (self.reserved > 0 || !self.journal.is_empty() || !self.written_off.is_empty())
        {
            return Err("durable state exists without an identity");
        }
        if self.next == 0 || self.next > self.reserved.saturating_add(1) {
            return Err("a transaction number was used that is not reserved");
        }
        if self.transactions.back().is_some_and(|last| last.number >= self.next) {
            return Err("a transaction was never begun");
        }
        let works = self.transactions.iter().flat_map(|transaction| &transaction.branches);
        let sizes = works.filter_map(|branch| branch.work.as_ref()).map(W::size_bytes);
        if sizes.fold(0, usize::saturating_add) != self.bytes {
            return Err("bytes of work are miscounted");
        }
        self.transactions.iter().try_for_each(|transaction| self.check_transaction(transaction))?;
        let recorded = |found: &Transaction<W>| Some((self.tx(found.number), found.journal_index?));
        self.journal.check(self.transactions.iter().filter_map(recorded))
    }

    fn check_transaction(&self, transaction: &Transaction<W>) -> Result<(), &'static str> {
        let Transaction { number, mode, phase, branches, journal_index, .. } = transaction;
        if *number == 0 {
            return Err("a transaction has no number");
        }
        let can_take_part = branches.iter().all(|branch| branch.node != self.me);
        if !can_take_part || !branches.is_sorted_by(|a, b| a.node < b.node) {
            return Err("the participants are out of order, or this node is one");
        }
        let recorded = match (phase, mode) {
            (Phase::Decided(outcome), mode) if !mode.requires_acknowledgement(*outcome) => {
                return Err("a decided transaction is kept that needs no acknowledgement");
            }
            (Phase::Decided(_), _) => true,
            (Phase::Collecting, mode) => mode.records_participants(),
            (Phase::OnePhase, _) => false,
        };
        if journal_index.is_some() != recorded {
            return Err("a transaction is recorded that must not be, or the other way round");
        }
        if branches.iter().any(|branch| branch.vote.is_some() && branch.work.is_some()) {
            return Err("a participant that has voted still holds work");
        }
        check_turns(transaction)?;
        let missing = branches.iter().any(|branch| branch.vote.is_none());
        let refused = branches.iter().any(|branch| branch.vote == Some(Vote::No));
        match phase {
            Phase::Collecting if !missing || refused => Err("the votes are in, but nothing is decided"),
            Phase::OnePhase if branches.len() != 1 => Err("one phase needs exactly one participant"),
            Phase::Decided(_) if branches.is_empty() => Err("all have acknowledged an outcome that is kept"),
            _ => Ok(()),
        }
    }
}

fn check_turns<W>(transaction: &Transaction<W>) -> Result<(), &'static str> {
    let Transaction { phase, branches, unasked, .. } = transaction;
    if unasked.is_empty() {
        return Ok(());
    }
    let missing = branches.iter().filter(|branch| branch.vote.is_none());
    let waiting = missing.clone().filter(|branch| unasked.contains(&branch.node)).count();
    if *phase != Phase::Collecting || waiting != unasked.len() || missing.count() != waiting + 1 {
        return Err("participants wait for their turn, but not behind exactly one that is asked");
    }
    Ok(())
}

#[cfg(feature = "serde")]
crate::serial::deserialize_checked!(
    Coordinator<W: Payload> {
        me, config, identified, next, reserved, transactions, bytes, journal, #[serde(default)] written_off,
        #[serde(default)] congestion, #[serde(default)] is_refused, #[serde(default)] is_standalone
    }
    |node| node.config.validate(node.me), node.check()
);
