//! The safety properties of a workflow engine. Each constant is the name of a property and states its claim.
//! They are checked against ghost state, `History`, which records what the application has really done and
//! which notices it has received. A *run* is the life of the engine between two crashes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate::ledger::Output;
use quorate::saga::workflow::{
    Call, Command, Engine, Notice, PlanStep, Remedy, Request, Returned, Status, StepState, WallTime, Work,
    Workflow,
};
use quorate::saga::{Action, Cause, Kind, Policy, SagaId, StepId};

use super::polling::{FREE_PAUSE, HARMLESS_WAKE, PAUSE_ENDS, Polls, woken_step};
use super::{STALE, WorkflowSpec};
use crate::saga::recovery::PROMISES_SURVIVE;
use quorate_check::spec::{Event, Observation, Spec, ensure};

const RESULT_STAYS: &str = "a reported result or signal never changes or disappears";
const RESULT_REACHES: &str = "a result reaches later steps and its compensation";
const ONE_CALL: &str = "calls of a step never overlap, and no step follows its compensation";
const REVERSE_ORDER: &str = "a step is compensated after those that depend on it, and never behind the pivot";
/// A completed saga has done every step. A compensated saga has no effect left, except from steps without an
/// undo. A saga that was given up lists every step that may still have an effect.
const TRUE_END: &str = "the end of a workflow names every effect that may remain";
const RESTART_LIMIT: &str = "a step is not called again after max_restarts";
const ATTEMPT_LIMIT: &str = "a call that a crash interrupts uses up an attempt";
/// A step never has more restarts than calls. And two *suspects*, steps with so many restarts that they may
/// be crashing the process, are not called concurrently, unless `PROBATION` has passed.
const FAIR_RESTARTS: &str = "only running steps count restarts, and suspects run one at a time";
const ONE_SAGA: &str = "a key names one saga, with one input, during the retention";
const FRESH_IDS: &str = "the id of a saga is never used again";
/// A signal that arrives after its step's deadline is not recorded, and a saga is not compensated for a
/// missing signal that was in fact accepted.
const ONE_WINNER: &str = "a signal or its deadline wins, never both";
const ON_TIME: &str = "a wait ends at its recorded time, not earlier, and restarts do not move it";
const SAME_PLAN: &str = "a saga runs only under the plan with which it began";
const UNREADABLE_PAUSES: &str = "an unreadable value pauses its saga, and costs no attempt";
const UNSTORABLE_STICKS: &str = "a step whose result cannot be stored is stuck at once";
const DRAINED: &str = "no call runs once the engine has drained";
/// A compensation needs a different key than its step, or the called system would drop it as a duplicate.
const OWN_KEY: &str = "only a compensation has a call key other than its step's key";
const AT_MOST_ONCE: &str = "a step that runs at most once is never repeated";
const CLEAN_STOP: &str = "a graceful stop leaves no call that counts as a restart";
const ONLY_NEEDED: &str =
    "exactly the steps whose condition holds are called, and none that lacks an undo is undone";
const SKIPPED_HAS_NO_RESULT: &str = "a skipped step has no result";
const WAIT_SETTLED: &str = "a wait is answered only once its saga has settled";
const CANCELLABLE: &str = "a saga can be cancelled exactly until its pivot is called";

/// For at least this long, a running suspect (a step that may be crashing the process) keeps other suspects
/// from starting.
const PROBATION: Duration = Duration::from_secs(10);

pub(super) const ALL: [&str; 27] = [
    RESULT_STAYS,
    RESULT_REACHES,
    ONE_CALL,
    REVERSE_ORDER,
    TRUE_END,
    RESTART_LIMIT,
    ATTEMPT_LIMIT,
    FAIR_RESTARTS,
    ONE_SAGA,
    FRESH_IDS,
    ONE_WINNER,
    ON_TIME,
    SAME_PLAN,
    UNREADABLE_PAUSES,
    UNSTORABLE_STICKS,
    DRAINED,
    OWN_KEY,
    AT_MOST_ONCE,
    CLEAN_STOP,
    ONLY_NEEDED,
    CANCELLABLE,
    WAIT_SETTLED,
    SKIPPED_HAS_NO_RESULT,
    FREE_PAUSE,
    PAUSE_ENDS,
    HARMLESS_WAKE,
    PROMISES_SURVIVE,
];

