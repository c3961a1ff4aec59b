//! The reference for one saga: the documented rules, without records, queues or alarms. It reads only the user's input.

mod held;

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate::saga::workflow::{
    ItemOrder, PlanStep, Refusal, Remedy, Returned, Status, WallTime, Work, Workflow,
};
use quorate::saga::{Action, Cause, Kind, StepId, StepSet};

use super::graphs::step_id;
use super::plans::Draft;
use crate::generated::inputs::record;

/// What the rules need besides the saga.
#[derive(Clone, Copy)]
pub(super) struct Rules {
    pub(super) now: WallTime,
    pub(super) max_restarts: u16,
    pub(super) max_saga_bytes: usize,
}

#[derive(Clone, Debug)]
pub(super) struct Saga {
    pub(super) key: Arc<str>,
    pub(super) input: Arc<[u8]>,
    pub(super) draft: Rc<Draft>,
    pub(super) steps: Vec<Step>,
    pub(super) has_plan: bool,
    pub(super) is_held: bool,
    pub(super) ended_at: Option<WallTime>,
    /// Whether it has ended, or become stuck or paused, since the last comparison.
    pub(super) has_settled: bool,
    started_at: WallTime,
    cause: Option<Cause>,
    is_paused: bool,
    is_mistaken: bool,
    is_abandoned: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Step {
    pub(super) name: Arc<str>,
    pub(super) defined: PlanStep,
    pub(super) seen: Visible,
    pub(super) was_interrupted: bool,
    /// The earliest and the latest end of its backoff, or of its pause.
    pub(super) backoff: (WallTime, WallTime),
    pub(super) poll: Poll,
    wakes_at: Option<WallTime>,
    after: Vec<usize>,
    tested: Option<usize>,
    is_refused: bool,
}

/// What has happened since the latest call of a step began.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Poll {
    Nothing,
    /// The call has answered "not yet".
    Pauses,
    Woken,
}

/// What an engine reports of a step.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Visible {
    pub(super) running: Option<Action>,
    pub(super) calls: u32,
    pub(super) is_stuck: bool,
    is_done: bool,
    is_undone: bool,
    pub(super) is_given_up: bool,
    may_have_effect: bool,
    result: Option<Arc<[u8]>>,
    failures: u16,
    restarts: u16,
}

impl Step {
    fn renew_attempts(&mut self) {
        self.seen.is_stuck = false;
        self.seen.failures = 0;
        self.seen.restarts = 0;
        self.is_refused = false;
        self.backoff = Default::default();
        self.wakes_at = None;
        if self.poll == Poll::Pauses {
            self.poll = Poll::Nothing;
        }
    }

    const fn needs_operator(&self) -> bool {
        self.seen.is_stuck && !self.seen.is_given_up
    }
}

/// The steps of a run with these numbers of items.
fn expand(draft: &Draft, items: &[u32]) -> Vec<Step> {
    let mut counts = items.iter();
    let mut origins = Vec::new();
    for (origin, defined) in draft.steps.iter().enumerate() {
        match defined.items.and_then(|_| counts.next()) {
            None | Some(0) => origins.push((origin, None)),
            Some(count) => origins.extend((0..*count).map(|item| (origin, Some(item)))),
        }
    }
    let positions = |ids: &[StepId]| -> Vec<usize> {
        (0..origins.len()).filter(|at| ids.contains(&step_id(origins[*at].0))).collect()
    };
    let steps = origins.iter().enumerate().map(|(at, &(origin, item))| {
        let mut defined = draft.steps[origin].clone();
        if defined.items.is_some() && item.is_none() {
            defined.work = Work::Sleep(Duration::ZERO);
        }
        let follows_item = defined.items == Some(ItemOrder::Sequential) && item > Some(0);
        Step {
            name: item
                .map_or_else(|| defined.name.clone(), |item| format!("{}[{item}]", defined.name).into()),
            after: if follows_item { vec![at - 1] } else { positions(&defined.after) },
            tested: defined.condition.as_ref().map(|condition| positions(&[condition.step])[0]),
            defined,
            seen: Visible::default(),
            was_interrupted: false,
            backoff: Default::default(),
            poll: Poll::Nothing,
            wakes_at: None,
            is_refused: false,
        }
    });
    steps.collect()
}

/// What follows from the state.
impl Saga {
    pub(super) fn new(
        key: Arc<str>,
        input: Arc<[u8]>,
        draft: Rc<Draft>,
        items: &[u32],
        now: WallTime,
    ) -> Self {
        Self {
            key,
            input,
            steps: expand(&draft, items),
            draft,
            has_plan: true,
            is_held: false,
            ended_at: None,
            has_settled: false,
            started_at: now,
            cause: None,
            is_paused: false,
            is_mistaken: false,
            is_abandoned: false,
        }
    }

