//! What a replica asks of its engine when the leadership moves. These methods record nothing: the next request acts on them.
#![cfg_attr(not(all(feature = "raft", feature = "wire")), allow(dead_code, reason = "only a replica asks"))]

use alloc::sync::Arc;

use super::lanes::LaneId;
use super::{Drain, Engine, WallTime};
use crate::machine::Context;
use crate::saga::{Action, SagaId, StepId};

/// A step that stalls its node causes elections itself. After this many calls its restarts count again, so that it ends.
const SPARED_CALLS_MAX: u32 = 1000;

/// A call that has ended with its leadership, and not with its process.
pub(crate) type SurvivedCall = (SagaId, StepId, Action);

/// The calls that an engine withholds before a hand-over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hold<'a> {
    Nothing,
    /// New calls in these lanes.
    Lanes(&'a [LaneId]),
    /// New calls of steps that run at most once. The lanes that were held remain so.
    SingleCalls,
    NewCalls,
    /// The running calls too: they end as those that outlast a graceful stop.
    AllCalls,
}

impl Engine {
    /// Replaces any earlier hold, and any drain.
    pub(crate) fn hold(&mut self, hold: Hold<'_>) {
        match hold {
            Hold::Lanes(lanes) => self.lanes.hold(lanes),
            Hold::SingleCalls => {}
            Hold::Nothing | Hold::NewCalls | Hold::AllCalls => self.lanes.hold(&[]),
        }
        self.lanes.holds_single_calls = matches!(hold, Hold::SingleCalls);
        self.drain = match hold {
            Hold::Nothing | Hold::Lanes(_) | Hold::SingleCalls => Drain::NotRequested,
            Hold::NewCalls => Drain::AwaitsCalls { until: None },
            Hold::AllCalls => Drain::AwaitsCalls { until: Some(WallTime(0)) },
        };
    }

    /// Whether a call runs that no successor may repeat.
    pub(crate) fn runs_single_call(&self) -> bool {
        self.lanes.running().any(|(id, step)| {
            let action = self.sagas.get(&id).and_then(|saga| saga.state.step(step)?.running);
            action == Some(Action::Do) && self.is_at_most_once(id, step)
        })
    }

    pub(crate) fn holds_lane(&self, lane: LaneId) -> bool {
        self.lanes.is_held(lane)
    }

    pub(crate) fn runs_call_in(&self, lane: LaneId) -> bool {
        self.lanes.runs_call_in(lane)
    }

    /// Whether a call runs in a [held lane](Hold::Lanes).
    pub(crate) fn runs_held_call(&self) -> bool {
        self.lanes.runs_held_call()
    }

    /// Whether a call runs in a held lane whose step runs at most once.
    pub(crate) fn runs_held_single_call(&self) -> bool {
        self.lanes.runs_held_single_call()
    }

    /// Whether the running call of `step` follows no failure of its saga in the same lane. All items of a step share one lane.
    pub(crate) fn is_first_attempt(&self, id: SagaId, step: StepId) -> bool {
        let Some((saga, _)) = self.planned(id) else { return false };
        // An operator's retry resets the failed attempts, but not the calls.
        if saga.step(step).is_some_and(|step| step.running == Some(Action::Do) && step.calls > 1) {
            return false;
        }
        let lane = LaneId::of(&self.config, saga, step);
        let mut attempts = saga.progress.failed_attempts.iter().zip((0..).map(StepId));
        !attempts.any(|(failed, other)| failed > 0 && LaneId::of(&self.config, saga, other) == lane)
    }

    /// Takes back the restart that each of these calls has counted. Their outcomes stay unknown.
    pub(crate) fn spare(&mut self, calls: &[SurvivedCall]) {
        self.survived.extend_from_slice(calls);
    }

    pub(super) fn spare_survived_calls(&mut self, cx: &mut impl Context<Self>) {
        for (id, step, action) in core::mem::take(&mut self.survived) {
            // Only its restart bars the second call of such a step.
            let is_single = action == Action::Do && self.is_at_most_once(id, step);
            let counts = self.planned(id).is_some_and(|(saga, plan)| {
                saga.progress.direction() == action
                    && self.config.room_for_errors(saga).is_some()
                    && saga.progress.steps_to_call(&plan.definition).contains(step)
                    && saga.step(step).is_some_and(|step| step.restarts > 0 && step.calls <= SPARED_CALLS_MAX)
            });
            let Some(saga) = self.sagas.get_mut(&id).filter(|_| counts && !is_single) else { continue };
            Arc::make_mut(&mut saga.state)
                .change(step, |step| step.restarts = step.restarts.saturating_sub(1));
            // Every release reads a copy alike, so it needs no level.
            self.copy(id, cx);
        }
    }

    pub(super) fn is_at_most_once(&self, id: SagaId, step: StepId) -> bool {
        self.planned(id).and_then(|(_, plan)| plan.step(step)).is_some_and(|step| step.is_at_most_once)
    }
}
