//! Decides what a saga does next. The decision depends on the saga's state and the time, not on how it got
//! there. So after a crash between any two records, we continue from the recovered state with no special
//! cases.

use super::clock::Clock;
use super::lanes::Urgency;
use super::{Config, Event, Plan, PlanStep, StepState, WallTime, Work, Workflow};
use crate::saga::attempts::AfterFailure;
use crate::saga::{Action, Cause, Event as Progress, Kind, StepId, StepSet};

/// What has to happen next for one step.
pub(super) enum Due {
    /// Record this event.
    Event(Event),
    /// Call the step or its compensation, as soon as the limits on calls allow it.
    Call,
    /// Wait until this time, when a backoff, a sleep or a wait for a signal ends.
    At(WallTime),
    /// Wait for the answer to the call that is running.
    Answer,
    /// The step has started its child, which decides it (see `children.rs`).
    Child,
    /// The step would be called, but the saga is paused.
    Paused,
}

impl Workflow {
    /// The next event that we can record without waiting for any input, such as a passed deadline, a skipped
    /// step or the end of the saga. The saga must be open, and not held. `started` are the steps that have a child.
    pub(super) fn next_event(
        &self,
        plan: &Plan,
        config: &Config,
        clock: Clock,
        started: StepSet,
    ) -> Option<Event> {
        if self.deadline(plan, clock).is_some_and(|deadline| deadline <= clock.now) {
            return Some(Event::compensate(Cause::DeadlineExceeded));
        }
        if self.progress.steps_to_call(&plan.definition).is_empty() && self.stuck().is_empty() {
            return Some(Event::Ended(clock.now));
        }
        self.due(plan, config, clock, started).find_map(|(_, due)| match due {
            Due::Event(event) => Some(event),
            _ => None,
        })
    }

    /// The time at which the saga's deadline starts the compensation. `None` if the plan has no deadline, or
    /// if the compensation can no longer start.
    pub(super) fn deadline(&self, plan: &Plan, clock: Clock) -> Option<WallTime> {
        let deadline = plan.definition.deadline()?;
        self.can_compensate(plan).then(|| clock.end_of(self.started_at, deadline))
    }

    /// The times by which a [lane](super::lanes), the queue for a step, orders this call under overload. The
    /// call becomes *late* halfway between now and the `deadline`, and other calls may then overtake it.
    ///
    /// Returns `None` for calls that must keep their position. There are
    /// two kinds, for which overtaking would save no work. A step that may already have had an effect needs
    /// its compensation anyway. And once the pivot is called the deadline no longer applies, so that call is
    /// never wasted.
    pub(super) fn urgency(
        &self,
        id: StepId,
        plan: &Plan,
        deadline: WallTime,
        clock: Clock,
    ) -> Option<Urgency> {
        let keeps_place = self.step(id)?.may_have_effect || plan.definition.pivot() == Some(id);
        let late_at = WallTime(clock.now.0.midpoint(deadline.0));
        (!keeps_place).then_some(Urgency { late_at, deadline })
    }

    /// Whether a cancellation or the deadline may still start the compensation: until the pivot is called or,
    /// without a pivot, until the saga completes.
    pub(super) fn can_compensate(&self, plan: &Plan) -> bool {
        self.progress.can_start_compensation(&plan.definition) || self.uncalled_pivot(plan).is_some()
    }

    /// The pivot, if its dependencies are done but no call of it can have had an effect yet. An orchestrator
    /// must assume that such a pivot was called. We know better, because we persist each call before we make
    /// it, so we can still compensate the saga.
    pub(super) fn uncalled_pivot(&self, plan: &Plan) -> Option<StepId> {
        let pivot =
            plan.definition.pivot().filter(|pivot| plan.work(*pivot).is_some_and(Work::has_function))?;
        if plan.step(pivot)?.is_imported {
            return None;
        }
        let was_called = self.effects().contains(pivot) || self.step(pivot)?.is_refused;
        (self.progress.is_pending(&plan.definition, pivot) && !was_called).then_some(pivot)
    }

