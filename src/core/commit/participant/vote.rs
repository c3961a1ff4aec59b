//! The first phase (voting): a participant asks its application to prepare, and persists the vote before it sends it.

use super::table::{Counts, Lookup, PrepareRequest, State};
use super::{Notice, Participant, Refusal, Rejection, Timer, reject};
use crate::Payload;
use crate::commit::ids::{Outcome, TxId, Vote};
use crate::commit::message::Message;
use crate::machine::Context;

/// The transaction of a refused request, and the reason.
pub(super) type Refused = (TxId, Refusal);

impl<W: Payload> Participant<W> {
    /// Handles a prepare. It may be a duplicate, or arrive long after the transaction finished.
    pub(super) fn on_prepare(&mut self, tx: TxId, request: PrepareRequest<W>, cx: &mut impl Context<Self>) {
        let one_phase = request.one_phase;
        match self.lookup_for_peer(tx, self.lookup(tx)) {
            Lookup::Unknown | Lookup::BelowWatermark if self.table.knows_other_store(tx) => {
                reject(tx.coordinator, Rejection::OtherStore, cx);
                cx.send(tx.coordinator, Message::OtherStore { tx });
            }
            Lookup::Unknown if self.has_room_for(&request) => self.notify_prepare(tx, request, cx),
            Lookup::Unknown => self.refuse(tx, one_phase, cx),
            Lookup::Found(State::Preparing { .. }) => {}
            Lookup::Found(State::Prepared { .. }) if one_phase => {
                reject(tx.coordinator, Rejection::Contradiction, cx);
            }
            Lookup::Found(State::Prepared { .. }) => send_vote(tx, Vote::Yes, cx),
            Lookup::Found(
                State::Decided { outcome, heuristic_outcome, .. }
                | State::Finished { outcome: Some(outcome), heuristic_outcome },
            ) => {
                match *outcome {
                    outcome if one_phase => send_answer(tx, Some(outcome), cx),
                    // An operator committed here, but the transaction aborted. Reply with the damage report
                    // instead of a no vote. The coordinator does not wait for a participant that voted no, so
                    // it could forget the transaction without ever hearing of the damage.
                    Outcome::Abort if heuristic_outcome.is_some() => {
                        cx.send(
                            tx.coordinator,
                            Message::Acknowledge { tx, heuristic_outcome: *heuristic_outcome },
                        );
                    }
                    Outcome::Abort => send_vote(tx, Vote::No, cx),
                    // The coordinator decided to commit, so it needs no vote.
                    Outcome::Commit => {}
                }
            }
            Lookup::Found(State::Finished { outcome: None, .. }) => send_vote(tx, Vote::ReadOnly, cx),
            Lookup::BelowWatermark if one_phase => send_answer(tx, None, cx),
            Lookup::BelowWatermark => reject(tx.coordinator, Rejection::TooLate, cx),
        }
    }

    fn has_room_for(&self, request: &PrepareRequest<W>) -> bool {
        let size = request.work.size_bytes();
        let Counts { bytes, live, .. } = self.table.counts;
        let crowded = bytes > 0 && bytes.saturating_add(size) > self.config.max_bytes;
        !crowded && size <= self.config.max_work_bytes && live < self.config.max_transactions
    }

    fn notify_prepare(&mut self, tx: TxId, ask: PrepareRequest<W>, cx: &mut impl Context<Self>) {
        let work = ask.work.clone();
        self.insert_preparing(tx, ask, cx);
        cx.notify(Notice::Prepare { tx, work });
        if !core::mem::replace(&mut self.prepare_timer_set, true) {
            cx.set_timer(Timer::Prepare, self.config.prepare_timeout);
        }
    }

    /// Aborts a transaction for which the application has prepared nothing.
    fn refuse(&mut self, tx: TxId, one_phase: bool, cx: &mut impl Context<Self>) {
        self.persist_state(
            tx,
            State::Finished { outcome: Some(Outcome::Abort), heuristic_outcome: None },
            cx,
        );
        send_abort(tx, one_phase, cx);
    }

