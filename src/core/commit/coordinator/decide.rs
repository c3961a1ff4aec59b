//! Counts votes, decides outcomes, processes acknowledgements, answers inquiries, and forgets finished transactions.

use super::begin::send_decision;
use super::turns::ask_next;
use super::{Coordinator, Entry, Notice, Phase, Refusal, Timer, Transaction, reject};
use crate::Payload;
use crate::commit::Rejection;
use crate::commit::congestion::short_period;
use crate::commit::ids::{Mode, Outcome, TxId, Vote};
use crate::commit::message::Message;
use crate::id::NodeId;
use crate::machine::Context;

impl<W: Payload> Coordinator<W> {
    /// Counts a participant's first vote. Ignores duplicates, and votes on transactions that are decided.
    pub(super) fn on_vote(&mut self, from: NodeId, tx: TxId, vote: Vote, cx: &mut impl Context<Self>) {
        let Some(at) = self.position(tx.number) else { return };
        let Some(transaction) = self.transactions.get_mut(at) else { return };
        match transaction.phase {
            Phase::Collecting => {}
            Phase::Decided(_) => return,
            Phase::OnePhase => return reject(from, Rejection::Misdirected, cx),
        }
        if transaction.unasked.contains(&from) {
            return reject(from, Rejection::Misdirected, cx);
        }
        let Some(branch) = transaction.branches.iter_mut().find(|branch| branch.node == from) else {
            return reject(from, Rejection::NotAParticipant, cx);
        };
        if branch.vote.is_some() {
            return;
        }
        branch.vote = Some(vote);
        if let Some(work) = branch.work.take() {
            self.bytes = self.bytes.saturating_sub(work.size_bytes());
            if self.congestion.on_vote(&[from], work.size_bytes(), transaction.age, tx) {
                cx.set_timer(Timer::Resend, short_period(&self.config));
            }
        }
        if vote == Vote::No {
            return self.abort(tx.number, cx);
        }
        ask_next(tx, transaction, cx);
        // A no vote aborts immediately (above), so if everybody has voted, all votes are yes or read-only.
        if transaction.branches.iter().all(|branch| branch.vote.is_some()) {
            self.decide(at, tx, Outcome::Commit, cx);
        }
    }

    /// Handles a participant's refusal of this store. We begin nothing new, but finish what we have decided.
    pub(super) fn on_other_store(&mut self, from: NodeId, tx: TxId, cx: &mut impl Context<Self>) {
        let Some(phase @ (Phase::Collecting | Phase::OnePhase)) = self.phase(tx) else { return };
        if self.participants(tx).all(|(node, _)| node != from) {
            return reject(from, Rejection::NotAParticipant, cx);
        }
        self.is_refused = true;
        cx.notify(Notice::StoreReplaced { tx, participant: from });
        // The refusal is no promise: after a rollback to an older release, the participant would accept a copy of
        // the prepare. So it must get the abort like any other, and in one phase it may yet commit.
        match phase {
            Phase::OnePhase => self.on_answer(from, tx, None, cx),
            Phase::Collecting | Phase::Decided(_) => self.abort(tx.number, cx),
        }
    }

    /// Aborts a transaction. Allowed only while it is collecting votes.
    pub(super) fn abort(&mut self, number: u64, cx: &mut impl Context<Self>) {
        let Some(at) = self.position(number) else { return };
        self.decide(at, self.tx(number), Outcome::Abort, cx);
    }

    fn decide(&mut self, at: usize, tx: TxId, outcome: Outcome, cx: &mut impl Context<Self>) {
        let Some(transaction) = self.transactions.get_mut(at) else { return };
        drop_work(transaction, &mut self.bytes);
        transaction.phase = Phase::Decided(outcome);
        transaction.unanswered = false;
        transaction.unasked.clear();
        transaction.is_new_turn = false;
        // Drop the participants that need no decision: one that voted no has already aborted, and one that
        // voted read-only has nothing to commit or undo.
        transaction.branches.retain(|branch| matches!(branch.vote, None | Some(Vote::Yes)));
        let awaited = transaction.mode.requires_acknowledgement(outcome) && !transaction.branches.is_empty();
        let recorded = transaction.journal_index.is_some();
        if awaited {
            // Persist the decision before announcing it. `cx.send` holds the messages below back until the
            // record is durable. Otherwise we could crash and then give another participant the opposite
            // outcome.
            self.record(at, cx);
        } else if recorded {
            // We need no acknowledgements, but the journal still lists the transaction as collecting votes,
            // so recovery would abort it. A single `Finished` record both stores the outcome and ends the
            // transaction. With presumed commit, this is the commit record.
            self.journal.append_event(Entry::Finished { tx, outcome }, cx);
        }
        if let Some(transaction) = self.transactions.get(at) {
            send_decision(tx, transaction, cx);
        }
        cx.notify(Notice::Decided { tx, outcome });
        if !awaited {
            self.forget(at, tx, cx);
        }
    }

    /// Removes a finished transaction. Any later inquiry about it is answered with the presumed outcome.
    fn forget(&mut self, at: usize, tx: TxId, cx: &mut impl Context<Self>) {
        let forgotten = self.transactions.remove(at);
        self.journal.release(forgotten.and_then(|transaction| transaction.journal_index));
        cx.notify(Notice::Forgotten { tx });
        self.cancel_unused_timers(cx);
    }

