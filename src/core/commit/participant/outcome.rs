//! The second phase: a participant learns the outcome, instructs its application, and acknowledges. Also the
//! heuristic decisions of operators.

use super::table::{Heuristic, Lookup, Place, State};
use super::vote::Refused;
use super::{Notice, Participant, Refusal, Rejection, reject};
use crate::Payload;
use crate::commit::ids::{Mode, Outcome, TxId};
use crate::commit::message::Message;
use crate::machine::Context;

impl<W: Payload> Participant<W> {
    /// Handles the coordinator's decision, which may be a duplicate.
    pub(super) fn on_decision(
        &mut self,
        tx: TxId,
        mode: Mode,
        outcome: Outcome,
        cx: &mut impl Context<Self>,
    ) {
        let mut heuristic_outcome = None;
        let found = self.table.find(tx);
        match self.lookup_for_peer(tx, self.table.lookup(tx, found)) {
            // We refuse the prepares of this store. Tombstones of its aborts would raise the low watermark into
            // its series, which locks the original store out. Should we accept a late prepare after all, our
            // inquiry gets the presumed abort. The other modes cannot do without the tombstone.
            Lookup::Unknown
                if outcome == Outcome::Abort
                    && mode == Mode::PresumedAbort
                    && self.table.knows_other_store(tx) => {}
            // The abort arrived before the prepare. Leave a tombstone, so that we vote no if the prepare
            // still arrives.
            Lookup::Unknown if outcome == Outcome::Abort => {
                self.persist_state(
                    tx,
                    State::Finished { outcome: Some(outcome), heuristic_outcome: None },
                    cx,
                );
            }
            Lookup::Found(State::Preparing { request, .. })
                if outcome == Outcome::Abort && !request.one_phase =>
            {
                self.learn(tx, outcome, cx);
            }
            Lookup::Found(State::Prepared { .. }) => {
                return self.learn_and_acknowledge(found, tx, outcome, cx);
            }
            Lookup::Found(State::Decided { outcome: known, heuristic_outcome: heuristic, .. })
                if *known == outcome =>
            {
                heuristic_outcome = *heuristic;
            }
            Lookup::Found(State::Finished { outcome: Some(known), heuristic_outcome: heuristic })
                if *known == outcome =>
            {
                heuristic_outcome = *heuristic;
            }
            Lookup::Found(State::Finished { outcome: None, .. }) if outcome == Outcome::Abort => {}
            Lookup::BelowWatermark => {}
            Lookup::Unknown | Lookup::Found(_) => {
                return reject(tx.coordinator, Rejection::Contradiction, cx);
            }
        }
        acknowledge(tx, mode, outcome, heuristic_outcome, cx);
    }

    /// Learns the outcome of a transaction in doubt, from the coordinator or a peer, and acknowledges it.
    pub(super) fn learn_and_acknowledge(
        &mut self,
        found: Option<Place>,
        tx: TxId,
        outcome: Outcome,
        cx: &mut impl Context<Self>,
    ) {
        if let Some((mode, heuristic_outcome)) = found.and_then(|place| self.learn_at(place, tx, outcome, cx))
        {
            acknowledge(tx, mode, outcome, heuristic_outcome, cx);
        }
    }

    /// Persists the outcome of a transaction that is preparing or in doubt, and tells the application to
    /// commit or abort. Returns what the caller needs for the acknowledgement: the mode, and the operator's
    /// heuristic decision if it contradicts the outcome.
    pub(super) fn learn(
        &mut self,
        tx: TxId,
        outcome: Outcome,
        cx: &mut impl Context<Self>,
    ) -> Option<(Mode, Option<Outcome>)> {
        let place = self.table.find(tx)?;
        self.learn_at(place, tx, outcome, cx)
    }

    /// Like [`learn`](Self::learn), for a caller that has already looked up the transaction's `Place` in the
    /// table.
    #[inline]
    fn learn_at(
        &mut self,
        place: Place,
        tx: TxId,
        outcome: Outcome,
        cx: &mut impl Context<Self>,
    ) -> Option<(Mode, Option<Outcome>)> {
        let (State::Preparing { request, .. } | State::Prepared { request, heuristic: None, .. }) =
            &self.table.at(place)?.state
        else {
            return self.learn_resolved(tx, outcome, cx);
        };
        let (mode, position) = (request.mode, self.journal.next_index());
        let work = (outcome == Outcome::Commit).then(|| request.work.clone());
        let told = work.clone();
        let state = State::Decided { outcome, heuristic_outcome: None, done: false, position, work };
        self.persist_state_at(place, tx, state, cx);
        cx.notify(outcome_notice(tx, outcome, position, told, false));
        Some((mode, None))
    }

