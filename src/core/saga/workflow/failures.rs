//! What failed calls leave for operators: the error of each step, and the number of sagas that retry it.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::sync::Arc;

use super::lanes::{LaneId, Lanes};
use super::state::INTERRUPTED;
use super::{Config, Engine, Event, MAX_NAME_BYTES, Plan, Retained, Workflow};
use crate::machine::Context;
use crate::saga::{Action, SagaId, StepId, StepSet};

/// Stands between the error of a step and that of its compensation.
const SEPARATOR: &str = "; its compensation: ";
/// The stored error of a step that has answered "not yet", because no event can remove an error. Reports omit it.
pub const NOT_YET: &str = "(not yet)";

impl Engine {
    /// Ends a call of an earlier run.
    pub(super) fn interrupt(&mut self, id: SagaId, step: StepId, cx: &mut impl Context<Self>) {
        let Some(saga) = self.sagas.get_mut(&id) else { return };
        let error = saga.state.error_after(step, INTERRUPTED);
        if *error == *INTERRUPTED || self.config.room_for_errors(&saga.state).is_none() {
            return self.record(id, Event::Interrupted(step), cx);
        }
        // The event would replace the error that has caused the compensation.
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

    /// Counts the saga in the lanes of the steps that it retries, and in no others.
    pub(super) fn count_retries(&mut self, config: &Config, lanes: &mut Lanes) {
        let plan = self.plan.as_ref().and_then(|plan| plan.get(config));
        let retried = plan.map_or(StepSet::EMPTY, |plan| self.state.retried_steps(plan));
        let before = core::mem::replace(&mut self.retried, retried);
        if before == retried {
            return;
        }
        // The items of a step share its lane, and their saga counts once.
        let lanes_of = |steps: StepSet| -> BTreeSet<LaneId> {
            steps.iter().filter_map(|step| LaneId::of(config, &self.state, step)).collect()
        };
        lanes_of(before).into_iter().for_each(|lane| lanes.add_retrying(lane, -1));
        lanes_of(retried).into_iter().for_each(|lane| lanes.add_retrying(lane, 1));
    }
}

impl Workflow {
    /// The error of a step whose running call ends for `reason`.
    ///
    /// The error of a step without a result explains why its saga is compensated, so a failing compensation only adds to it. Both
    /// share one text, which every release reads alike.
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

    /// The steps that have failed, and will be called again or are running again.
    fn retried_steps(&self, plan: &Plan) -> StepSet {
        if self.is_paused || self.steps.iter().all(|step| step.error.is_none()) {
            return StepSet::EMPTY;
        }
        let steps = self.progress.steps_to_call(&plan.definition);
        steps.iter().filter(|step| self.progress.failed_attempts.get(*step) > 0).collect()
    }
}

/// The longest beginning of `text` within `max_bytes`.
#[must_use]
pub fn shortened(text: &str, max_bytes: usize) -> &str {
    (0..=text.len().min(max_bytes)).rev().find_map(|end| text.get(..end)).unwrap_or_default()
}