    /// Cancels the timers if no transaction needs them.
    fn cancel_unused_timers(&self, cx: &mut impl Context<Self>) {
        if self.transactions.is_empty() {
            cx.cancel_timer(Timer::Votes);
            if self.congestion.is_idle() {
                cx.cancel_timer(Timer::Resend);
            }
        }
    }

    pub(super) fn on_acknowledge(
        &mut self,
        from: NodeId,
        tx: TxId,
        heuristic_outcome: Option<Outcome>,
        cx: &mut impl Context<Self>,
    ) {
        if let Some(heuristic_outcome) = heuristic_outcome {
            // The notice must leave before the `Finished` record is written, because we then never ask this
            // participant again. If it waited for an earlier record, one fsync could cover both records, and
            // a crash could then lose the notice. `notify_immediate` is safe: the participant reports only
            // damage that is durable on its own disk, and the notice claims nothing about ours.
            cx.notify_immediate(Notice::HeuristicDamage { tx, participant: from, heuristic_outcome });
        }
        let Some(at) = self.position(tx.number) else { return };
        let Some(transaction) = self.transactions.get_mut(at) else { return };
        if transaction.phase == Phase::Collecting && heuristic_outcome == Some(Outcome::Commit) {
            // An operator committed at this participant, which then learned from a peer that the transaction
            // must abort, before we did. That peer will never vote yes, so treat the report as a no vote.
            return self.on_vote(from, tx, Vote::No, cx);
        }
        let Phase::Decided(outcome) = transaction.phase else { return };
        transaction.branches.retain(|branch| branch.node != from);
        if transaction.branches.is_empty() {
            self.journal.append_event(Entry::Finished { tx, outcome }, cx);
            self.forget(at, tx, cx);
        }
    }

    /// Stops waiting for one participant's acknowledgement, because an operator says that it will never come.
    pub(in crate::commit) fn abandon_participant(
        &mut self,
        tx: TxId,
        participant: NodeId,
        cx: &mut impl Context<Self>,
    ) -> Result<(), Refusal> {
        if !self.awaited(tx).any(|awaited| awaited == participant) {
            return Err(Refusal::NotAwaited);
        }
        let Some(at) = self.position(tx.number) else { return Err(Refusal::NotAwaited) };
        if let Some(transaction) = self.transactions.get_mut(at)
            && transaction.branches.len() > 1
        {
            transaction.branches.retain(|branch| branch.node != participant);
            // Persist the shorter list, which we do not do for an ordinary acknowledgement. After a crash, a
            // live participant would simply acknowledge again, but the operator would not know to repeat the
            // request.
            self.record(at, cx);
        } else {
            self.on_acknowledge(participant, tx, None, cx);
        }
        Ok(())
    }

    /// Answers a participant that is in doubt. If we do not know the transaction, we answer with the mode's
    /// presumed outcome. That is safe because we keep any other outcome until every participant that needs it
    /// has acknowledged it, and because transaction numbers are never reused. A written-off participant does
    /// not get here (see `write_off.rs`).
    pub(super) fn on_inquire(&mut self, from: NodeId, tx: TxId, mode: Mode, cx: &mut impl Context<Self>) {
        let outcome = match self.phase(tx) {
            Some(Phase::Decided(outcome)) => Some(outcome),
            Some(Phase::Collecting) => None,
            Some(Phase::OnePhase) => return reject(from, Rejection::Misdirected, cx),
            None => Some(mode.presumption()),
        };
        cx.send(from, Message::Answer { tx, outcome });
    }

    /// Handles the result of a one-phase commit, in which the only participant decides. `outcome` is `None`
    /// if that participant no longer remembers its decision, or has been written off.
    pub(super) fn on_answer(
        &mut self,
        from: NodeId,
        tx: TxId,
        outcome: Option<Outcome>,
        cx: &mut impl Context<Self>,
    ) {
        let Some(at) = self.position(tx.number) else { return };
        let Some(transaction) = self.transactions.get_mut(at) else { return };
        if transaction.phase != Phase::OnePhase {
            return reject(from, Rejection::Misdirected, cx);
        }
        if transaction.branches.iter().all(|branch| branch.node != from) {
            return reject(from, Rejection::NotAParticipant, cx);
        }
        for work in transaction.branches.iter().filter_map(|branch| branch.work.as_ref()) {
            if self.congestion.on_vote(&[from], work.size_bytes(), transaction.age, tx) {
                cx.set_timer(Timer::Resend, short_period(&self.config));
            }
        }
        drop_work(transaction, &mut self.bytes);
        cx.notify(match outcome {
            Some(outcome) => Notice::Decided { tx, outcome },
            None => Notice::OutcomeUnknown { tx },
        });
        self.forget(at, tx, cx);
    }
}

/// Drops the work of a decided transaction and subtracts it from `bytes`: no prepare will be sent again.
fn drop_work<W: Payload>(transaction: &mut Transaction<W>, bytes: &mut usize) {
    for branch in &mut transaction.branches {
        if let Some(work) = branch.work.take() {
            *bytes = bytes.saturating_sub(work.size_bytes());
        }
    }
}