    pub(super) fn assert_matches(&self, found: &Workflow) {
        let Workflow { progress, outline, .. } = found;
        assert_eq!((&found.key, &progress.input), (&self.key, &self.input));
        assert_eq!((&outline.name, progress.version), (&self.draft.name, self.draft.version));
        assert_eq!(found.steps.len(), self.steps.len());
        for (at, step) in found.steps.iter().enumerate() {
            let id = step_id(at);
            let seen = Visible {
                running: step.running,
                calls: step.calls,
                is_stuck: progress.stuck.contains(id),
                is_done: progress.done.contains(id),
                is_undone: progress.undone.union(progress.refused).contains(id),
                is_given_up: found.given_up.contains(id),
                may_have_effect: step.may_have_effect,
                result: step.result.clone(),
                failures: progress.failed_attempts.get(id),
                restarts: step.restarts,
            };
            assert_eq!((&outline.steps[at], &seen), (&self.steps[at].name, &self.steps[at].seen), "{self:?}");
        }
        record(&self.status());
        assert_eq!((found.started_at, found.ended_at), (self.started_at, self.ended_at), "{self:?}");
        assert_eq!((found.status(self.has_plan), progress.cause), (self.status(), self.cause), "{self:?}");
    }

    pub(super) fn status(&self) -> Status {
        match self.ended_at {
            Some(_) if self.steps.iter().any(|step| step.seen.is_given_up) => Status::GivenUp,
            Some(_) if self.cause.is_some() => Status::Compensated,
            Some(_) => Status::Completed,
            None if self.is_held => Status::Held,
            None if self.is_paused || !self.has_plan => Status::Paused,
            None if self.steps.iter().any(Step::needs_operator) => Status::Stuck,
            None if self.cause.is_some() => Status::Compensating,
            None => Status::Running,
        }
    }

    pub(super) fn needs_operator(&self) -> bool {
        matches!(self.status(), Status::Stuck | Status::Paused | Status::Held)
    }

    pub(super) const fn direction(&self) -> Action {
        if self.cause.is_some() { Action::Undo } else { Action::Do }
    }

    /// Whether only a backoff or a limit may delay the next call of the step.
    pub(super) fn wants_call(&self, at: usize) -> bool {
        let step = &self.steps[at];
        self.is_active()
            && step.defined.work == Work::Call
            && step.seen.running.is_none()
            && self.has_turn(at)
    }

    /// Whether the step has failed, and will be called again or runs again.
    pub(super) fn retries(&self, at: usize) -> bool {
        self.is_active() && self.steps[at].seen.failures > 0 && self.has_turn(at)
    }

    /// The steps that were passed without running.
    pub(super) fn skipped_steps(&self) -> StepSet {
        let is_passed =
            |at: &usize| self.has_plan && (self.steps[*at].seen.is_done || self.steps[*at].seen.is_undone);
        (0..self.steps.len()).filter(is_passed).filter(|at| self.is_skipped(*at)).map(step_id).collect()
    }

    const fn is_active(&self) -> bool {
        self.has_plan && !self.is_paused && !self.is_held && self.ended_at.is_none()
    }

    fn is_reached(&self, at: usize) -> bool {
        let step = &self.steps[at];
        !step.seen.is_undone && step.after.iter().all(|earlier| self.steps[*earlier].seen.is_done)
    }

    fn has_turn(&self, at: usize) -> bool {
        if self.steps[at].seen.is_stuck || !self.is_reached(at) {
            return false;
        }
        if self.cause.is_none() {
            return !self.steps[at].seen.is_done;
        }
        !(0..self.steps.len()).any(|later| self.steps[later].after.contains(&at) && self.is_reached(later))
    }

    fn is_skipped(&self, at: usize) -> bool {
        let step = &self.steps[at];
        let Some((tested, condition)) = step.tested.zip(step.defined.condition.as_ref()) else {
            return false;
        };
        let result = self.steps[tested].seen.result.as_ref();
        condition.true_results.iter().any(|value| Some(value) == result) != condition.runs_if
    }

    fn reached_pivot(&self) -> Option<usize> {
        self.steps.iter().position(|step| step.defined.kind == Kind::Pivot).filter(|at| self.is_reached(*at))
    }

