//! The invariants of a single participant, for model checking and tests.

use super::Participant;
use super::table::{Branch, Origin, State};
use crate::Payload;
use crate::commit::ids::{Outcome, TxId};

impl<W: Payload> Participant<W> {
    /// Checks the invariants of this node.
    ///
    /// # Errors
    /// The violated invariant: a bug in this crate.
    pub fn check(&self) -> Result<(), &'static str> {
        if !self.table.origins.iter().is_sorted_by(|a, b| a.coordinator < b.coordinator) {
            return Err("the coordinators are out of order");
        }
        if self.applied >= self.journal.next_index() {
            return Err("the application has applied positions beyond the journal");
        }
        let low_watermarks = self.table.origins.iter().any(|origin| origin.low_watermark > 0);
        if !self.identified && (low_watermarks || !self.journal.is_empty()) {
            return Err("durable state exists without an identity");
        }
        self.table.origins.iter().try_for_each(|origin| self.check_origin(origin))?;
        let ended = |branch: &Branch<W>| matches!(branch.state, State::Finished { .. });
        if self.table.branches().filter(|(_, branch)| !ended(branch)).count() != self.table.counts.live {
            return Err("live transactions are miscounted");
        }
        let sizes = self.table.branches().filter_map(|(_, branch)| branch.state.work()).map(W::size_bytes);
        if sizes.fold(0, usize::saturating_add) != self.table.counts.bytes {
            return Err("bytes of work are miscounted");
        }
        let count = |wanted: fn(&State<W>) -> bool| {
            self.table.branches().filter(|(_, branch)| wanted(&branch.state)).count()
        };
        if count(|state| matches!(state, State::Preparing { .. })) != self.table.counts.preparing
            || count(|state| matches!(state, State::Prepared { .. })) != self.table.counts.in_doubt
            || count(State::is_resolved) != self.table.counts.resolved
        {
            return Err("preparing, in-doubt or resolved transactions are miscounted");
        }
        if self.table.counts.preparing > 0 && !self.prepare_timer_set {
            return Err("the application's vote is awaited without a timer");
        }
        self.journal.check(self.table.branches().filter_map(|(tx, branch)| Some((tx, branch.journal_index?))))
    }

    fn check_origin(&self, origin: &Origin<W>) -> Result<(), &'static str> {
        if !origin.branches.iter().is_sorted_by(|a, b| a.number < b.number) {
            return Err("the transactions are out of order");
        }
        let tombstones = origin.branches.iter().filter(|branch| branch.state.is_droppable_tombstone());
        if tombstones.clone().any(|branch| branch.number <= origin.low_watermark) {
            return Err("a tombstone is kept below the low watermark");
        }
        let count = tombstones.count();
        if count != origin.tombstones {
            return Err("tombstones are miscounted");
        }
        if !origin.announced.is_sorted_by(|a, b| a < b)
            || origin.announced.iter().any(|number| origin.find(*number).is_ok())
        {
            return Err("the announced transactions are out of order, or one has a state");
        }
        let coordinator = origin.coordinator;
        origin.branches.iter().try_for_each(|branch| {
            let tx = TxId { coordinator, number: branch.number };
            if tx.number == 0 || coordinator == self.me {
                return Err("a transaction has no number, or this node as its coordinator");
            }
            let told = match &branch.state {
                State::Prepared { heuristic, .. } => heuristic.map(|heuristic| heuristic.position),
                State::Decided { position, .. } => Some(*position),
                State::Preparing { .. } | State::Finished { .. } => None,
            };
            if told
                .is_some_and(|position| position == 0 || branch.journal_index.is_none_or(|at| position > at))
            {
                return Err("an outcome has a position past its entry");
            }
            match &branch.state {
                _ if branch.journal_index.is_none() => Err("a transaction's entry is not in the journal"),
                State::Prepared { request, .. } if request.one_phase => Err("one-phase commit is in doubt"),
                State::Decided { outcome, heuristic_outcome, .. } if *heuristic_outcome == Some(*outcome) => {
                    Err("a heuristic outcome equals the outcome")
                }
                State::Decided { heuristic_outcome: None, done: true, .. } => Err("what is over is kept"),
                State::Decided { outcome, heuristic_outcome, done, work, .. }
                    if work.is_some()
                        != (heuristic_outcome.unwrap_or(*outcome) == Outcome::Commit && !done) =>
                {
                    Err("an outcome lacks what is to be applied, or has too much")
                }
                _ => Ok(()),
            }
        })
    }
}

#[cfg(feature = "serde")]
crate::serial::deserialize_checked!(
    Participant<W: Payload> {
        me, config, identified, applied, table, journal, prepare_timer_set, inquiry_timer_set
    }
    |node| node.config.validate(node.me), node.check()
);
