//! Information about failed calls for operators: the error message of each step, and the number of sagas that
//! are retrying it.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::sync::Arc;

use super::lanes::{LaneId, Lanes};
use super::state::INTERRUPTED;
use super::{Config, Engine, Event, MAX_NAME_BYTES, Plan, Retained, Workflow};
use crate::machine::Context;
use crate::saga::{Action, SagaId, StepId, StepSet};

/// Separates a step's own error from the error of its compensation, when both are stored in one message.
const SEPARATOR: &str = "; its compensation: ";
/// The error message that we store for a step that has answered "not yet". The events that record a pause
/// cannot clear the error, so we store this marker, and reports leave it out.
pub const NOT_YET: &str = "(not yet)";

impl Engine {
    /// Records that a call was cut off by a restart or a change of leader.
    pub(super) fn interrupt(&mut self, id: SagaId, step: StepId, cx: &mut impl Context<Self>) {
        let Some(saga) = self.sagas.get_mut(&id) else { return };
        let error = saga.state.error_after(step, INTERRUPTED);
        if *error == *INTERRUPTED || self.config.room_for_errors(&saga.state).is_none() {
            return self.record(id, Event::Interrupted(step), cx);
        }
        // An undo was interrupted, and the step's error says why the saga is being compensated. Replaying
        // `Event::Interrupted` would overwrite that error, so persist a copy of the saga that keeps both
        // messages.
        let state = Arc::make_mut(&mut saga.state);
        state.apply(&Event::Interrupted(step));
        state.change(step, |step| step.error = Some(error));
        self.copy(id, cx);
    }

    /// Each lane, with the number of sagas that retry its step.
    pub(crate) fn retrying_sagas(&self) -> impl Iterator<Item = (LaneId, usize)> {
        self.lanes.retrying()
    }
}

impl Retained {
    pub(super) fn end_pause_for_compensation(&mut self) {
        if self.state.progress.cause.is_some() && self.is_mistaken {
            self.is_mistaken = false;
            Arc::make_mut(&mut self.state).is_paused = false;
        }
    }

    /// Updates the metric `Lane::retrying` in each lane, so that it includes this saga exactly if the saga is
    /// retrying that lane's step.
    pub(super) fn count_retries(&mut self, config: &Config, lanes: &mut Lanes) {
        let plan = self.plan.as_ref().and_then(|plan| plan.get(config));
        let retried = plan.map_or(StepSet::EMPTY, |plan| self.state.retried_steps(plan));
        let before = core::mem::replace(&mut self.retried, retried);
        if before == retried {
            return;
        }
        // All items of a step share one lane. Collect the lanes in a set, so that the saga counts once even
        // if it retries several items.
        let lanes_of = |steps: StepSet| -> BTreeSet<LaneId> {
            steps.iter().filter_map(|step| LaneId::of(config, &self.state, step)).collect()
        };
        lanes_of(before).into_iter().for_each(|lane| lanes.add_retrying(lane, -1));
        lanes_of(retried).into_iter().for_each(|lane| lanes.add_retrying(lane, 1));
    }
}

impl Workflow {
    /// The error message to store for step `id` when its running call fails with `reason`.
    ///
    /// Normally that is just `reason`. But if the step never succeeded and its undo now fails, the existing
    /// message explains why the saga is being compensated, so we append `reason` to it. Both go into one
    /// string, because a second field would change the format that older releases read.
    pub(super) fn error_after(&self, id: StepId, reason: &str) -> Arc<str> {
        let reason = shortened(reason, MAX_NAME_BYTES);
        let undoing =
            self.step(id).filter(|step| step.running == Some(Action::Undo) && step.result.is_none());
        let cause =
            undoing.and_then(|step| step.error.as_deref()?.split(SEPARATOR).next()).unwrap_or_default();
        if cause.is_empty() {
            return reason.into();
        }
        if reason.is_empty() || reason == NOT_YET || reason == cause {
            return cause.into();
        }
        let room = MAX_NAME_BYTES - SEPARATOR.len();
        let cause = shortened(cause, room.saturating_sub(reason.len()).max(room / 2));
        shortened(&format!("{cause}{SEPARATOR}{reason}"), MAX_NAME_BYTES).into()
    }

    /// The steps that have a failed attempt and are still being tried: their next call is scheduled or
    /// running.
    fn retried_steps(&self, plan: &Plan) -> StepSet {
        if self.is_paused || self.is_held || self.steps.iter().all(|step| step.error.is_none()) {
            return StepSet::EMPTY;
        }
        let steps = self.progress.steps_to_call(&plan.definition);
        steps.iter().filter(|step| self.progress.failed_attempts.get(*step) > 0).collect()
    }
}

/// Truncates `text` to at most `max_bytes`, at a character boundary.
#[must_use]
pub fn shortened(text: &str, max_bytes: usize) -> &str {
    (0..=text.len().min(max_bytes)).rev().find_map(|end| text.get(..end)).unwrap_or_default()
}
