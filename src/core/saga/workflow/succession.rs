//! Support for a change of leader, used by `on_raft/saga/adapter`. Before a leadership transfer, the gateway
//! tells the engine to *hold* new calls, so that running ones can finish. After an election, it tells the
//! engine to *spare* calls that the election interrupted, so that they do not count towards `max_restarts`.
//!
//! The gateway calls these methods outside a request, so they write no records. The engine acts on them at
//! the next request. A *single call* is the call of a step that runs at most once, or has one attempt.
#![cfg_attr(not(all(feature = "raft", feature = "wire")), allow(dead_code, reason = "only a replica asks"))]

use alloc::sync::Arc;

use super::lanes::LaneId;
use super::{Drain, Engine, PlanStep, WallTime, Workflow};
use crate::machine::Context;
use crate::saga::{Action, SagaId, StepId};

/// Once a step has been called more often than this, elections count towards its `max_restarts` like crashes.
/// A step that stalls its node causes elections itself, and would otherwise be retried for ever.
const SPARED_CALLS_MAX: u32 = 1000;

/// A call that was interrupted because its node lost the leadership, and not because the process crashed.
pub(crate) type SurvivedCall = (SagaId, StepId, Action);

/// Which calls the engine holds back while the leader prepares to transfer its leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hold {
    Nothing,
    /// Make no new calls of steps that run at most once.
    SingleCalls,
    NewCalls,
    /// Make no new calls, and stop waiting for the running ones. As after the time limit of a graceful stop,
    /// their outcome is unknown, but they count as no restart.
    AllCalls,
}

impl Engine {
    /// Sets which calls are held back. This replaces the previous setting, and any `Command::Drain` in
    /// progress.
    pub(crate) fn hold(&mut self, hold: Hold) {
        self.lanes.holds_single_calls = matches!(hold, Hold::SingleCalls);
        self.drain = match hold {
            Hold::Nothing | Hold::SingleCalls => Drain::NotRequested,
            Hold::NewCalls => Drain::AwaitsCalls { until: None },
            Hold::AllCalls => Drain::AwaitsCalls { until: Some(WallTime(0)) },
        };
    }

    /// Whether an at-most-once step is running. A new leader could not retry it, so its outcome would remain
    /// unknown.
    pub(crate) fn runs_single_call(&self) -> bool {
        self.single_calls().next().is_some()
    }

    /// The running calls of such steps.
    pub(crate) fn single_calls(&self) -> impl Iterator<Item = (&Workflow, StepId)> {
        self.lanes.running().filter_map(|(id, step)| {
            let saga = &*self.sagas.get(&id)?.state;
            (saga.step(step)?.running == Some(Action::Do) && self.has_single_call(id, step))
                .then_some((saga, step))
        })
    }

    /// Whether the running call of `step` is the saga's first try at it. All items of a step share one lane
    /// and call the same service, so a failure of another item also makes this `false`.
    pub(crate) fn is_first_attempt(&self, id: SagaId, step: StepId) -> bool {
        let Some((saga, _)) = self.planned(id) else { return false };
        // `failed_attempts` is not enough to tell, because an operator's retry resets it. `calls` is never
        // reset.
        if saga.step(step).is_some_and(|step| step.running == Some(Action::Do) && step.calls > 1) {
            return false;
        }
        let lane = LaneId::of(&self.config, saga, step);
        let mut attempts = saga.progress.failed_attempts.iter().zip((0..).map(StepId));
        !attempts.any(|(failed, other)| failed > 0 && LaneId::of(&self.config, saga, other) == lane)
    }

    /// Notes that `calls` were interrupted by an election and not by a crash. The next request takes back the
    /// restart that was counted for each of them. Their outcomes remain unknown.
    pub(crate) fn spare(&mut self, calls: &[SurvivedCall]) {
        self.survived.extend_from_slice(calls);
    }

    pub(super) fn spare_survived_calls(&mut self, cx: &mut impl Context<Self>) {
        for (id, step, action) in core::mem::take(&mut self.survived) {
            // Never take back the restart of an at-most-once step. That count is the only thing that prevents
            // a second call.
            let is_single = action == Action::Do && self.has_single_call(id, step);
            let counts = self.planned(id).is_some_and(|(saga, plan)| {
                saga.progress.direction() == action
                    && self.config.room_for_errors(saga).is_some()
                    && saga.progress.steps_to_call(&plan.definition).contains(step)
                    && saga.step(step).is_some_and(|step| step.restarts > 0 && step.calls <= SPARED_CALLS_MAX)
            });
            let Some(saga) = self.sagas.get_mut(&id).filter(|_| counts && !is_single) else { continue };
            Arc::make_mut(&mut saga.state)
                .change(step, |step| step.restarts = step.restarts.saturating_sub(1));
            // No event lowers `restarts`, so persist a copy of the whole saga. Older releases can read that
            // too.
            self.copy(id, cx);
        }
    }

    fn has_single_call(&self, id: SagaId, step: StepId) -> bool {
        self.planned(id).and_then(|(_, plan)| plan.step(step)).is_some_and(PlanStep::has_single_call)
    }

    pub(super) fn is_at_most_once(&self, id: SagaId, step: StepId) -> bool {
        self.planned(id).and_then(|(_, plan)| plan.step(step)).is_some_and(|step| step.is_at_most_once)
    }
}
