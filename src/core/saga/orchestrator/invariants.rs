//! The invariants of one orchestrator, as far as its own state shows them.

use crate::Payload;
use crate::saga::progress::Saga;
use crate::saga::{Orchestrator, SagaId};

impl<D: Payload> Orchestrator<D> {
    /// Checks the orchestrator's own invariants.
    ///
    /// # Errors
    /// The violated invariant: a bug in this crate.
    pub fn check(&self) -> Result<(), &'static str> {
        let durable = self.epoch.0 > 0 || self.highest_forgotten.is_some() || !self.journal.is_empty();
        if !self.identified && durable {
            return Err("durable state exists without an identity");
        }
        if self.begun && (!self.identified || self.epoch < self.config.min_epoch) {
            return Err("an orchestrator runs without a durable identity or epoch");
        }
        if self.superseded.is_some_and(|later| later <= self.epoch || !self.begun) {
            return Err("an executor is superseded by an earlier epoch, or before it started");
        }
        let limited = self.sagas.len() <= self.config.max_sagas;
        if self.begun && limited && self.log_entries() > self.config.log_limit() {
            return Err("the log is longer than its limit");
        }
        self.sagas.iter().try_for_each(|(id, saga)| self.check_saga(*id, saga))?;
        self.journal.check(self.sagas.iter().map(|(id, saga)| (*id, saga.log_index)))
    }

    pub(super) fn check_saga(&self, id: SagaId, saga: &Saga<D>) -> Result<(), &'static str> {
        let (state, plan) = (&saga.state, self.definition(id));
        saga.attempts.check_length(state.failed_attempts.len())?;
        plan.map_or(Ok(()), |plan| state.check(plan))?;
        // A saga whose definition is missing is paused, and so is every saga before our first input. Such a
        // saga must have no attempts in progress.
        let running = plan.filter(|_| self.begun);
        let to_call = running.map(|plan| state.steps_to_call(plan)).unwrap_or_default();
        saga.attempts.check(to_call, state.direction())?;
        let waits = !to_call.is_empty() || !state.stuck.is_empty();
        if running.is_some_and(|plan| waits == state.end(plan).is_some()) {
            return Err("a saga makes no progress, but has not ended and is not stuck");
        }
        Ok(())
    }
}
