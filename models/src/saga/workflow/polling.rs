//! The properties of polling. A step that answers "not yet" begins a *pause*, after which it is called again,
//! and a *wake* command ends the pause early. In the model, a step may give that answer only if the script
//! has a wake for it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate::saga::workflow::{Command, Engine, Request, Returned, WallTime, Workflow};
use quorate::saga::{Action, Cause, StepId};
use quorate_check::spec::ensure;

use super::WorkflowSpec;

/// Answering "not yet" counts neither as a failed attempt nor as a restart. A crash that tears the record of
/// the pause may cost a restart, but still no attempt.
pub(super) const FREE_PAUSE: &str = "a pause leaves a step all its attempts and restarts";
/// The step is called again as soon as its pause is over, it is woken, or the saga starts to compensate, and
/// not before.
pub(super) const PAUSE_ENDS: &str = "a pause lasts until its time, a wake or the compensation";
/// A wake affects only a pause. It must not trigger a call of a step that is backing off after a failure, or
/// that is stuck.
pub(super) const HARMLESS_WAKE: &str = "a wake ends no backoff, and repeats no stuck step";

/// The length of each pause. The policy of the step must allow it.
pub(super) const PAUSE: Duration = Duration::from_nanos(2);

type Verdict = Result<(), &'static str>;

/// The ghost state of polling, in a world with one saga.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Polls {
    /// The functions that have answered "not yet". Each does so once, which bounds the world.
    answered: BTreeSet<(StepId, Action)>,
    /// The steps that have begun a pause since the last crash, and have not been called again yet.
    pauses: BTreeMap<StepId, Pause>,
    /// The steps that were woken during their latest call or the pause after it. Cleared by a crash.
    woken: BTreeSet<StepId>,
    /// The steps that may poll, and have answered with a failure.
    failed: BTreeSet<StepId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Pause {
    action: Action,
    ends_at: WallTime,
}

/// The name of the step that `command` wakes.
pub(super) fn woken_step(command: &Command) -> Option<&str> {
    let Command::Signal { id, key, value, .. } = command else { return None };
    str::from_utf8(value).ok().filter(|step| *command == Command::wake(*id, key.clone(), step))
}

impl Polls {
    pub(super) fn allows(&self, spec: &WorkflowSpec, step: StepId, action: Action) -> bool {
        has_wake(spec, step) && !self.answered.contains(&(step, action))
    }

    /// Forgets the pauses and wakes, because the crash may have lost their records.
    pub(super) fn on_crash(&mut self) {
        self.pauses.clear();
        self.woken.clear();
    }

    pub(super) fn on_request(
        &mut self,
        spec: &WorkflowSpec,
        Request { now, command }: &Request,
        before: &Engine,
        after: &Engine,
        is_draining: bool,
    ) -> Verdict {
        let Some((old, new)) = before.sagas().zip(after.sagas()).next() else { return Ok(()) };
        if let Command::Answer { step, returned: Returned::NotYet(pause), .. } = *command {
            let action = old.step(step).and_then(|state| state.running);
            self.answered.extend(action.map(|action| (step, action)));
            if let Some(action) = action.filter(|action| !is_single(spec, step) || *action == Action::Undo) {
                check_cost(step, old, new)?;
                self.pauses.insert(step, Pause { action, ends_at: now.after(pause) });
            }
        }
        if let Command::Answer { step, returned: Returned::Failed(_), .. } = *command {
            self.failed.extend(has_wake(spec, step).then_some(step));
        }
        // A step that has only polled must have no failed attempts. We check that at every request, so it
        // also covers a crash that kept only some events of a pause.
        for (step, _) in &self.answered {
            let may_have_failed = self.failed.contains(step) || is_single(spec, *step);
            ensure(may_have_failed || new.progress.failed_attempts.get(*step) == 0, FREE_PAUSE)?;
        }
        if let Some(step) = woken_step(command).and_then(|name| old.step_named(name)) {
            check_wake(step, *now, old, new)?;
            self.woken.insert(step);
        }
        let is_open = |step: &StepId| !is_called(*step, old, new) && !new.progress.undone.contains(*step);
        for (step, Pause { action, ends_at }) in &self.pauses {
            let has_turned = *action == Action::Do && new.progress.cause.is_some();
            let is_over = has_turned || ends_at <= now || self.woken.contains(step);
            // Even if the pause is over, the step may have to wait: the engine is draining, or another call
            // may be using the slot that it needs.
            let may_wait = !is_over || is_draining || after.running_calls() > 0;
            ensure(if is_open(step) { may_wait } else { is_over }, PAUSE_ENDS)?;
        }
        self.pauses.retain(|step, _| is_open(step));
        let is_running = |step: &StepId| new.step(*step).is_some_and(|state| state.running.is_some());
        self.woken.retain(|step| is_open(step) && (is_running(step) || self.pauses.contains_key(step)));
        Ok(())
    }
}

fn has_wake(spec: &WorkflowSpec, step: StepId) -> bool {
    let name = spec.steps.get(usize::from(step.0)).map(|step| &*step.name);
    spec.script.iter().filter_map(woken_step).any(|woken| Some(woken) == name)
}

fn is_single(spec: &WorkflowSpec, step: StepId) -> bool {
    spec.steps.get(usize::from(step.0)).is_some_and(|step| step.is_at_most_once)
}

fn is_called(step: StepId, old: &Workflow, new: &Workflow) -> bool {
    new.step(step).map(|state| state.calls) > old.step(step).map(|state| state.calls)
}

fn check_cost(step: StepId, old: &Workflow, new: &Workflow) -> Verdict {
    let restarts = new.step(step).map_or(0, |state| state.restarts);
    ensure(restarts == 0 && new.progress.failed_attempts.get(step) == 0, FREE_PAUSE)?;
    let is_exhausted = old.progress.cause.is_none() && new.progress.cause == Some(Cause::Exhausted(step));
    ensure(!is_exhausted && !new.stuck().contains(step), FREE_PAUSE)
}

fn check_wake(step: StepId, now: WallTime, old: &Workflow, new: &Workflow) -> Verdict {
    let has_failed = old.progress.failed_attempts.get(step) > 0;
    let backs_off = has_failed && old.step(step).is_some_and(|state| state.wakes_at > Some(now));
    let must_rest = (backs_off || old.stuck().contains(step)) && old.progress.cause == new.progress.cause;
    ensure(!(must_rest && is_called(step, old, new)), HARMLESS_WAKE)
}
