//! The invariants of one participant, as far as its own state shows them.

use super::progress::Saga;
use super::{GlobalSagaId, Participant};
use crate::Payload;

impl<D: Payload> Participant<D> {
    /// Checks the participant's own invariants.
    ///
    /// # Errors
    /// The violated invariant: a bug in this crate.
    pub fn check(&self) -> Result<(), &'static str> {
        let durable = !self.low_watermarks.is_empty() || !self.journal.is_empty();
        if !self.identified && (self.begun || durable) {
            return Err("a participant runs, or has durable state, without an identity");
        }
        // If `max_sagas` was lowered, we may have recovered more sagas than it allows. The limit on the log
        // does not hold then.
        let limited = self.sagas.len() <= self.config.max_sagas.saturating_mul(self.config.nodes.len());
        if self.begun && limited && self.log_entries() > self.config.log_limit() {
            return Err("the log is longer than its limit");
        }
        self.sagas.iter().try_for_each(|(name, saga)| self.check_saga(*name, saga))?;
        self.journal.check(self.sagas.iter().map(|(name, saga)| (*name, saga.log_index)))
    }

    pub(super) fn check_saga(&self, name: GlobalSagaId, saga: &Saga<D>) -> Result<(), &'static str> {
        if name.saga < self.low_watermark(name.initiator) {
            return Err("a saga below the low watermark is retained");
        }
        let (state, facts) = (&saga.state, &saga.state.facts);
        saga.attempts.check_length(state.failed_attempts.len())?;
        if saga.peers.iter().filter_map(|peer| peer.known).any(|known| !facts.includes(&known)) {
            return Err("a peer acknowledged facts that are unknown here");
        }
        let plan = self.definition(name);
        plan.map_or(Ok(()), |plan| state.check(plan, saga.own_steps))?;
        // A saga whose definition is missing is paused, and so is every saga before our first input. Such a
        // saga must have no attempts in progress.
        let running = plan.filter(|_| self.begun);
        let to_call = running.map(|plan| state.steps_to_call(plan, saga.own_steps)).unwrap_or_default();
        saga.attempts.check(to_call, state.direction())?;
        if running.is_some_and(|plan| state.decision(plan, saga.own_steps).is_some()) {
            return Err("a pending decision was not taken");
        }
        Ok(())
    }
}
