//! The acceptor's side of Paxos: promising, accepting and forgetting. A transaction has one Paxos instance
//! per resource manager, and each ballot covers all of them together.

use super::table::Lookup;
use super::{Acceptor, Notice, Timer, reject};
use crate::Payload;
use crate::commit::Rejection;
use crate::commit::ids::{Nodes, TxId, Vote};
use crate::commit::paxos::ballot::{Accepted, Ballot, Votes};
use crate::commit::paxos::manager::another_leader;
use crate::commit::paxos::message::Message;
use crate::id::NodeId;
use crate::machine::Context;

impl<W: Payload> Acceptor<W> {
    /// Handles a resource manager's vote, which is phase 2a of ballot 0 in the sender's own Paxos instance.
    ///
    /// To save fsyncs and messages, we keep votes in memory until we have all of them or one is a no. Then we
    /// persist them in one record and report them in one message. A vote counts as accepted only once it is
    /// reported, so a crash may safely lose the others.
    pub(super) fn on_vote(
        &mut self,
        from: NodeId,
        tx: TxId,
        managers: &Nodes,
        vote: Vote,
        cx: &mut impl Context<Self>,
    ) {
        match self.lookup(tx) {
            Lookup::Live(_) | Lookup::Unknown => {}
            // The vote was delayed. Ignore it, because it must not reopen a finished transaction.
            Lookup::Finished => return,
            Lookup::BelowWatermark => return reject(from, Rejection::TooLate, cx),
        }
        let most = self.config.commit.max_transactions;
        let Some(ballots) = self.find_or_insert(tx, managers.iter().copied(), most, cx) else { return };
        if !ballots.instances.iter().map(|(manager, _)| manager).eq(managers) {
            return reject(from, Rejection::Contradiction, cx);
        }
        // A manager's vote belongs to ballot 0. If we have promised a higher ballot to a leader, we must not
        // accept the vote any more. A higher ballot will decide the transaction instead.
        if ballots.promised > Ballot::ZERO {
            return;
        }
        let Some((_, accepted)) = ballots.instances.iter_mut().find(|(manager, _)| *manager == from) else {
            return;
        };
        if accepted.is_some_and(|accepted| accepted.vote != vote) {
            return reject(from, Rejection::Contradiction, cx);
        }
        if ballots.journal_index.is_none() {
            *accepted = Some(Accepted { ballot: Ballot::ZERO, vote });
            let missing = ballots.instances.iter().any(|(_, accepted)| accepted.is_none());
            if missing && vote != Vote::No {
                return;
            }
            self.record(tx, cx);
        }
        // Report the votes, even if we have done so before. In that case this vote is a duplicate or came
        // after a no, and the earlier report may have been lost.
        self.report(tx.coordinator, tx, Ballot::ZERO, cx);
    }

    /// Phase 1a: a leader asks for a promise.
    pub(super) fn on_phase1a(
        &mut self,
        from: NodeId,
        tx: TxId,
        ballot: Ballot,
        managers: &Nodes,
        cx: &mut impl Context<Self>,
    ) {
        if !self.join_ballot(from, tx, ballot, managers.iter().copied(), cx) {
            return;
        }
        let Some(ballots) = self.ballots_mut(tx) else { return };
        if ballot > ballots.promised {
            ballots.promised = ballot;
            // Persist the promise before `Phase1b` is sent, or a crash could make us accept a lower ballot
            // after all. The record also covers the ballot-0 votes that were only in memory, which `Phase1b`
            // reports.
            self.record(tx, cx);
        }
        let Some(ballots) = self.ballots_mut(tx) else { return };
        let accepted = ballots.instances.clone();
        cx.send(from, Message::Phase1b { tx, ballot, accepted });
    }

    /// Phase 2a: a leader proposes votes for all instances.
    pub(super) fn on_phase2a(
        &mut self,
        from: NodeId,
        tx: TxId,
        ballot: Ballot,
        votes: &Votes,
        cx: &mut impl Context<Self>,
    ) {
        if !self.join_ballot(from, tx, ballot, votes.iter().map(|(manager, _)| *manager), cx) {
            return;
        }
        let Some(ballots) = self.ballots_mut(tx) else { return };
        let proposed = |vote: &Vote| Accepted { ballot, vote: *vote };
        let mut both = ballots.instances.iter().zip(votes);
        let contradicts = both.any(|((_, accepted), (_, vote))| {
            accepted.is_some_and(|accepted| accepted.ballot == ballot && accepted != proposed(vote))
        });
        if contradicts {
            return reject(from, Rejection::Contradiction, cx);
        }
        let mut news = false;
        for ((_, accepted), (_, vote)) in ballots.instances.iter_mut().zip(votes) {
            let vote = proposed(vote);
            news |= accepted.replace(vote) != Some(vote);
        }
        if news {
            ballots.promised = ballot;
            self.record(tx, cx);
        }
        self.report(from, tx, ballot, cx);
    }

