//! The ballots that a leader runs when ballot 0 has stalled (Gray and Lamport 2006, section 4.2). Phase 1
//! finds the votes that may already have been chosen. Phase 2 proposes exactly those, and proposes "no" for
//! each resource manager whose vote cannot have been chosen.

use smallvec::SmallVec;

use super::begin::proposed_votes;
use super::{Branch, Leader, Notice, Phase, Transaction, reject};
use crate::Payload;
use crate::commit::Rejection;
use crate::commit::ids::{Nodes, Outcome, TxId, Vote};
use crate::commit::paxos::ballot::{Accepted, Ballot, Instances, MAX_ROUND, Votes};
use crate::commit::paxos::message::Message;
use crate::id::NodeId;
use crate::machine::Context;
use crate::quorum::SlotSet;

impl<W: Payload> Leader<W> {
    /// Handles an inquiry from a resource manager or an acceptor that is waiting for `tx` to finish. If we do
    /// not know the transaction, we take it over by beginning a ballot.
    pub(super) fn on_inquire(
        &mut self,
        from: NodeId,
        tx: TxId,
        managers: &Nodes,
        cx: &mut impl Context<Self>,
    ) {
        if let Some(transaction) = self.transaction_mut(tx) {
            if let Phase::Decided(outcome) = transaction.phase
                && transaction.branches.iter().any(|branch| branch.node == from)
            {
                cx.send(from, Message::Decision { tx, outcome });
            }
            // Otherwise there is nothing to send yet. We are already working on the transaction, and will
            // send the outcome, or `Forget` to an acceptor, when the time comes.
            return;
        }
        if !self.has_room(false) {
            // We drop the inquiry and change nothing, so the notice need not wait for an fsync.
            return cx.notify_immediate(Notice::Overloaded { tx });
        }
        if self.series.round(self.next) > MAX_ROUND {
            // We have run out of round numbers, so we cannot begin a ballot. Don't add the transaction,
            // because it would stay in the table for ever.
            return cx.notify(Notice::Exhausted { tx });
        }
        let branch = |node: &NodeId| Branch { node: *node, work: None, vote: None, by: SlotSet::EMPTY };
        let branches: SmallVec<_, _> = managers.iter().map(branch).collect();
        let phase = Phase::Preempted { by: Ballot::ZERO };
        self.insert(Transaction {
            tx,
            begun_here: false,
            phase,
            branches,
            phase_timer_expired: false,
            unanswered: false,
            age: 0,
        });
        cx.notify(Notice::TookOver { tx });
        self.begin_ballot(tx, cx);
    }

    /// Begins phase 1 of a new ballot, higher than any that has preempted us. Does nothing unless the
    /// transaction is in `Voting` or `Preempted`.
    pub(super) fn begin_ballot(&mut self, tx: TxId, cx: &mut impl Context<Self>) {
        let above = match self.phase(tx) {
            Some(Phase::Preempted { by }) => by,
            Some(Phase::Voting) => Ballot::ZERO,
            Some(Phase::Promising { .. } | Phase::Proposing { .. } | Phase::Decided(_)) | None => return,
        };
        let Some(counter) = self.allocate_number(self.series.counter(above.round).saturating_add(1), cx)
        else {
            return cx.notify(Notice::Exhausted { tx });
        };
        let ballot = Ballot { round: self.series.round(counter), rank: self.rank };
        let Some(at) = self.position(tx) else { return };
        self.drop_work(at);
        let Some(transaction) = self.transactions.get_mut(at) else { return };
        for branch in &mut transaction.branches {
            (branch.vote, branch.by) = (None, SlotSet::EMPTY);
        }
        transaction.set_phase(Phase::Promising { ballot, by: SlotSet::EMPTY });
        let managers = transaction.managers();
        for acceptor in &self.config.acceptors {
            cx.send(*acceptor, Message::Phase1a { tx, ballot, managers: managers.clone() });
        }
        self.set_timers(cx);
    }