    fn can_compensate(&self) -> bool {
        let is_past_pivot = self.reached_pivot().is_some_and(|at| {
            let Step { defined, seen, is_refused, .. } = &self.steps[at];
            let was_called = seen.may_have_effect || seen.running.is_some() || *is_refused;
            was_called || seen.is_done || defined.is_imported || defined.work != Work::Call
        });
        self.cause.is_none() && !is_past_pivot && !self.steps.iter().all(|step| step.seen.is_done)
    }

    fn check_size(&self, value: &[u8], rules: Rules) -> Result<(), Refusal> {
        let results = self.steps.iter().filter_map(|step| step.seen.result.as_deref());
        let bytes = self.input.len() + results.map(<[u8]>::len).sum::<usize>() + value.len();
        let limit = rules.max_saga_bytes;
        if bytes > limit { Err(Refusal::TooLarge { bytes, limit }) } else { Ok(()) }
    }

    fn position(&self, name: &str) -> Result<usize, Refusal> {
        self.steps.iter().position(|step| *step.name == *name).ok_or(Refusal::UnknownStep)
    }
}

/// What happens without a command.
impl Saga {
    pub(super) fn settle(&mut self, rules: Rules) {
        while self.has_plan && !self.is_held && self.ended_at.is_none() {
            let is_overdue =
                self.draft.deadline.is_some_and(|limit| self.started_at.after(limit) <= rules.now);
            if is_overdue && self.can_compensate() {
                self.compensate(Cause::DeadlineExceeded);
            }
            let turns: Vec<_> = (0..self.steps.len()).filter(|at| self.has_turn(*at)).collect();
            if turns.is_empty() && !self.steps.iter().any(Step::needs_operator) {
                self.ended_at = Some(rules.now);
                self.has_settled = true;
            }
            if !turns.into_iter().any(|at| self.settle_step(at, rules)) {
                break;
            }
        }
        if self.is_mistaken && self.cause.is_some() {
            self.is_mistaken = false;
            self.is_paused = false;
        }
    }

    /// Returns whether anything has changed.
    fn settle_step(&mut self, at: usize, rules: Rules) -> bool {
        let Step { defined, seen, is_refused, .. } = &self.steps[at];
        if seen.running.is_some() {
            return false;
        }
        let (needs_no_call, max_attempts, max_restarts) = match self.cause {
            Some(_) => {
                let needs_no_call = defined.lacks_undo || !seen.may_have_effect;
                (needs_no_call, defined.policy.max_undo_attempts, rules.max_restarts)
            }
            None if defined.is_at_most_once => (self.is_skipped(at), 1, 1),
            None => (self.is_skipped(at), defined.policy.max_attempts, rules.max_restarts),
        };
        if needs_no_call {
            self.pass(at);
        } else if *is_refused {
            let is_late = defined.work != Work::Call && defined.kind != Kind::Pivot;
            self.fail(at, if is_late { Cause::DeadlineExceeded } else { Cause::Refused(step_id(at)) });
        } else if let Work::Sleep(wait) | Work::Signal(wait) | Work::OptionalSignal(wait) = defined.work {
            let step = &mut self.steps[at];
            let wakes_at = *step.wakes_at.get_or_insert(rules.now.after(wait));
            match (&step.seen.result, step.defined.work) {
                (None, _) if rules.now < wakes_at => return false,
                (None, Work::Signal(_)) => step.is_refused = true,
                _ => self.pass(at),
            }
        } else if seen.failures + seen.restarts >= max_attempts || seen.restarts >= max_restarts {
            self.fail(at, Cause::Exhausted(step_id(at)));
        } else {
            return false;
        }
        true
    }

    /// The step is finished in the saga's direction.
    fn pass(&mut self, at: usize) {
        if self.is_skipped(at) {
            self.steps[at].seen.result = None;
        }
        let seen = &mut self.steps[at].seen;
        seen.is_stuck = false;
        seen.is_done = self.cause.is_none();
        seen.is_undone = self.cause.is_some();
        seen.may_have_effect &= seen.is_done;
    }

    fn fail(&mut self, at: usize, cause: Cause) {
        match (self.cause, self.steps[at].defined.kind, cause) {
            (None, Kind::Compensatable, _) | (None, Kind::Pivot, Cause::Refused(_)) => self.compensate(cause),
            _ => self.get_stuck(at),
        }
    }

    fn get_stuck(&mut self, at: usize) {
        self.steps[at].seen.is_stuck = true;
        self.has_settled = true;
    }

    fn compensate(&mut self, cause: Cause) {
        self.cause = Some(cause);
        self.steps.iter_mut().for_each(Step::renew_attempts);
        if let Some(pivot) = self.reached_pivot() {
            self.pass(pivot);
        }
    }