    /// Returns whether we may take part in a leader's `ballot`, and adds the transaction if it is new to us.
    /// Replies `Finished` if the transaction is over, and `Preempted` if we have promised a higher ballot.
    fn join_ballot(
        &mut self,
        from: NodeId,
        tx: TxId,
        ballot: Ballot,
        managers: impl Iterator<Item = NodeId> + Clone,
        cx: &mut impl Context<Self>,
    ) -> bool {
        match self.lookup(tx) {
            Lookup::Live(_) | Lookup::Unknown => {}
            Lookup::Finished => {
                cx.send(from, Message::Finished { tx });
                return false;
            }
            // Nobody can ever decide this transaction, so the leader that began it must stop waiting.
            Lookup::BelowWatermark if from == tx.coordinator && self.has_watermark_of_other_store(tx) => {
                reject(from, Rejection::OtherStore, cx);
                cx.send(from, Message::OtherStore { tx });
                return false;
            }
            Lookup::BelowWatermark => {
                reject(from, Rejection::TooLate, cx);
                return false;
            }
        }
        // Ballots get a higher table limit than votes. Stalled transactions are only cleared by a ballot, so
        // acceptors that votes have filled with different transactions would otherwise block each other for
        // ever.
        let most = self.config.max_open_transactions();
        let Some(ballots) = self.find_or_insert(tx, managers.clone(), most, cx) else { return false };
        if !ballots.instances.iter().map(|(manager, _)| *manager).eq(managers) {
            reject(from, Rejection::Contradiction, cx);
            return false;
        }
        // The Paxos promise: never take part in a ballot below one that we have promised.
        let promised = ballots.promised;
        if ballot < promised {
            cx.send(from, Message::Preempted { tx, ballot, promised });
        }
        ballot >= promised
    }

    /// Phase 2b: reports the votes accepted in `ballot`.
    fn report(&mut self, to: NodeId, tx: TxId, ballot: Ballot, cx: &mut impl Context<Self>) {
        let Some(ballots) = self.ballots_mut(tx) else { return };
        let accepted = ballots.instances.iter().filter_map(|(manager, accepted)| {
            accepted.filter(|accepted| accepted.ballot == ballot).map(|accepted| (*manager, accepted.vote))
        });
        let votes = accepted.collect();
        cx.send(to, Message::Phase2b { tx, ballot, votes });
    }

    /// Forgets everything about a transaction except that it is finished. Only delayed messages can still ask about it.
    pub(super) fn on_forget(&mut self, tx: TxId, cx: &mut impl Context<Self>) {
        if matches!(self.lookup(tx), Lookup::Live(_) | Lookup::Unknown) {
            self.mark_finished(tx);
            self.record_finished(tx, cx);
        }
    }

    pub(super) fn start(&mut self, cx: &mut impl Context<Self>) {
        if self.live > 0 {
            self.set_idle_timer(cx);
        }
    }

    pub(super) fn set_idle_timer(&mut self, cx: &mut impl Context<Self>) {
        if !core::mem::replace(&mut self.idle_timer_set, true) {
            cx.set_timer(Timer::Idle, self.config.idle_timeout);
        }
    }

    /// Asks a leader to finish each transaction about which we have heard nothing for a full timer period. We
    /// alternate between the transaction's coordinator and a random other leader.
    pub(super) fn on_idle_timeout(&mut self, cx: &mut impl Context<Self>) {
        for origin in &mut self.origins {
            let coordinator = origin.coordinator;
            for ballots in &mut origin.live {
                if !core::mem::replace(&mut ballots.idle, true) {
                    continue;
                }
                let tx = TxId { coordinator, number: ballots.number };
                // `Overdue` only says that we are still waiting, so it need not wait for an fsync.
                cx.notify_immediate(Notice::Overdue { tx });
                let other = core::mem::replace(&mut ballots.asked, true);
                let other =
                    if other { another_leader(&self.config, tx, |upto| cx.choose(upto)) } else { None };
                let managers = ballots.managers();
                cx.send(other.unwrap_or(coordinator), Message::Inquire { tx, managers });
                // After asking another leader, go back to the coordinator next time, in case it has
                // recovered.
                ballots.asked = other.is_none();
            }
        }
        self.idle_timer_set = self.live > 0;
        if self.idle_timer_set {
            cx.set_timer(Timer::Idle, self.config.idle_timeout);
        }
    }
}