    /// What has to happen next for each step that is ready to be done or undone, and is not stuck.
    pub(super) fn due(
        &self,
        plan: &Plan,
        config: &Config,
        clock: Clock,
        started: StepSet,
    ) -> impl Iterator<Item = (StepId, Due)> {
        self.progress.steps_to_call(&plan.definition).iter().filter_map(move |id| {
            let step = self.step(id)?;
            let defined = plan.step(id)?;
            // Check for a running call first, and wait for its answer even during compensation. Otherwise the
            // undo could overlap with the step, and would not receive the step's result.
            let due = if step.running.is_some() {
                Due::Answer
            } else if started.contains(id) && !step.is_refused {
                Due::Child
            } else if self.progress.cause.is_some() && defined.work == Work::Child {
                // Without a child there is nothing to undo, unless an operator has done the step by hand.
                Due::Event(Event::Progress(if step.result.is_some() {
                    Progress::Stuck(id)
                } else {
                    Progress::Undone(id)
                }))
            } else if self.progress.cause.is_some() && (!step.may_have_effect || defined.lacks_undo) {
                Due::Event(Event::Progress(Progress::Undone(id)))
            } else if self.progress.cause.is_none() && self.skips(defined) {
                Due::Event(Event::Progress(Progress::Done(id)))
            } else if step.is_refused {
                Due::Event(self.after_refusal(id, defined.kind, defined.work))
            } else {
                match defined.work {
                    Work::Call | Work::Child => self.due_for_call(id, plan, config, clock)?,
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

    /// If `event` skips a step whose signal has already arrived, returns that step. The caller must discard
    /// the signal, because a skipped step must have no result for later conditions to test.
    pub(super) fn signal_skipped_by(&self, event: &Event, plan: &Plan) -> Option<StepId> {
        // A skip is normally recorded as `Done`. But after a crash, the compensation can start when the
        // condition's result is recorded and the skip is not. The step is then passed over with `Undone`.
        let Event::Progress(Progress::Done(id) | Progress::Undone(id)) = *event else { return None };
        // Leave the signal alone if the step is already done. An older release may have skipped the step and
        // kept the signal, and later steps may have run because of it. Their conditions must keep evaluating
        // the same way.
        let is_pending = !self.progress.done.contains(id);
        (is_pending && self.step(id)?.result.is_some() && self.skips(plan.step(id)?)).then_some(id)
    }

    fn after_refusal(&self, id: StepId, kind: Kind, work: Work) -> Event {
        match (self.progress.direction(), kind) {
            (Action::Do, Kind::Compensatable) if !work.has_function() => {
                Event::compensate(Cause::DeadlineExceeded)
            }
            // Don't record `Progress::Refused`, which would mark the step as without effect. An earlier
            // attempt may have had an effect, and the step must then be undone along with the others.
            (Action::Do, Kind::Compensatable) => Event::compensate(Cause::Refused(id)),
            (Action::Do, Kind::Pivot) => Event::Progress(Progress::Refused(id)),
            _ => Event::Progress(Progress::Stuck(id)),
        }
    }

    fn due_for_call(&self, id: StepId, plan: &Plan, config: &Config, clock: Clock) -> Option<Due> {
        let (step, defined, direction) =
            (self.step(id)?, plan.definition.step(id)?, self.progress.direction());
        // We treat two cases as if all attempts were used up. The step was interrupted by `max_restarts`
        // restarts, and may be what crashes the process. Or it runs at most once, and a call may already have
        // begun.
        let is_fatal = step.restarts >= config.max_restarts;
        // A call that a restart has interrupted may have had its effect, so it has used up an attempt too.
        let failed = self.progress.failed_attempts.get(id).saturating_add(step.restarts);
        let is_once = plan.step(id)?.is_at_most_once && direction == Action::Do;
        let is_spent = is_once && failed > 0;
        let failed = if is_fatal || is_spent { u16::MAX } else { failed };
        // Ignore a backoff that ends more than `max_backoff` from now. It was recorded while the clock was
        // ahead, and could delay the retry indefinitely.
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
        // We record a signal only if it arrives before its deadline. So a recorded signal completes the step,
        // even if the deadline has passed by now.
        _ if step.result.is_some() => done,
        (_, None) => Due::Event(Event::WaitsUntil(id, clock.now.after(wait))),
        (_, Some(at)) if at > clock.now => Due::At(at),
        (Work::Signal(_), _) => {
            Due::Event(Event::Refused(id, "no signal arrived before the deadline".into()))
        }
        _ => done,
    }
}