    /// Persists the real outcome of a transaction that an operator has already decided heuristically, and
    /// reports damage if the two differ.
    #[cold]
    fn learn_resolved(
        &mut self,
        tx: TxId,
        outcome: Outcome,
        cx: &mut impl Context<Self>,
    ) -> Option<(Mode, Option<Outcome>)> {
        let Lookup::Found(State::Prepared { request, heuristic: Some(heuristic), .. }) = self.lookup(tx)
        else {
            return None;
        };
        let mode = request.mode;
        let work = |outcome| (outcome == Outcome::Commit).then(|| request.work.clone());
        let state = match *heuristic {
            Heuristic { outcome: heuristic_outcome, done: true, .. } if heuristic_outcome == outcome => {
                State::Finished { outcome: Some(outcome), heuristic_outcome: None }
            }
            Heuristic { outcome: heuristic_outcome, position, .. } if heuristic_outcome == outcome => {
                State::Decided {
                    outcome,
                    heuristic_outcome: None,
                    done: false,
                    position,
                    work: work(outcome),
                }
            }
            // The operator's decision was wrong. Stay in `Decided` until the application confirms that it has
            // handled the damage, even if it has already carried out that decision. Keep the old `position`,
            // because the application would otherwise mistake a redelivered instruction for a new one.
            Heuristic { outcome: heuristic_outcome, position, done } => {
                let work = work(heuristic_outcome).filter(|_| !done);
                State::Decided { outcome, heuristic_outcome: Some(heuristic_outcome), done, position, work }
            }
        };
        let heuristic_outcome = Some(heuristic.outcome).filter(|took| *took != outcome);
        self.persist_state(tx, state, cx);
        if let Some(heuristic_outcome) = heuristic_outcome {
            cx.notify(Notice::HeuristicDamage { tx, heuristic_outcome, outcome });
        }
        Some((mode, heuristic_outcome))
    }

    /// Whether we have told the application to commit or abort `tx`, and it has not yet confirmed that it
    /// did.
    pub(in crate::commit) fn has_unapplied_outcome(&self, tx: TxId) -> bool {
        match self.lookup(tx) {
            Lookup::Found(State::Decided { done, .. }) => !done,
            Lookup::Found(State::Prepared { heuristic: Some(heuristic), .. }) => !heuristic.done,
            Lookup::Found(_) | Lookup::BelowWatermark | Lookup::Unknown => false,
        }
    }

    /// The heuristic decision that contradicts the outcome, if one is known.
    pub(in crate::commit) fn heuristic_outcome(&self, tx: TxId) -> Option<Outcome> {
        match self.lookup(tx) {
            Lookup::Found(
                State::Decided { heuristic_outcome, .. } | State::Finished { heuristic_outcome, .. },
            ) => *heuristic_outcome,
            Lookup::Found(_) | Lookup::BelowWatermark | Lookup::Unknown => None,
        }
    }

    /// Tells the application to commit or abort `tx`, according to the stored outcome or heuristic decision,
    /// and reports any heuristic damage. With damage, the instruction is left out if the application has
    /// already carried it out.
    pub(in crate::commit) fn notify_outcome(&self, tx: TxId, cx: &mut impl Context<Self>) {
        let (carry_out, position, work, heuristic, done, damage) = match self.lookup(tx) {
            Lookup::Found(State::Decided { outcome, heuristic_outcome, done, position, work }) => {
                let done = *done || (heuristic_outcome.is_some() && *position <= self.applied);
                let damage = heuristic_outcome.map(|took| (took, *outcome));
                // With damage, the instruction is the operator's decision. A crash may have lost the first
                // notice of it, so this one must be marked too. Otherwise the application would take it for
                // the outcome of the transaction.
                let heuristic = heuristic_outcome.is_some();
                (heuristic_outcome.unwrap_or(*outcome), *position, work.as_ref(), heuristic, done, damage)
            }
            Lookup::Found(State::Prepared { request, heuristic: Some(heuristic), .. }) => {
                (heuristic.outcome, heuristic.position, Some(&request.work), true, false, None)
            }
            Lookup::Found(_) | Lookup::BelowWatermark | Lookup::Unknown => return,
        };
        if !done {
            cx.notify(outcome_notice(tx, carry_out, position, work.cloned(), heuristic));
        }
        if let Some((heuristic_outcome, outcome)) = damage {
            cx.notify(Notice::HeuristicDamage { tx, heuristic_outcome, outcome });
        }
    }

    /// Handles `Request::Done`: the application has durably committed or aborted, as instructed.
    pub(super) fn done(&mut self, tx: TxId, cx: &mut impl Context<Self>) -> Result<(), Refused> {
        let Some(place) = self.table.find(tx) else { return Err((tx, Refusal::NotDecided)) };
        match self.table.at(place).map(|branch| &branch.state) {
            Some(State::Decided { outcome, heuristic_outcome, .. }) => {
                let state =
                    State::Finished { outcome: Some(*outcome), heuristic_outcome: *heuristic_outcome };
                self.persist_state_at(place, tx, state, cx);
            }
            Some(State::Prepared { request, heuristic: Some(heuristic), doubt }) if !heuristic.done => {
                let heuristic = Some(Heuristic { done: true, ..*heuristic });
                let state = State::Prepared { request: request.clone(), heuristic, doubt: *doubt };
                self.persist_state(tx, state, cx);
            }
            // The application confirms a report of damage that we repeated after a restart.
            Some(State::Finished { heuristic_outcome: Some(_), .. }) => {}
            _ => return Err((tx, Refusal::NotDecided)),
        }
        Ok(())
    }

