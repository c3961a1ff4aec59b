//! Decides what a saga does next, from its durable state and the time alone. So a crash between any two records changes no
//! decision.

use super::clock::Clock;
use super::lanes::Urgency;
use super::{Config, Event, Plan, PlanStep, StepState, WallTime, Work, Workflow};
use crate::saga::attempts::AfterFailure;
use crate::saga::{Action, Cause, Event as Progress, Kind, StepId};

/// What is due for one step.
pub(super) enum Due {
    /// This event.
    Event(Event),
    /// A call, as soon as one is free.
    Call,
    /// Nothing before this time.
    At(WallTime),
    /// The answer to its call.
    Answer,
    /// A call, once the saga is no longer paused.
    Paused,
}

impl Workflow {
    /// The event that follows from this state without any input.
    pub(super) fn next_event(&self, plan: &Plan, config: &Config, clock: Clock) -> Option<Event> {
        if self.ended_at.is_some() {
            return None;
        }
        if self.deadline(plan, clock).is_some_and(|deadline| deadline <= clock.now) {
            return Some(Event::compensate(Cause::DeadlineExceeded));
        }
        if self.progress.steps_to_call(&plan.definition).is_empty() && self.stuck().is_empty() {
            return Some(Event::Ended(clock.now));
        }
        self.due(plan, config, clock).find_map(|(_, due)| match due {
            Due::Event(event) => Some(event),
            _ => None,
        })
    }

    /// The time at which the saga is compensated, while that is possible.
    pub(super) fn deadline(&self, plan: &Plan, clock: Clock) -> Option<WallTime> {
        let deadline = plan.definition.deadline()?;
        self.can_compensate(plan).then(|| clock.end_of(self.started_at, deadline))
    }

    /// The times that order a call which enters its [lane](super::lanes) now. It is late halfway to the deadline.
    ///
    /// Two calls keep their place, because omitting them saves no work. A step that may have had an effect needs its compensation
    /// anyway. And the call of the pivot ends the deadline, so it is never in vain.
    pub(super) fn urgency(&self, id: StepId, plan: &Plan, clock: Clock) -> Option<Urgency> {
        let deadline = self.deadline(plan, clock)?;
        let keeps_place = self.step(id)?.may_have_effect || plan.definition.pivot() == Some(id);
        let late_at = WallTime(clock.now.0.midpoint(deadline.0));
        (!keeps_place).then_some(Urgency { late_at, deadline })
    }

    /// Whether the compensation may still start.
    pub(super) fn can_compensate(&self, plan: &Plan) -> bool {
        self.progress.can_start_compensation(&plan.definition) || self.uncalled_pivot(plan).is_some()
    }

    /// The pivot, if it is its turn and no call of it has begun. An engine knows that, because it records each call before it leaves.
    pub(super) fn uncalled_pivot(&self, plan: &Plan) -> Option<StepId> {
        let pivot = plan.definition.pivot().filter(|pivot| plan.work(*pivot) == Some(Work::Call))?;
        if plan.step(pivot)?.is_imported {
            return None;
        }
        let was_called = self.effects().contains(pivot) || self.step(pivot)?.is_refused;
        (self.progress.is_pending(&plan.definition, pivot) && !was_called).then_some(pivot)
    }

    /// What is due for each step whose turn it is.
    pub(super) fn due(
        &self,
        plan: &Plan,
        config: &Config,
        clock: Clock,
    ) -> impl Iterator<Item = (StepId, Due)> {
        self.progress.steps_to_call(&plan.definition).iter().filter_map(move |id| {
            let step = self.step(id)?;
            let defined = plan.step(id)?;
            let due = if step.running.is_some() {
                Due::Answer
            } else if self.progress.cause.is_some() && (!step.may_have_effect || defined.lacks_undo) {
                Due::Event(Event::Progress(Progress::Undone(id)))
            } else if self.progress.cause.is_none() && self.skips(defined) {
                Due::Event(Event::Progress(Progress::Done(id)))
            } else if step.is_refused {
                Due::Event(self.after_refusal(id, defined.kind, defined.work))
            } else {
                match defined.work {
                    Work::Call => self.due_for_call(id, plan, config, clock)?,
                    work => due_for_wait(id, step, work, clock),
                }
            };
            Some((id, due))
        })
    }