    /// Handles the application's vote.
    pub(super) fn on_vote(
        &mut self,
        tx: TxId,
        given: Vote,
        cx: &mut impl Context<Self>,
    ) -> Result<(), Refused> {
        let found = self.table.find(tx);
        let one_phase = match self.table.lookup(tx, found) {
            Lookup::Found(State::Preparing { request, .. }) => request.one_phase,
            Lookup::Found(
                State::Decided { outcome: Outcome::Abort, .. }
                | State::Finished { outcome: Some(Outcome::Abort), .. },
            )
            | Lookup::BelowWatermark
            | Lookup::Unknown => return Err((tx, Refusal::NoVoteWanted)),
            Lookup::Found(State::Prepared { .. } | State::Decided { .. } | State::Finished { .. }) => {
                return Err((tx, Refusal::AlreadyVoted));
            }
        };
        match given {
            Vote::No => self.refuse(tx, one_phase, cx),
            Vote::Yes if one_phase => {
                self.learn(tx, Outcome::Commit, cx);
                send_answer(tx, Some(Outcome::Commit), cx);
            }
            Vote::ReadOnly if one_phase => {
                self.persist_state(
                    tx,
                    State::Finished { outcome: Some(Outcome::Commit), heuristic_outcome: None },
                    cx,
                );
                send_answer(tx, Some(Outcome::Commit), cx);
            }
            Vote::Yes => {
                // A yes vote promises that we can commit even after a crash. `cx.send` holds the vote back
                // until the record is durable.
                self.persist_prepared(found, tx, cx);
                send_vote(tx, given, cx);
                self.set_inquiry_timer(cx);
            }
            Vote::ReadOnly => {
                // Even a read-only vote leaves a durable tombstone. Otherwise a duplicate prepare would look
                // like a new transaction, and the application would be asked again.
                self.persist_state(tx, State::Finished { outcome: None, heuristic_outcome: None }, cx);
                send_vote(tx, given, cx);
            }
        }
        Ok(())
    }

    /// Handles `Request::Fail`. Unlike after a no vote, the application may have left partial work behind, so
    /// we also tell it to abort.
    pub(super) fn fail(&mut self, tx: TxId, cx: &mut impl Context<Self>) -> Result<(), Refused> {
        let Lookup::Found(State::Preparing { request, .. }) = self.lookup(tx) else {
            // We are not waiting for a vote. `on_vote` changes nothing in that case, and returns the right
            // refusal.
            return self.on_vote(tx, Vote::No, cx);
        };
        self.abort_unilaterally(tx, request.one_phase, cx);
        Ok(())
    }

    /// Aborts the transactions on which the application has not voted for at least a full timer period. A
    /// participant may abort on its own as long as it has not voted yes.
    pub(super) fn on_prepare_timeout(&mut self, cx: &mut impl Context<Self>) {
        let mut last = None;
        let mut left = false;
        self.prepare_timer_set = false;
        while let Some(tx) = self.table.next_where(last, |state| matches!(state, State::Preparing { .. })) {
            last = Some(tx);
            let branch = self.table.branch_mut(tx);
            let Some(State::Preparing { request, prepare_timer_expired }) =
                branch.map(|branch| &mut branch.state)
            else {
                continue;
            };
            if core::mem::replace(prepare_timer_expired, true) {
                let one_phase = request.one_phase;
                self.abort_unilaterally(tx, one_phase, cx);
            } else {
                left = true;
            }
        }
        self.prepare_timer_set = left;
        if left {
            cx.set_timer(Timer::Prepare, self.config.prepare_timeout);
        }
    }

    /// Aborts a transaction that the application was asked to prepare and this node has not voted for.
    pub(super) fn abort_unilaterally(&mut self, tx: TxId, one_phase: bool, cx: &mut impl Context<Self>) {
        self.learn(tx, Outcome::Abort, cx);
        send_abort(tx, one_phase, cx);
    }
}

fn send_abort<W: Payload>(tx: TxId, one_phase: bool, cx: &mut impl Context<Participant<W>>) {
    if one_phase { send_answer(tx, Some(Outcome::Abort), cx) } else { send_vote(tx, Vote::No, cx) }
}

fn send_vote<W: Payload>(tx: TxId, vote: Vote, cx: &mut impl Context<Participant<W>>) {
    cx.send(tx.coordinator, Message::Vote { tx, vote });
}

/// Answers a coordinator that left the decision to this node (one-phase commit).
fn send_answer<W: Payload>(tx: TxId, outcome: Option<Outcome>, cx: &mut impl Context<Participant<W>>) {
    cx.send(tx.coordinator, Message::Answer { tx, outcome });
}