    /// Finishes a decided transaction whose outcome, according to an operator, can never be carried out here.
    /// This is recorded as heuristic damage, as if the operator had chosen the opposite outcome.
    pub(in crate::commit) fn give_up(
        &mut self,
        tx: TxId,
        cx: &mut impl Context<Self>,
    ) -> Result<(), Refused> {
        let Lookup::Found(State::Decided { outcome, heuristic_outcome: None, .. }) = self.lookup(tx) else {
            return Err((tx, Refusal::NotDecided));
        };
        let outcome = *outcome;
        self.check_resolve_limit(tx)?;
        self.persist_state(
            tx,
            State::Finished { outcome: Some(outcome), heuristic_outcome: Some(outcome.opposite()) },
            cx,
        );
        Ok(())
    }

    /// Checks whether one more heuristic decision can be remembered.
    fn check_resolve_limit(&self, tx: TxId) -> Result<(), Refused> {
        if self.table.counts.resolved < self.config.max_tombstones {
            Ok(())
        } else {
            Err((tx, Refusal::TooManyResolved))
        }
    }

    /// Handles `Request::Forget`, which drops a heuristic decision. If the real outcome is known, we stop
    /// reporting the damage. If we are still in doubt and the application has carried out the decision, we
    /// stop inquiring and treat the decision as the outcome from now on.
    pub(in crate::commit) fn forget(&mut self, tx: TxId, cx: &mut impl Context<Self>) -> Result<(), Refused> {
        let outcome = match self.lookup(tx) {
            Lookup::Found(State::Finished { outcome, heuristic_outcome: Some(_) }) => *outcome,
            Lookup::Found(State::Prepared {
                heuristic: Some(Heuristic { outcome, done: true, .. }), ..
            }) => Some(*outcome),
            _ => return Err((tx, Refusal::NothingToForget)),
        };
        self.persist_state(tx, State::Finished { outcome, heuristic_outcome: None }, cx);
        Ok(())
    }

    /// An operator decides a transaction in doubt. The participant keeps asking for the outcome, to detect damage.
    pub(in crate::commit) fn resolve(
        &mut self,
        tx: TxId,
        outcome: Outcome,
        cx: &mut impl Context<Self>,
    ) -> Result<(), Refused> {
        let Lookup::Found(State::Prepared { request, heuristic: None, doubt }) = self.lookup(tx) else {
            return Err((tx, Refusal::NotInDoubt));
        };
        self.check_resolve_limit(tx)?;
        let heuristic = Some(Heuristic { outcome, position: self.journal.next_index(), done: false });
        let state = State::Prepared { request: request.clone(), heuristic, doubt: *doubt };
        self.persist_state(tx, state, cx);
        self.notify_outcome(tx, cx);
        Ok(())
    }

    /// Handles `Request::QueryOutcome`. If we refuse it, `record_leftover` follows.
    pub(super) fn query_outcome(&self, tx: TxId, cx: &mut impl Context<Self>) -> Result<(), Refused> {
        match self.lookup(tx) {
            Lookup::Found(State::Preparing { .. } | State::Prepared { heuristic: None, .. }) => {
                cx.notify(Notice::Undecided { tx });
            }
            Lookup::Found(State::Prepared { .. } | State::Decided { .. }) => self.notify_outcome(tx, cx),
            Lookup::Unknown | Lookup::Found(State::Finished { .. }) | Lookup::BelowWatermark => {
                return Err((tx, Refusal::AlreadyFinished));
            }
        }
        Ok(())
    }
}

/// Builds the `Commit` or `Abort` notice that tells the application to carry out `outcome`.
fn outcome_notice<W: Payload>(
    tx: TxId,
    outcome: Outcome,
    position: u64,
    work: Option<W>,
    heuristic: bool,
) -> Notice<W> {
    match work {
        Some(work) if outcome == Outcome::Commit => Notice::Commit { tx, position, work, heuristic },
        _ => Notice::Abort { tx, position, heuristic },
    }
}

/// Sends an acknowledgement if `mode` requires one for this outcome, or if there is heuristic damage to
/// report.
fn acknowledge<W: Payload>(
    tx: TxId,
    mode: Mode,
    outcome: Outcome,
    heuristic_outcome: Option<Outcome>,
    cx: &mut impl Context<Participant<W>>,
) {
    if heuristic_outcome.is_some() || mode.requires_acknowledgement(outcome) {
        cx.send(tx.coordinator, Message::Acknowledge { tx, heuristic_outcome });
    }
}
