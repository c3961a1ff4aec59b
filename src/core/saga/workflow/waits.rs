//! Requests whose reply waits until their saga has *settled*: until it has ended, or is stuck or paused.
//!
//! Waits are not recorded. After a restart, the application repeats them like any request without a reply.

use alloc::sync::Arc;

use super::{Engine, Notice, Refusal, Retained, Status};
use crate::id::RequestId;
use crate::machine::Context;
use crate::saga::SagaId;

/// The most requests that wait for one saga. A further one displaces the oldest, whose caller is the most
/// likely to have given up.
pub(super) const MAX_WAITS: usize = 64;

impl Retained {
    /// A held saga has not settled, because it will run after its release.
    pub(super) fn has_settled(&self) -> bool {
        let status = self.state.status(self.plan.is_some());
        !matches!(status, Status::Running | Status::Compensating | Status::Held)
    }
}

impl Engine {
    /// Like `reply`, but an accepted request is answered only once its saga has settled.
    pub(super) fn reply_when_settled(
        &mut self,
        id: RequestId,
        outcome: Result<SagaId, Refusal>,
        cx: &mut impl Context<Self>,
    ) {
        let is_open = |saga: &SagaId| self.sagas.get(saga).is_some_and(|saga| !saga.has_settled());
        let Some(saga) = outcome.ok().filter(is_open) else { return self.reply(id, outcome, cx) };
        let waits = self.waits.entry(saga).or_default();
        if waits.len() == MAX_WAITS {
            cx.notify(Notice::Refused { id: waits.remove(0), reason: Refusal::TooManyWaits });
        }
        waits.push(id);
    }

    /// Answers the requests that wait for saga `id`, if it has settled.
    pub(super) fn answer_waits(&mut self, id: SagaId, cx: &mut impl Context<Self>) {
        if !self.waits.contains_key(&id) {
            return;
        }
        let Some(saga) = self.sagas.get(&id).filter(|saga| saga.has_settled()) else { return };
        for request in self.waits.remove(&id).unwrap_or_default() {
            cx.notify(Notice::Accepted { id: request, saga: Arc::clone(&saga.state) });
        }
    }
}