    pub(super) fn restart(&mut self, is_deployed: bool) {
        self.has_plan = is_deployed && !self.is_abandoned;
        self.is_paused = false;
        self.is_mistaken = false;
        let direction = self.direction();
        for step in &mut self.steps {
            if let Some(action) = step.seen.running.take() {
                step.seen.restarts += u16::from(action == direction);
                step.seen.may_have_effect = true;
                step.was_interrupted = true;
            }
        }
    }
}

/// Answers and commands.
impl Saga {
    pub(super) fn answer(&mut self, at: usize, returned: Returned, rules: Rules) {
        let action = self.steps[at].seen.running.unwrap();
        let is_single = action == Action::Do && self.steps[at].defined.is_at_most_once;
        let is_repeatable = action == self.direction() && !is_single;
        self.settle(rules);
        let is_current = action == self.direction();
        self.steps[at].seen.running = None;
        match returned {
            Returned::Done(_) | Returned::Unstorable(_) if action == Action::Undo => self.pass(at),
            Returned::Done(result) if self.check_size(&result, rules).is_ok() => self.complete(at, result),
            Returned::Done(_) | Returned::Unstorable(_) => {
                self.withdraw(at);
                if is_current {
                    self.get_stuck(at);
                }
            }
            Returned::Refused(_) => self.steps[at].is_refused = is_current,
            Returned::NotBegun(_) => {}
            Returned::NotSent(_) if !is_current => {}
            Returned::NotSent(_) => {
                let step = &mut self.steps[at];
                let policy = &step.defined.policy;
                let longest = policy.max_backoff.min(policy.backoff * (1 << step.seen.calls.min(9) >> 1));
                step.backoff = (rules.now.after(longest / 2), rules.now.after(longest));
                step.poll = if step.seen.failures == 0 { Poll::Pauses } else { Poll::Nothing };
            }
            Returned::Unreadable { has_begun, .. } => {
                if has_begun {
                    self.withdraw(at);
                }
                self.pause();
            }
            Returned::Mistaken(_) if is_repeatable => {
                self.withdraw(at);
                self.is_mistaken |= self.cause.is_none();
                self.pause();
            }
            Returned::NotYet(pause) if !is_single => {
                let step = &mut self.steps[at];
                step.seen.may_have_effect = true;
                step.renew_attempts();
                if is_current && step.poll != Poll::Woken {
                    let policy = &step.defined.policy;
                    let end = rules.now.after(pause.clamp(policy.backoff, policy.max_backoff));
                    step.backoff = (end, end);
                    step.poll = Poll::Pauses;
                } else {
                    step.poll = Poll::Woken;
                }
            }
            _ => {
                let Step { seen, defined: PlanStep { policy, .. }, backoff, .. } = &mut self.steps[at];
                seen.may_have_effect = true;
                if is_current {
                    let longest = policy.max_backoff.min(policy.backoff * (1 << seen.failures));
                    *backoff = (rules.now.after(longest / 2), rules.now.after(longest));
                    seen.failures += 1;
                }
            }
        }
    }

    /// Ends a call that has begun. That costs an attempt only if the step has no other.
    pub(super) fn withdraw(&mut self, at: usize) {
        let step = &mut self.steps[at];
        step.seen.running = None;
        step.seen.may_have_effect = true;
        step.seen.failures += u16::from(step.defined.is_at_most_once && self.cause.is_none());
    }

    /// A call has outlasted a graceful stop. No step with one attempt is called again.
    pub(super) fn outlast_stop(&mut self, at: usize) {
        self.withdraw(at);
        let step = &mut self.steps[at];
        if step.defined.policy.max_attempts == 1 && self.cause.is_none() {
            step.seen.failures = 1;
        }
    }

    const fn pause(&mut self) {
        self.is_paused = true;
        self.has_settled = true;
    }

    fn complete(&mut self, at: usize, result: Arc<[u8]>) {
        self.steps[at].seen.result = Some(result);
        self.steps[at].seen.may_have_effect = true;
        if self.cause.is_none() {
            self.pass(at);
        }
    }

    /// A deadline that has passed comes before a command.
    fn prepare(&mut self, rules: Rules) -> Result<(), Refusal> {
        self.settle(rules);
        if self.has_plan { Ok(()) } else { Err(Refusal::UnknownPlan) }
    }

