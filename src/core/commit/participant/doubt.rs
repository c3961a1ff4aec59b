//! Finds out the outcome of transactions that are in doubt. A participant that has voted yes must not decide
//! by itself, so it asks its coordinator, and then the other participants (cooperative termination).

use super::table::{Doubt, Lookup, State};
use super::{Notice, Participant, Rejection, Timer, reject};
use crate::Payload;
use crate::commit::ids::{Outcome, TxId};
use crate::commit::message::Message;
use crate::id::NodeId;
use crate::machine::Context;

impl<W: Payload> Participant<W> {
    pub(super) fn set_inquiry_timer(&mut self, cx: &mut impl Context<Self>) {
        if !core::mem::replace(&mut self.inquiry_timer_set, true) {
            cx.set_timer(Timer::Inquiry, self.config.resend_interval);
        }
    }

    /// Asks for the outcome of each transaction that has been in doubt for a full timer period. The first
    /// inquiry goes only to the coordinator. If that stays unanswered, the following ones also go to all
    /// peers.
    pub(super) fn on_inquiry_timeout(&mut self, cx: &mut impl Context<Self>) {
        let me = self.me;
        self.inquiry_timer_set = false;
        let mut last = None;
        while let Some(tx) = self.table.next_where(last, |state| matches!(state, State::Prepared { .. })) {
            last = Some(tx);
            self.inquiry_timer_set = true;
            let branch = self.table.branch_mut(tx);
            let Some(State::Prepared { request, doubt, .. }) = branch.map(|branch| &mut branch.state) else {
                continue;
            };
            match doubt {
                Doubt::Fresh => {
                    *doubt = Doubt::Waited;
                    continue;
                }
                Doubt::Waited => *doubt = Doubt::Inquired,
                Doubt::Inquired => {
                    // `InDoubt` only says that we are still waiting, so it need not wait for an fsync.
                    cx.notify_immediate(Notice::InDoubt { tx });
                    for peer in request.peers.iter().filter(|peer| **peer != me) {
                        cx.send(*peer, Message::InquirePeer { tx });
                    }
                }
            }
            cx.send(tx.coordinator, Message::Inquire { tx, mode: request.mode });
        }
        if self.inquiry_timer_set {
            cx.set_timer(Timer::Inquiry, self.config.resend_interval);
        }
    }

    /// Handles the answer to an inquiry, but only while the transaction is still in doubt. Once we have
    /// acknowledged an outcome, the coordinator may forget it and answer a delayed inquiry with the presumed
    /// outcome, which can be wrong.
    pub(super) fn on_answer(
        &mut self,
        from: NodeId,
        tx: TxId,
        outcome: Option<Outcome>,
        cx: &mut impl Context<Self>,
    ) {
        let found = self.table.find(tx);
        let branch = found.and_then(|place| self.table.at_mut(place));
        let Some(State::Prepared { request, doubt, .. }) = branch.map(|branch| &mut branch.state) else {
            return;
        };
        if from != tx.coordinator && !request.peers.contains(&from) {
            return reject(from, Rejection::NotAParticipant, cx);
        }
        match outcome {
            Some(outcome) => self.learn_and_acknowledge(found, tx, outcome, cx),
            // The coordinator is up and still collecting votes. Restart the wait, so that we do not ask the
            // peers: a peer that has not voted yet would abort.
            None if from == tx.coordinator => *doubt = Doubt::Fresh,
            None => {}
        }
    }

    /// Handles the news that the coordinator has written this node off. We only tell the application, and
    /// stay in doubt. If we treated it as an abort, we would pass that on to peers that ask, although the
    /// transaction may have committed.
    pub(super) fn on_written_off(&self, tx: TxId, cx: &mut impl Context<Self>) {
        if matches!(self.lookup(tx), Lookup::Found(State::Prepared { .. })) {
            cx.notify(Notice::WrittenOff { tx });
        }
    }

    /// Answers a peer that is in doubt (cooperative termination). If we have not voted yet, we abort. The
    /// transaction can then never commit, so the peer can abort too.
    pub(super) fn on_inquire_peer(&mut self, from: NodeId, tx: TxId, cx: &mut impl Context<Self>) {
        let outcome = match self.lookup_for_peer(tx, self.lookup(tx)) {
            Lookup::Unknown => {
                // Persist the abort before we answer, so that a prepare that arrives later gets a no vote,
                // even after a crash.
                self.persist_state(
                    tx,
                    State::Finished { outcome: Some(Outcome::Abort), heuristic_outcome: None },
                    cx,
                );
                Some(Outcome::Abort)
            }
            Lookup::Found(State::Preparing { request, .. }) if request.one_phase => {
                return reject(from, Rejection::NotAParticipant, cx);
            }
            Lookup::Found(State::Preparing { .. }) => {
                self.abort_unilaterally(tx, false, cx);
                Some(Outcome::Abort)
            }
            // We do not know the outcome. An operator's heuristic decision may be wrong, so we do not pass it
            // on, and a transaction below the low watermark may have ended either way.
            Lookup::Found(State::Prepared { .. }) | Lookup::BelowWatermark => None,
            Lookup::Found(State::Decided { outcome, .. }) => Some(*outcome),
            Lookup::Found(State::Finished { outcome, .. }) => *outcome,
        };
        cx.send(from, Message::Answer { tx, outcome });
    }
}
