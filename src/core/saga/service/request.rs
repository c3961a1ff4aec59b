//! Handles the application's reports about a key. A report usually answers a `Notice::Do` or `Notice::Undo`,
//! but may also come unasked, for example after an operator has acted by hand.

use super::{KeyRecord, Notice, Refusal, Request, Service, Stage};
use crate::Payload;
use crate::machine::Context;
use crate::saga::{Action, IdempotencyKey, Outcome};

impl<D: Payload> Service<D> {
    pub(super) fn on_request(&mut self, request: Request, cx: &mut impl Context<Self>) {
        let key = request.key();
        let said = match request {
            Request::Done { .. } => self.record_outcome(key, Stage::Done, cx),
            Request::Refused { .. } => self.record_outcome(key, Stage::Refused, cx),
            Request::Undone { .. } => self.record_outcome(key, Stage::Undone, cx),
            Request::Failed { .. } => self.fail(key, cx),
        };
        // `notify` holds the reply back until the earlier records are fsynced. A refusal has to wait too,
        // because it may be due to a record that a crash could still lose.
        cx.notify(match said {
            Ok(()) => Notice::Accepted { key },
            Err(reason) => Notice::Refused { key, reason },
        });
    }

    /// Records the final result of a key, and answers the call that waits for it.
    fn record_outcome(
        &mut self,
        key: IdempotencyKey,
        stage: Stage,
        cx: &mut impl Context<Self>,
    ) -> Result<(), Refusal> {
        let owner = self.owner_or_new(key.owner).ok_or(Refusal::Full)?;
        if key.saga < owner.low_watermark {
            return Err(Refusal::Forgotten);
        }
        let Some(known) = self.keys.get(&key).copied() else {
            if self.keys.len() >= self.config.max_keys {
                return Err(Refusal::Full);
            }
            self.update_owner(key.owner, owner, cx);
            self.set_stage(key, stage, cx);
            return Ok(());
        };
        if known.stage == stage {
            return Ok(());
        }
        check_transition(&known, stage)?;
        self.set_stage(key, stage, cx);
        let Some(awaited) = known.pending_call else { return Ok(()) };
        let outcome = match stage {
            Stage::Done => Outcome::Done,
            Stage::Undone => Outcome::Undone,
            Stage::Refused | Stage::Doing | Stage::Undoing => Outcome::Refused,
        };
        self.answer(awaited.answer(key, outcome), cx);
        Ok(())
    }

    /// Handles `Request::Failed`: answers the pending call so that the orchestrator retries. The stage of the
    /// key stays as it is, so the next call asks the application again.
    fn fail(&mut self, key: IdempotencyKey, cx: &mut impl Context<Self>) -> Result<(), Refusal> {
        let awaited = self.keys.get_mut(&key).and_then(|known| known.pending_call.take());
        let awaited = awaited.ok_or(Refusal::NotInProgress)?;
        let outcome = match awaited.action {
            Action::Do | Action::Probe => Outcome::RetryLater,
            Action::Undo => Outcome::Refused,
        };
        self.answer(awaited.answer(key, outcome), cx);
        Ok(())
    }
}

/// Checks that the application may report `stage` for a key whose current state is `known`.
fn check_transition(known: &KeyRecord, stage: Stage) -> Result<(), Refusal> {
    let at_work = known.pending_call.is_some();
    match (known.stage, stage) {
        (Stage::Doing, Stage::Done | Stage::Refused) | (Stage::Undoing | Stage::Done, Stage::Undone) => {
            Ok(())
        }
        (Stage::Doing, Stage::Undone) if !at_work => Ok(()),
        (Stage::Doing | Stage::Undoing, _) if at_work => Err(Refusal::InProgress),
        _ => Err(Refusal::Contradiction),
    }
}