    pub(super) fn wake(&mut self, name: &[u8], rules: Rules) -> Result<(), Refusal> {
        self.prepare(rules)?;
        let is_meant = |step: &&mut Step| step.name.as_bytes() == name && step.defined.work == Work::Call;
        let step = self.steps.iter_mut().find(is_meant).ok_or(Refusal::UnknownStep)?;
        if step.poll == Poll::Pauses {
            step.backoff = Default::default();
        }
        step.poll = Poll::Woken;
        Ok(())
    }

    pub(super) fn cancel(&mut self, rules: Rules) -> Result<(), Refusal> {
        if self.is_held && self.cause.is_none() { Err(Refusal::Held) } else { self.start_cancellation(rules) }
    }

    fn start_cancellation(&mut self, rules: Rules) -> Result<(), Refusal> {
        self.prepare(rules)?;
        if self.ended_at.is_none() && self.can_compensate() {
            self.compensate(Cause::Cancelled);
        }
        self.cause.map(drop).ok_or(Refusal::PastPivot)
    }

    pub(super) fn signal(&mut self, name: &str, value: Arc<[u8]>, rules: Rules) -> Result<(), Refusal> {
        self.prepare(rules)?;
        let at = self.position(name)?;
        let Step { defined, seen, .. } = &self.steps[at];
        let is_late = seen.is_done || seen.is_stuck || self.cause.is_some() || self.ended_at.is_some();
        match &seen.result {
            _ if matches!(defined.work, Work::Call | Work::Sleep(_)) => return Err(Refusal::UnknownStep),
            Some(first) if *first == value => {}
            Some(_) => return Err(Refusal::AlreadySignalled),
            None if is_late => return Err(Refusal::SignalTooLate),
            None if self.is_held => return Err(Refusal::Held),
            None => self.check_size(&value, rules)?,
        }
        self.steps[at].seen.result = Some(value);
        Ok(())
    }

    pub(super) fn resolve(&mut self, name: &str, remedy: Remedy, rules: Rules) -> Result<(), Refusal> {
        if remedy == Remedy::GiveUp {
            let at = self.position(name)?;
            let is_idle = self.steps.iter().all(|step| step.seen.running.is_none());
            if !self.has_plan
                || self.is_held
                || (self.status() == Status::Paused && is_idle && !self.steps[at].needs_operator())
            {
                return self.abandon(at, rules.now);
            }
        }
        self.prepare(rules)?;
        let at = self.position(name)?;
        if self.is_held {
            return self.find(at, remedy, rules);
        }
        let ends_pause = remedy == Remedy::Retry && self.status() == Status::Paused;
        self.is_paused &= !ends_pause;
        let Step { poll, seen, .. } = &self.steps[at];
        let is_between_calls = *poll == Poll::Pauses || seen.failures > 0 && seen.running.is_none();
        if remedy == Remedy::GiveUp && is_between_calls && self.has_turn(at) {
            self.steps[at].seen.is_stuck = true;
        }
        let step = &mut self.steps[at];
        if !step.needs_operator() {
            let is_repeated = remedy == Remedy::GiveUp && step.seen.is_given_up;
            return if ends_pause || is_repeated { Ok(()) } else { Err(Refusal::NotStuck) };
        }
        match (remedy, self.cause) {
            (Remedy::Retry, _) => step.renew_attempts(),
            (Remedy::GiveUp, None) => step.seen.is_given_up = true,
            (Remedy::GiveUp, Some(_)) => {
                self.pass(at);
                self.steps[at].seen.is_given_up = true;
                self.steps[at].seen.may_have_effect = true;
            }
            (Remedy::Undone, Some(_)) => self.pass(at),
            (Remedy::WithoutEffect, None) if step.defined.kind == Kind::Pivot => {
                self.compensate(Cause::Refused(step_id(at)));
            }
            (Remedy::Done(result), None) => {
                self.check_size(&result, rules)?;
                self.complete(at, result);
            }
            _ => return Err(Refusal::InvalidRemedy),
        }
        Ok(())
    }

    fn abandon(&mut self, at: usize, now: WallTime) -> Result<(), Refusal> {
        let is_repeated = self.steps[at].seen.is_given_up;
        if self.ended_at.is_some() {
            return if is_repeated { Ok(()) } else { Err(Refusal::NotStuck) };
        }
        if is_repeated && self.steps.iter().any(|step| !step.seen.is_given_up) {
            return Ok(());
        }
        for (other, step) in self.steps.iter_mut().enumerate() {
            step.seen.is_given_up |= step.seen.is_stuck || other == at;
        }
        self.ended_at = Some(now);
        self.has_settled = true;
        self.has_plan = false;
        self.is_held = false;
        self.is_abandoned = true;
        Ok(())
    }
}