    /// Handles an acceptor's promise (phase 1b). Once a majority has promised, we begin phase 2 and propose,
    /// in each instance, the reported vote with the highest ballot. If a lower ballot has chosen a vote, it
    /// is that one.
    pub(super) fn on_phase1b(
        &mut self,
        from: NodeId,
        slot: usize,
        tx: TxId,
        ballot: Ballot,
        accepted: &Instances,
        cx: &mut impl Context<Self>,
    ) {
        let quorum = self.config.quorum();
        let Some(transaction) = self.transaction_mut(tx) else { return };
        let mut by = match transaction.phase {
            Phase::Promising { ballot: mine, by } if mine == ballot => by,
            // The reply is for an older ballot, or we have already left phase 1.
            _ => return,
        };
        if !transaction.branches.iter().map(|branch| branch.node).eq(accepted.iter().map(|(node, _)| *node)) {
            return reject(from, Rejection::Contradiction, cx);
        }
        for (branch, (_, reported)) in transaction.branches.iter_mut().zip(accepted) {
            let known = branch.vote.map(|known| known.ballot);
            if let Some(reported) = reported.filter(|reported| Some(reported.ballot) > known) {
                branch.vote = Some(reported);
            }
        }
        by.insert(slot);
        if by.len() < quorum {
            transaction.phase = Phase::Promising { ballot, by };
            return;
        }
        for branch in &mut transaction.branches {
            // If no acceptor of this majority has accepted a vote, none was chosen, and their promises stop
            // lower ballots from choosing one. Only then may we propose "no" on the resource manager's
            // behalf.
            let vote = branch.vote.map_or(Vote::No, |reported| reported.vote);
            branch.vote = Some(Accepted { ballot, vote });
        }
        transaction.set_phase(Phase::Proposing { ballot, by: SlotSet::EMPTY });
        let votes = proposed_votes(transaction);
        for acceptor in &self.config.acceptors {
            cx.send(*acceptor, Message::Phase2a { tx, ballot, votes: votes.clone() });
        }
    }

    /// Handles an acceptor's report of the votes that it has accepted (phase 2b), in ballot 0 or in our own
    /// ballot.
    pub(super) fn on_phase2b(
        &mut self,
        from: NodeId,
        slot: usize,
        tx: TxId,
        ballot: Ballot,
        votes: &Votes,
        cx: &mut impl Context<Self>,
    ) {
        let quorum = self.config.quorum();
        let Some(transaction) = self.transaction_mut(tx) else { return };
        match &mut transaction.phase {
            Phase::Voting if ballot == Ballot::ZERO => {
                if !count_votes(transaction, slot, votes) {
                    return reject(from, Rejection::Contradiction, cx);
                }
                if let Some(outcome) = chosen_outcome(transaction, quorum) {
                    self.decide(tx, outcome, cx);
                }
            }
            Phase::Proposing { ballot: mine, by } if *mine == ballot => {
                by.insert(slot);
                if by.len() >= quorum {
                    let aborts = transaction.branches.iter().any(|branch| branch.has_vote(Vote::No));
                    let outcome = if aborts { Outcome::Abort } else { Outcome::Commit };
                    self.decide(tx, outcome, cx);
                }
            }
            // The reply is for a ballot that we are no longer running.
            _ => {}
        }
    }

    /// Handles the news that an acceptor has promised a higher ballot than ours. We back off until the ballot
    /// timer fires, so that the other leader can finish.
    pub(super) fn on_preempted(
        &mut self,
        tx: TxId,
        ballot: Ballot,
        promised: Ballot,
        cx: &mut impl Context<Self>,
    ) {
        let Some(transaction) = self.transaction_mut(tx) else { return };
        match transaction.phase {
            Phase::Promising { ballot: mine, .. } | Phase::Proposing { ballot: mine, .. }
                if mine == ballot && promised > mine =>
            {
                transaction.set_phase(Phase::Preempted { by: promised });
                self.set_timers(cx);
            }
            _ => {}
        }
    }