type Verdict = Result<(), &'static str>;

/// What the application has done and received.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct History {
    /// The time of the last request.
    pub(super) clock: u64,
    /// Whether the engine has restarted, and has had no request since.
    pub(super) needs_tick: bool,
    /// The calls made since the last restart that the application has not answered.
    pub(super) open: Vec<OpenCall>,
    /// The calls that were unanswered at the last crash. The application may still answer them, and the
    /// engine must ignore that.
    pub(super) stale: Vec<OpenCall>,
    pub(super) polls: Polls,
    has_crashed: bool,
    /// Whether the engine has received [`Command::Drain`] since its last restart.
    is_draining: bool,
    /// The time from which that drain no longer waits for calls.
    drain_deadline: Option<WallTime>,
    /// Whether the engine had reported `Drained` before it crashed. Cleared once we have checked the
    /// recovered state.
    was_drained: bool,
    /// Whether the engine has reported `Drained` since its last restart.
    is_drained: bool,
    /// Whether the last recovery found a saga, which then has to continue under `changed_steps`, if the world
    /// has any.
    is_redeployed: bool,
    /// One bit for each command of the script, set once it has been sent.
    sent: u64,
    sagas: BTreeMap<SagaId, SagaPast>,
}

crate::support::waivers::without_symmetry!(History);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct OpenCall {
    saga: SagaId,
    pub(super) step: StepId,
    pub(super) number: u32,
    pub(super) action: Action,
    is_suspect: bool,
    /// Whether the step may have had an effect before this call.
    had_effect: bool,
}

impl OpenCall {
    pub(super) const fn begun(&self) -> Command {
        Command::Begun { saga: self.saga, step: self.step, number: self.number }
    }