    pub(super) fn skips(&self, step: &PlanStep) -> bool {
        let result = |id| self.step(id)?.result.as_ref();
        step.condition.as_ref().is_some_and(|condition| !condition.allows(result(condition.step)))
    }

    /// The step that `event` skips, if its signal has arrived early.
    pub(super) fn signal_skipped_by(&self, event: &Event, plan: &Plan) -> Option<StepId> {
        // After a crash, the compensation can start between the result of a condition and the skip.
        let Event::Progress(Progress::Done(id) | Progress::Undone(id)) = *event else { return None };
        // Later steps may have run on a signal that an earlier release has retained. Their conditions must not change.
        let is_pending = !self.progress.done.contains(id);
        (is_pending && self.step(id)?.result.is_some() && self.skips(plan.step(id)?)).then_some(id)
    }

    fn after_refusal(&self, id: StepId, kind: Kind, work: Work) -> Event {
        match (self.progress.direction(), kind) {
            (Action::Do, Kind::Compensatable) if work != Work::Call => {
                Event::compensate(Cause::DeadlineExceeded)
            }
            // The step itself is compensated too, if an earlier call may have had an effect.
            (Action::Do, Kind::Compensatable) => Event::compensate(Cause::Refused(id)),
            (Action::Do, Kind::Pivot) => Event::Progress(Progress::Refused(id)),
            _ => Event::Progress(Progress::Stuck(id)),
        }
    }

    fn due_for_call(&self, id: StepId, plan: &Plan, config: &Config, clock: Clock) -> Option<Due> {
        let (step, defined, direction) =
            (self.step(id)?, plan.definition.step(id)?, self.progress.direction());
        let is_fatal = step.restarts >= config.max_restarts;
        let failed = self.progress.failed_attempts.get(id);
        let is_once = plan.step(id)?.is_at_most_once && direction == Action::Do;
        let is_spent = is_once && (failed > 0 || step.restarts > 0);
        let failed = if is_fatal || is_spent { u16::MAX } else { failed };
        // A backoff beyond the longest one was recorded while the clock was ahead.
        let backoff =
            step.wakes_at.filter(|at| *at > clock.now && !clock.is_ahead(*at, defined.policy.max_backoff));
        Some(match defined.after_failure(direction, failed) {
            AfterFailure::Retry(_) if self.is_paused => Due::Paused,
            AfterFailure::Retry(_) => backoff.map_or(Due::Call, Due::At),
            AfterFailure::Compensate => Due::Event(Event::compensate(Cause::Exhausted(id))),
            AfterFailure::Stuck => Due::Event(Event::Progress(Progress::Stuck(id))),
        })
    }
}

fn due_for_wait(id: StepId, step: &StepState, work: Work, clock: Clock) -> Due {
    let (Work::Sleep(wait) | Work::Signal(wait) | Work::OptionalSignal(wait)) = work else {
        return Due::Call;
    };
    let done = Due::Event(Event::Progress(Progress::Done(id)));
    match (work, step.wakes_at.map(|at| clock.corrected(at, wait))) {
        // A recorded signal has won, however late the engine looks at it.
        _ if step.result.is_some() => done,
        (_, None) => Due::Event(Event::WaitsUntil(id, clock.now.after(wait))),
        (_, Some(at)) if at > clock.now => Due::At(at),
        (Work::Signal(_), _) => {
            Due::Event(Event::Refused(id, "no signal arrived before the deadline".into()))
        }
        _ => done,
    }
}