    /// Begins a ballot for each transaction whose votes have been incomplete for a full timer period. The
    /// ballot aborts the transaction, unless phase 1 finds that every resource manager has voted to commit.
    pub(super) fn on_votes_timeout(&mut self, cx: &mut impl Context<Self>) {
        self.armed.votes = false;
        let mut last = None;
        while let Some(tx) = self.next_where(last, |phase| *phase == Phase::Voting) {
            last = Some(tx);
            let waited = self
                .transaction_mut(tx)
                .is_some_and(|it| core::mem::replace(&mut it.phase_timer_expired, true));
            if waited {
                self.begin_ballot(tx, cx);
            }
        }
        self.set_timers(cx);
    }

    /// Handles the ballots that have been in the same phase for a full timer period. If we were preempted, we
    /// retry with a higher ballot. If a takeover has not reached a majority, we give it up.
    pub(super) fn on_ballot_timeout(&mut self, cx: &mut impl Context<Self>) {
        self.armed.ballot = false;
        let mut last = None;
        while let Some(tx) =
            self.next_where(last, |phase| !matches!(phase, Phase::Voting | Phase::Decided(_)))
        {
            last = Some(tx);
            let Some(transaction) = self.transaction_mut(tx) else { continue };
            if !core::mem::replace(&mut transaction.phase_timer_expired, true) {
                continue;
            }
            match transaction.phase {
                Phase::Preempted { .. } => self.begin_ballot(tx, cx),
                // No majority has answered our takeover. Dropping it is safe, because a later takeover uses a
                // new ballot, so we cannot propose different votes in this one.
                _ if !transaction.begun_here => {
                    self.remove(tx);
                    cx.notify(Notice::GaveUp { tx });
                }
                _ => {}
            }
        }
        self.set_timers(cx);
    }

    /// The next transaction after `last` whose phase is `wanted`; the first such transaction for `None`.
    fn next_where(&self, last: Option<TxId>, wanted: impl Fn(&Phase) -> bool) -> Option<TxId> {
        let at = last.map_or(0, |last| self.transactions.partition_point(|it| it.tx <= last));
        self.transactions.iter().skip(at).find(|it| wanted(&it.phase)).map(|it| it.tx)
    }

    /// Allocates a value of the counter that is at least `least` and that we have never used, or
    /// returns `None` if the numbers are exhausted. The reservation is persisted first, so a message with the
    /// number is held back until a crash can no longer make us reuse it.
    pub(super) fn allocate_number(&mut self, least: u64, cx: &mut impl Context<Self>) -> Option<u64> {
        let number = self.next.max(least);
        if self.series.round(number) > MAX_ROUND {
            return None;
        }
        self.next = number.saturating_add(1);
        if number > self.reserved {
            let count = self.series.reservation(self.config.commit.numbers_reserved);
            self.reserved = number.saturating_add(count.saturating_sub(1));
            self.persist_reserved(cx);
        }
        Some(number)
    }
}

/// Counts the votes that the acceptor at index `slot` has accepted in ballot 0. Returns `false` and changes
/// nothing if they contradict earlier reports or name an unknown resource manager.
fn count_votes<W>(transaction: &mut Transaction<W>, slot: usize, votes: &Votes) -> bool {
    let fits = votes.iter().all(|(manager, vote)| {
        let branch = transaction.branches.iter().find(|branch| branch.node == *manager);
        branch.is_some_and(|branch| branch.vote.is_none_or(|known| known.vote == *vote))
    });
    if fits {
        for (manager, vote) in votes {
            if let Some(branch) = transaction.branches.iter_mut().find(|branch| branch.node == *manager) {
                branch.vote = Some(Accepted { ballot: Ballot::ZERO, vote: *vote });
                branch.by.insert(slot);
            }
        }
    }
    fits
}

/// The outcome that ballot 0 has chosen, if any. It is an abort as soon as a majority of acceptors has
/// accepted one "no", and a commit once a majority has accepted each resource manager's vote.
fn chosen_outcome<W>(transaction: &Transaction<W>, quorum: usize) -> Option<Outcome> {
    let mut chosen = transaction.branches.iter().map(|branch| branch.by.len() >= quorum);
    let refused =
        transaction.branches.iter().any(|branch| branch.by.len() >= quorum && branch.has_vote(Vote::No));
    match refused {
        true => Some(Outcome::Abort),
        false => chosen.all(|chosen| chosen).then_some(Outcome::Commit),
    }
}