    pub(super) const fn answer(&self, returned: Returned) -> Command {
        Command::Answer { saga: self.saga, step: self.step, number: self.number, returned }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct SagaPast {
    key: Arc<str>,
    ended_at: Option<WallTime>,
    steps: Vec<StepPast>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct StepPast {
    /// Whether the step may really have an effect, judging by the calls and answers that the application has
    /// seen and not by the engine's state.
    may_have_effect: bool,
    reported_result: Option<Arc<[u8]>>,
    /// Whether a call of the step has returned a result since the last restart.
    has_returned: bool,
    is_undoing: bool,
    /// The crashes during its calls, in the current direction, since the last retry by an operator or the last pause.
    crashes: u16,
}

impl History {
    pub(super) fn has_sent(&self, command: &Command) -> bool {
        match command {
            // A drain has no request id. The application may send it once after each restart.
            Command::Drain | Command::DrainWithin(_) => self.is_draining,
            _ => command.id().is_some_and(|id| self.sent >> id.0 & 1 == 1),
        }
    }

    pub(super) fn observe<S: Spec<Machine = Engine>>(
        &mut self,
        spec: &WorkflowSpec,
        seen: &Observation<'_, S>,
    ) -> Verdict {
        if let Event::Requested(request) = seen.event {
            self.on_request(spec, request, seen.before);
            self.polls.on_request(spec, request, seen.before, seen.after, self.is_draining)?;
            check_waits(spec, request.now, seen.before, seen.after)?;
            check_cancel(spec, &request.command, seen.before, seen.after)?;
            check_bad_values(&request.command, seen.before, seen.after)?;
            check_stored_result(&request.command, seen.before, seen.after)?;
        }
        for output in seen.outputs {
            match output {
                Output::Notify(Notice::Call(call)) => {
                    let has_own_key = call.call_key() != call.step_key();
                    ensure(has_own_key == (call.action == Action::Undo), OWN_KEY)?;
                    self.on_call(spec, call)?;
                }
                Output::Notify(Notice::Accepted { id, saga }) => {
                    self.on_report(spec, saga)?;
                    check_reply(usize::try_from(id.0).ok().and_then(|at| spec.script.get(at)), saga)?;
                }
                Output::Notify(Notice::Conflict { saga, .. } | Notice::Settled(saga)) => {
                    self.on_report(spec, saga)?;
                }
                Output::Notify(Notice::Drained) => {
                    self.is_drained = true;
                    if self.drain_deadline.is_some_and(|at| at.0 <= self.clock) {
                        self.open.clear();
                    }
                }
                _ => {}
            }
            ensure(!self.is_drained || self.open.is_empty(), DRAINED)?;
        }
        match seen.event {
            Event::Crashed => self.on_crash(spec),
            Event::Recovered => {
                self.is_redeployed = seen.after.sagas().len() > 0;
                let is_idle =
                    seen.after.sagas().flat_map(|saga| &saga.steps).all(|step| step.running.is_none());
                ensure(!std::mem::take(&mut self.was_drained) || is_idle, CLEAN_STOP)?;
                self.check_recovered(spec, seen.after)?;
            }
            _ => {}
        }
        Ok(())
    }

    /// For a step that must never run again, clears all ghost state except whether it may have an effect.
    /// That merges states that differ only in how the step got there.
    pub(super) fn forget_calls(&mut self, saga: SagaId, step: StepId) {
        if let Some(past) = self.step(saga, step) {
            *past =
                StepPast { may_have_effect: past.may_have_effect, is_undoing: true, ..StepPast::default() };
        }
    }

    /// Whether a call of the step may have had an effect that no compensation has removed.
    pub(super) fn may_have_effect(&self, saga: SagaId, step: StepId) -> bool {
        let past = self.sagas.get(&saga).and_then(|past| past.steps.get(usize::from(step.0)));
        past.is_some_and(|past| past.may_have_effect)
    }

    fn step(&mut self, saga: SagaId, step: StepId) -> Option<&mut StepPast> {
        self.sagas.get_mut(&saga)?.steps.get_mut(usize::from(step.0))
    }

    fn on_request(&mut self, spec: &WorkflowSpec, Request { now, command }: &Request, before: &Engine) {
        if *now >= WallTime(self.clock).after(PROBATION) {
            self.open.iter_mut().for_each(|call| call.is_suspect = false);
        }
        (self.clock, self.needs_tick) = (now.0, false);
        self.sent |= command.id().map_or(0, |id| 1 << id.0);
        match command {
            Command::Answer { saga, step, number, returned } => {
                let is_it = |call: &OpenCall| (call.saga, call.step, call.number) == (*saga, *step, *number);
                self.stale.retain(|call| !is_it(call));
                let Some(call) = self.open.iter().position(is_it).map(|at| self.open.remove(at)) else {
                    return;
                };
                let Some(past) = self.step(*saga, *step) else { return };
                match (call.action, returned) {
                    (Action::Undo, Returned::Done(_) | Returned::Unstorable(_)) => {
                        past.may_have_effect = false;
                    }
                    (Action::Do, Returned::Unreadable { has_begun: false, .. }) => {
                        past.may_have_effect = call.had_effect;
                    }
                    (Action::Do, Returned::Done(_)) => past.has_returned = true,
                    (_, Returned::NotYet(_)) => past.crashes = 0,
                    // A refusal says that this call had no effect. For a pivot, we take it to cover the
                    // earlier attempts too. For any other step, an earlier attempt may still have had an
                    // effect.
                    (Action::Do, Returned::Refused(_)) => {
                        past.may_have_effect = call.had_effect && kind(spec, *step) != Some(Kind::Pivot);
                    }
                    _ => {}
                }
            }
            Command::Drain => self.is_draining = true,
            Command::DrainWithin(limit) => {
                self.is_draining = true;
                self.drain_deadline = Some(now.after(*limit));
            }
            Command::Resolve { key, step, remedy, .. } => {
                let saga = before.sagas().find(|saga| saga.key == *key);
                let stuck = saga.and_then(|saga| Some((saga.id, saga.step_named(step)?)));
                // Take the operator's claim about the step as true. If the engine rejects the request, that
                // only makes the properties weaker in this execution.
                let Some(past) = stuck.and_then(|(saga, step)| self.step(saga, step)) else { return };
                match remedy {
                    Remedy::Retry => past.crashes = 0,
                    Remedy::Undone | Remedy::WithoutEffect => past.may_have_effect = false,
                    _ => {}
                }
            }
            _ => {}
        }
    }

    fn on_crash(&mut self, spec: &WorkflowSpec) {
        (self.needs_tick, self.has_crashed) = (true, true);
        self.polls.on_crash();
        self.is_draining = false;
        // A drain whose time is over has withdrawn the open calls, even if the crash has lost its notice.
        let is_withdrawn = self.drain_deadline.take().is_some_and(|at| at.0 <= self.clock);
        self.was_drained = std::mem::take(&mut self.is_drained);
        let open = std::mem::take(&mut self.open);
        for call in open.iter().filter(|_| !is_withdrawn) {
            self.step(call.saga, call.step).into_iter().for_each(|past| past.crashes += 1);
        }
        self.sagas.values_mut().flat_map(|saga| &mut saga.steps).for_each(|step| step.has_returned = false);
        self.stale = if spec.stale_answers { open } else { Vec::new() };
    }

    fn on_call(&mut self, spec: &WorkflowSpec, Call { saga, step, action, number, .. }: &Call) -> Verdict {
        self.on_report(spec, saga)?;
        let deployed = spec.changed_steps.as_ref().filter(|_| self.is_redeployed);
        let began_with = |steps: &Vec<PlanStep>| steps.iter().map(|step| &step.name).eq(&saga.outline.steps);
        ensure(deployed.is_none_or(began_with), SAME_PLAN)?;
        let (Some(state), Some(defined)) = (saga.step(*step), spec.steps.get(usize::from(step.0))) else {
            return Err(SAME_PLAN);
        };
        let is_suspect = state.restarts >= spec.max_restarts.div_ceil(2);
        ensure(!(is_suspect && self.open.iter().any(|call| call.is_suspect)), FAIR_RESTARTS)?;
        ensure(!self.open.iter().any(|call| (call.saga, call.step) == (saga.id, *step)), ONE_CALL)?;
        ensure(
            !(is_skipped(spec, saga, *step) || *action == Action::Undo && defined.lacks_undo),
            ONLY_NEEDED,
        )?;
        if *action == Action::Undo {
            let steps = self.sagas.get(&saga.id).into_iter().flat_map(|past| &past.steps);
            let blocks = |((at, other), past): ((u8, &PlanStep), &StepPast)| {
                let is_later = other.after.contains(step) || other.kind == Kind::Pivot;
                is_later && past.may_have_effect && !is_harmless(other) && !saga.given_up.contains(StepId(at))
            };
            ensure(!(0..).zip(&spec.steps).zip(steps).any(blocks), REVERSE_ORDER)?;
        } else {
            let has_result = |earlier: &StepId| {
                let returns = matches!(work(spec, *earlier), Some(Work::Call | Work::Signal(_)));
                !returns
                    || is_skipped(spec, saga, *earlier)
                    || saga.step(*earlier).is_some_and(|earlier| earlier.result.is_some())
            };
            ensure(defined.after.iter().all(has_result), RESULT_REACHES)?;
        }
        let past = self.step(saga.id, *step).ok_or(SAME_PLAN)?;
        let had_effect = past.may_have_effect;
        if *action == Action::Undo {
            ensure(!past.has_returned || state.result.is_some(), RESULT_REACHES)?;
            if !std::mem::replace(&mut past.is_undoing, true) {
                past.crashes = 0;
            }
        } else {
            ensure(!past.is_undoing, ONE_CALL)?;
            ensure(!(defined.is_at_most_once && had_effect), AT_MOST_ONCE)?;
            past.may_have_effect = true;
        }
        ensure(past.crashes < spec.max_restarts, RESTART_LIMIT)?;
        let Policy { max_attempts, max_undo_attempts, .. } = defined.policy;
        ensure(past.crashes < if past.is_undoing { max_undo_attempts } else { max_attempts }, ATTEMPT_LIMIT)?;
        self.open.push(OpenCall {
            saga: saga.id,
            step: *step,
            number: *number,
            action: *action,
            is_suspect,
            had_effect,
        });
        self.open.sort_unstable();
        Ok(())
    }

    fn may_have_expired(&self, spec: &WorkflowSpec, past: &SagaPast) -> bool {
        // After a crash, the saga may have ended without the application receiving the notice. Assume the
        // earliest possible end.
        let ended_at = past.ended_at.or(self.has_crashed.then_some(WallTime(0)));
        ended_at.zip(spec.retention).is_some_and(|(at, retention)| at.after(retention).0 <= self.clock)
    }

    /// Checks the state of a saga in a notice against everything that the application has seen before, and
    /// adds it to the history.
    fn on_report(&mut self, spec: &WorkflowSpec, saga: &Workflow) -> Verdict {
        let mut others = self.sagas.iter().filter(|(id, past)| **id < saga.id && past.key == saga.key);
        ensure(others.all(|(_, past)| self.may_have_expired(spec, past)), ONE_SAGA)?;
        let steps = vec![StepPast::default(); saga.steps.len()];
        let past = self.sagas.entry(saga.id).or_insert(SagaPast {
            key: Arc::clone(&saga.key),
            ended_at: None,
            steps,
        });
        ensure(past.key == saga.key && past.ended_at.is_none_or(|at| saga.ended_at == Some(at)), FRESH_IDS)?;
        past.ended_at = saga.ended_at;
        let status = saga.status(true);
        for ((at, state), past) in (0..).zip(&saga.steps).zip(&mut past.steps) {
            check_result(spec, saga, StepId(at), past)?;
            ensure(state.result.as_deref() != Some(&[STALE]), RESULT_STAYS)?;
            past.reported_result.clone_from(&state.result);
            ensure(u32::from(state.restarts) <= state.calls, FAIR_RESTARTS)?;
            let is_needed = work(spec, StepId(at)) == Some(Work::Call) && !is_skipped(spec, saga, StepId(at));
            ensure(!(status == Status::Completed && is_needed) || state.calls > 0, ONLY_NEEDED)?;
            let has_effect =
                past.may_have_effect && !spec.steps.get(usize::from(at)).is_some_and(is_harmless);
            let is_true = match status {
                Status::Completed => saga.progress.done.contains(StepId(at)),
                Status::Compensated => !has_effect,
                Status::GivenUp => !has_effect || saga.effects().contains(StepId(at)),
                _ => true,
            };
            ensure(is_true, TRUE_END)?;
        }
        check_expiry(spec, saga)
    }

    /// Checks that a recovered engine has not lost any saga, result, call or end that it reported before the
    /// crash.
    fn check_recovered(&self, spec: &WorkflowSpec, engine: &Engine) -> Verdict {
        for (id, past) in &self.sagas {
            let Some(saga) = super::retained(engine).find(|saga| saga.id == *id) else {
                ensure(self.may_have_expired(spec, past), ONE_SAGA)?;
                continue;
            };
            for (step, past) in (0..).map(StepId).zip(&past.steps) {
                check_result(spec, &saga, step, past)?;
                let is_called = saga.step(step).is_some_and(|step| step.calls > 0);
                let knows_call = if past.is_undoing {
                    saga.progress.cause.is_some()
                } else {
                    is_called || !past.may_have_effect
                };
                ensure(knows_call, PROMISES_SURVIVE)?;
            }
            ensure(past.ended_at.is_none() || past.ended_at == saga.ended_at, PROMISES_SURVIVE)?;
        }
        Ok(())
    }
}

/// Checks that a result that was once reported is still there. The exception is a signal that arrived early
/// for a step that has been skipped since, which must be gone.
fn check_result(spec: &WorkflowSpec, saga: &Workflow, step: StepId, past: &StepPast) -> Verdict {
    let Some(StepState { result, .. }) = saga.step(step) else { return Ok(()) };
    if was_skipped(spec, saga, step) {
        ensure(result.is_none(), SKIPPED_HAS_NO_RESULT)
    } else {
        ensure(past.reported_result.is_none() || past.reported_result == *result, RESULT_STAYS)
    }
}

/// Checks that a saga without a deadline is compensated with `DeadlineExceeded` only if one of its required
/// signals is missing. Its other signals may have arrived.
fn check_expiry(spec: &WorkflowSpec, saga: &Workflow) -> Verdict {
    let has_expired = spec.deadline.is_none() && saga.progress.cause == Some(Cause::DeadlineExceeded);
    let misses_signal = |(step, state): (&PlanStep, &StepState)| {
        step.kind == Kind::Compensatable && matches!(step.work, Work::Signal(_)) && state.result.is_none()
    };
    ensure(!has_expired || spec.steps.iter().zip(&saga.steps).any(misses_signal), ONE_WINNER)
}

/// Checks that the saga in an `Accepted` reply reflects the command: it has the key and input of a start, or
/// the value of a signal.
fn check_reply(command: Option<&Command>, saga: &Workflow) -> Verdict {
    match command {
        Some(Command::Start { key, input, .. }) => {
            ensure((key, input) == (&saga.key, &saga.progress.input), ONE_SAGA)
        }
        Some(Command::Wait { .. }) => {
            ensure(saga.ended_at.is_some() || !saga.stuck().is_empty(), WAIT_SETTLED)
        }
        Some(command) if woken_step(command).is_some() => Ok(()),
        Some(Command::Signal { step, value, .. }) => {
            let recorded = saga.step_named(step).and_then(|step| saga.step(step)?.result.as_ref());
            ensure(recorded == Some(value), ONE_WINNER)
        }
        _ => Ok(()),
    }
}

/// Checks `ON_TIME` and `ONE_WINNER`, by comparing each sleep and each wait for a signal before and after a
/// request.
fn check_waits(spec: &WorkflowSpec, now: WallTime, before: &Engine, after: &Engine) -> Verdict {
    for new in after.sagas() {
        let Some(old) = before.sagas().find(|old| old.id == new.id) else { continue };
        for ((id, was), is) in (0..).map(StepId).zip(&old.steps).zip(&new.steps) {
            let Some(Work::Sleep(wait) | Work::Signal(wait) | Work::OptionalSignal(wait)) = work(spec, id)
            else {
                continue;
            };
            if new.progress.done.contains(id) && is_skipped(spec, new, id) {
                ensure(is.wakes_at.is_none(), ON_TIME)?;
                continue;
            }
            let has_passed = was.wakes_at.is_some_and(|at| at <= now);
            let was_stuck = old.progress.stuck.contains(id);
            let is_signalled = was.result.is_none() && is.result.is_some() && !was_stuck;
            ensure(!(is_signalled && (has_passed || old.progress.done.contains(id))), ONE_WINNER)?;
            let has_ended =
                |saga: &Workflow| saga.progress.done.contains(id) || saga.progress.stuck.contains(id);
            let expires = !has_ended(old) && has_ended(new) || is.error.is_some() && was.error.is_none();
            // A wait of length zero begins and ends during the same request, so it had no `wakes_at` before.
            ensure(!expires || is.result.is_some() || has_passed || wait.is_zero(), ON_TIME)?;
            if is.wakes_at.is_some() && is.wakes_at != was.wakes_at {
                ensure(
                    (was.wakes_at.is_none() || was_stuck) && is.wakes_at == Some(now.after(wait)),
                    ON_TIME,
                )?;
            }
        }
    }
    Ok(())
}

/// Checks `UNREADABLE_PAUSES` and `UNSTORABLE_STICKS`, by comparing each saga before and after a command.
fn check_bad_values(command: &Command, before: &Engine, after: &Engine) -> Verdict {
    for new in after.sagas() {
        let Some(old) = before.sagas().find(|old| old.id == new.id) else { continue };
        let is_retry = matches!(command, Command::Resolve { remedy: Remedy::Retry, .. });
        let calls = |saga: &Workflow| saga.steps.iter().map(|step| step.calls).sum::<u32>();
        ensure(
            old.status(true) != Status::Paused || is_retry || calls(new) == calls(old),
            UNREADABLE_PAUSES,
        )?;
        let Command::Answer { saga, step, returned, .. } = command else { continue };
        if *saga != new.id {
            continue;
        }
        match returned {
            Returned::Unreadable { .. } => {
                let costs = |saga: &Workflow| {
                    (saga.progress.failed_attempts.get(*step), saga.step(*step).map(|step| step.restarts))
                };
                let waits = new.status(true) == Status::Paused || new.ended_at.is_some();
                ensure(
                    waits && costs(new) == costs(old) && new.progress.cause == old.progress.cause,
                    UNREADABLE_PAUSES,
                )?;
            }
            Returned::Unstorable(_) if old.progress.cause.is_none() => {
                ensure(new.progress.cause.is_none() && new.stuck().contains(*step), UNSTORABLE_STICKS)?;
            }
            _ => {}
        }
    }
    Ok(())
}

/// Checks that a cancellation starts the compensation if the pivot has not been called, and does not
/// otherwise.
fn check_cancel(spec: &WorkflowSpec, command: &Command, before: &Engine, after: &Engine) -> Verdict {
    let Command::Cancel { key, .. } = command else { return Ok(()) };
    let pivot = (0..)
        .map(StepId)
        .zip(&spec.steps)
        .find(|(_, step)| step.kind == Kind::Pivot && step.work == Work::Call);
    let old = before.sagas().find(|saga| saga.key == *key && saga.progress.cause.is_none());
    let new = old.and_then(|old| after.sagas().find(|saga| saga.id == old.id));
    let (Some((pivot, defined)), Some(old), Some(new)) = (pivot, old, new) else { return Ok(()) };
    let is_in_turn = defined.after.iter().all(|step| old.progress.done.contains(*step));
    let was_called = old.step(pivot).is_some_and(|step| step.calls > 0) || defined.is_imported && is_in_turn;
    // Skip the cases in which `calls` does not predict the outcome. A saga whose plan is missing rejects
    // every cancellation, and a call that could not read its input is counted although it never began.
    if spec.changed_steps.is_some() || spec.has_bad_values() || new.progress.done.contains(pivot) {
        return Ok(());
    }
    let is_right =
        if was_called { new.progress.cause != Some(Cause::Cancelled) } else { new.progress.cause.is_some() };
    ensure(is_right, CANCELLABLE)
}

/// Whether the author of the plan has declared that the effect of `step` may remain.
pub(super) fn is_harmless(step: &PlanStep) -> bool {
    step.lacks_undo && step.kind == Kind::Compensatable
}

/// Whether `step` has been skipped: the saga has moved past it, and its condition was false.
pub(super) fn was_skipped(spec: &WorkflowSpec, saga: &Workflow, step: StepId) -> bool {
    saga.progress.done.union(saga.progress.undone).contains(step) && is_skipped(spec, saga, step)
}

fn is_skipped(spec: &WorkflowSpec, saga: &Workflow, step: StepId) -> bool {
    let Some(condition) = spec.steps.get(usize::from(step.0)).and_then(|step| step.condition.as_ref()) else {
        return false;
    };
    let result = saga.step(condition.step).and_then(|tested| tested.result.as_ref());
    result.is_some_and(|result| condition.true_results.contains(result)) != condition.runs_if
}

fn kind(spec: &WorkflowSpec, step: StepId) -> Option<Kind> {
    spec.steps.get(usize::from(step.0)).map(|step| step.kind)
}

fn work(spec: &WorkflowSpec, step: StepId) -> Option<Work> {
    spec.steps.get(usize::from(step.0)).map(|step| step.work)
}

/// Checks that if an answer gives a step its result, the engine stores exactly the value in that answer.
fn check_stored_result(command: &Command, before: &Engine, after: &Engine) -> Verdict {
    let Command::Answer { saga, step, returned: Returned::Done(value), .. } = command else { return Ok(()) };
    let result = |engine: &Engine| engine.sagas().find(|it| it.id == *saga)?.step(*step)?.result.clone();
    ensure(result(before).is_some() || result(after).is_none_or(|stored| stored == *value), RESULT_STAYS)
}
