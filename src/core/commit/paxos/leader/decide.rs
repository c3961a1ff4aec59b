//! Outcomes: deciding, notifying, collecting acknowledgements, and forgetting.

use super::begin::send_decision;
use super::{Leader, Notice, Phase, Timer, Transaction, reject};
use crate::Payload;
use crate::commit::Rejection;
use crate::commit::congestion::short_period;
use crate::commit::ids::{Outcome, TxId, Vote};
use crate::commit::paxos::ballot::Ballot;
use crate::commit::paxos::message::Message;
use crate::id::NodeId;
use crate::machine::Context;

impl<W: Payload> Leader<W> {
    /// Announces the outcome that a majority of the acceptors has chosen. We need not persist it, because any
    /// leader can learn it from the acceptors.
    pub(super) fn decide(&mut self, tx: TxId, outcome: Outcome, cx: &mut impl Context<Self>) {
        if !self.congestion.is_idle()
            && let Some(voted) = self.position(tx).and_then(|at| self.transactions.get(at))
            && voted.phase == Phase::Voting
            && self.congestion.on_vote(&voted.managers(), voted.work_bytes(), voted.age, tx)
        {
            cx.set_timer(Timer::Resend, short_period(&self.config.commit));
        }
        let Some(mut transaction) = self.remove(tx) else { return };
        transaction.set_phase(Phase::Decided(outcome));
        // Drop the resource managers that need no decision: one that voted read-only has nothing to do, and
        // one that voted no has already aborted. Only a "no" from ballot 0 counts here. In a higher ballot it
        // may have been proposed by a leader, on behalf of a resource manager that is actually prepared.
        let own_no = |vote: Vote, ballot| vote == Vote::No && ballot == Ballot::ZERO;
        transaction.branches.retain(|branch| {
            branch.vote.is_none_or(|it| it.vote != Vote::ReadOnly && !own_no(it.vote, it.ballot))
        });
        send_decision(&transaction, cx);
        if tx.coordinator != self.me {
            // We took this transaction over, but the leader that began it may still be alive and waiting for
            // the outcome.
            cx.send(tx.coordinator, Message::Decision { tx, outcome });
        }
        cx.notify(Notice::Decided { tx, outcome });
        if outcome == Outcome::Commit && !transaction.branches.is_empty() {
            self.insert(transaction);
            self.set_timers(cx);
        } else {
            // There are no acknowledgements to wait for. An abort needs none (presumed abort): a resource
            // manager that asks later is told that the transaction is finished, and concludes that it
            // aborted.
            self.forget(tx, cx);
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
            // We persist no transactions, so only the `Forget` messages below end the repetition of this
            // report. They leave after the notice, so a crash that loses the notice loses them too.
            cx.notify(Notice::HeuristicDamage { tx, participant: from, heuristic_outcome });
        }
        let Some(transaction) = self.transaction_mut(tx) else { return };
        if !matches!(transaction.phase, Phase::Decided(_)) {
            return;
        }
        transaction.branches.retain(|branch| branch.node != from);
        if transaction.branches.is_empty() {
            self.remove(tx);
            self.forget(tx, cx);
        }
    }

    /// Handles the news that another leader has taken over `tx` and decided it. That leader collects the
    /// acknowledgements, so we only tell our application and drop the transaction.
    pub(super) fn on_decision(
        &mut self,
        from: NodeId,
        tx: TxId,
        outcome: Outcome,
        cx: &mut impl Context<Self>,
    ) {
        match self.phase(tx) {
            Some(Phase::Decided(known)) if known != outcome => reject(from, Rejection::Contradiction, cx),
            Some(Phase::Decided(_)) | None => {}
            Some(_) => {
                self.remove(tx);
                cx.notify(Notice::Decided { tx, outcome });
                cx.notify(Notice::Forgotten { tx });
            }
        }
    }

    /// An acceptor reports that the transaction is finished. Either it aborted, or all that voted yes have acknowledged
    /// the commit. So a resource manager that is still in doubt may presume that it aborted.
    pub(super) fn on_finished(&mut self, tx: TxId, cx: &mut impl Context<Self>) {
        let Some(transaction) = self.remove(tx) else { return };
        if !matches!(transaction.phase, Phase::Decided(_)) {
            for branch in &transaction.branches {
                cx.send(branch.node, Message::PresumedAbort { tx });
            }
            if transaction.begun_here {
                cx.notify(Notice::OutcomeUnknown { tx });
            }
        }
        self.forget(tx, cx);
    }

    pub(super) fn remove(&mut self, tx: TxId) -> Option<Transaction<W>> {
        let at = self.position(tx)?;
        self.drop_work(at);
        Some(self.transactions.remove(at))
    }

    /// Tells the acceptors to forget a transaction. We do not retransmit this, because an acceptor that
    /// misses it inquires after its idle timeout.
    fn forget(&self, tx: TxId, cx: &mut impl Context<Self>) {
        for acceptor in &self.config.acceptors {
            cx.send(*acceptor, Message::Forget { tx });
        }
        cx.notify(Notice::Forgotten { tx });
    }

    /// Drops the work of a transaction, since it will not be sent again.
    pub(super) fn drop_work(&mut self, at: usize) {
        let Some(transaction) = self.transactions.get_mut(at) else { return };
        for branch in &mut transaction.branches {
            if let Some(work) = branch.work.take() {
                self.bytes = self.bytes.saturating_sub(work.size_bytes());
            }
        }
    }
}
