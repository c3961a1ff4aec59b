//! Carries out the decisions of `decide.rs`: records events, calls steps, and handles their answers. It also
//! maintains each saga's *alarm*, the next time at which something is due for that saga.

use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::decide::Due;
use super::lanes::Waiting;
use super::request::NewSaga;
use super::timeouts::CallTimeout;
use super::{Call, Drain, Engine, Event, Notice, Plan, PlanStep, Returned, WallTime, Work, Workflow};
use crate::machine::Context;
use crate::saga::{Action, Event as Progress, Kind, SagaId, StepId, StepSet};
use crate::time::Time;
use crate::versions::{ADAPTIVE_LEVEL, CHILDREN_LEVEL};

/// The most alarms that we handle during one request, so that the event loop is not blocked for long.
const ALARMS_PER_STEP: usize = 256;

impl Engine {
    /// Continues all sagas after a restart or an election. For each call that was running, we record a
    /// restart before we call the step again. So a step that crashes the process eventually reaches
    /// `max_restarts`.
    pub(super) fn resume(&mut self, cx: &mut impl Context<Self>) {
        self.complete_move(cx);
        let running = |saga: &Workflow| (saga.id, saga.steps_where(|step| step.running.is_some()));
        for (id, interrupted) in self.sagas().map(running).collect::<Vec<_>>() {
            interrupted.iter().for_each(|step| self.interrupt(id, step, cx));
            self.advance(id, cx);
        }
    }

    /// Takes `now` from a request as the current time. If the clock was set back, recomputes the alarms of
    /// all sagas.
    pub(super) fn read_clock(&mut self, now: WallTime, cx: &mut impl Context<Self>) {
        if !self.resumed {
            // This is the first request after a restart. Start from the latest time in our records, so that
            // we notice if the clock was set back while we were down.
            let times = self.sagas().map(|saga| saga.ended_at.unwrap_or(saga.started_at));
            self.clock.now = times
                .chain(self.archive.latest_end())
                .chain(self.lifted_at)
                .fold(self.recorded_time, WallTime::max);
        }
        if self.clock.read(now) && self.resumed {
            self.lanes.set_back(now);
            for id in self.sagas.keys().copied().collect::<Vec<_>>() {
                self.advance(id, cx);
            }
        }
    }

    /// Sets the feature level that all replicas support. A saga may be paused because the old level could not
    /// store or represent one of its results, so we resume every paused saga and make it due at the next
    /// request.
    #[cfg(all(feature = "raft", feature = "wire"))]
    pub(crate) fn change_level(&mut self, level: u8) {
        self.level = level;
        for (id, saga) in self.sagas.iter_mut().filter(|(_, saga)| saga.state.is_paused) {
            Arc::make_mut(&mut saga.state).is_paused = false;
            // Leave an ended saga's alarm alone, because it marks the end of the retention period.
            if saga.state.ended_at.is_none() {
                if let Some(old) = saga.alarm.replace(WallTime(0)) {
                    self.alarms.remove(&(old, *id));
                }
                self.alarms.insert((WallTime(0), *id));
            }
        }
    }

    /// The saga `id` and its plan. `None` if the saga is unknown, or if its plan is missing or has changed.
    pub(super) fn planned(&self, id: SagaId) -> Option<(&Arc<Workflow>, &Plan)> {
        let saga = self.sagas.get(&id)?;
        Some((&saga.state, saga.plan.as_ref()?.get(&self.config)?))
    }

    /// Advances saga `id`, and then each relative that the changes affect.
    pub(super) fn advance(&mut self, id: SagaId, cx: &mut impl Context<Self>) {
        self.advance_alone(id, cx);
        let mut affected = self.affected_relatives(id);
        while let Some(relative) = affected.pop() {
            if self.advance_alone(relative, cx) {
                affected.extend(self.affected_relatives(relative));
            }
        }
    }

    /// Records all events that are due, queues the steps to call, and sets the saga's alarm. Returns whether it
    /// has recorded an event.
    fn advance_alone(&mut self, id: SagaId, cx: &mut impl Context<Self>) -> bool {
        self.sagas.focus(id);
        let mut has_changed = false;
        let mut has_settled = false;
        while let Some(event) = self.next_event(id) {
            has_changed = true;
            has_settled |= matches!(event, Event::Ended(_) | Event::Progress(Progress::Stuck(_)));
            if matches!(event, Event::WaitsUntil(..)) {
                self.record_time(id, cx);
            }
            self.record(id, event, cx);
        }
        let Some(saga) = self.sagas.get_mut(&id) else { return false };
        saga.end_pause_for_compensation();
        saga.count_retries(&self.config, &mut self.lanes);
        if has_settled {
            cx.notify(Notice::Settled(Arc::clone(&saga.state)));
        }
        if saga.needs_operator() {
            self.troubled.insert(id);
        } else {
            self.troubled.remove(&id);
        }
        let ended_at = saga.state.ended_at;
        self.answer_waits(id, cx);
        let alarm = match ended_at {
            Some(at) => self.begin_retention(id, at),
            None => self.queue_due_steps(id),
        };
        if let Some(old) = self.sagas.get_mut(&id).and_then(|saga| core::mem::replace(&mut saga.alarm, alarm))
        {
            self.alarms.remove(&(old, id));
        }
        self.alarms.extend(alarm.map(|at| (at, id)));
        has_changed
    }

    /// Lets an ended saga move to the archive, and returns when it expires. A child waits for its parent's end.
    fn begin_retention(&mut self, id: SagaId, ended_at: WallTime) -> Option<WallTime> {
        if self.open_parent(id).is_some() {
            self.families.pinned.insert(id);
            return None;
        }
        self.families.pinned.remove(&id);
        self.ended.insert((ended_at, id));
        Some(self.expiry(ended_at))
    }

    /// Queues the steps of an open saga that are due for a call, and returns the time of its next alarm.
    fn queue_due_steps(&mut self, id: SagaId) -> Option<WallTime> {
        let (saga, plan) = self.planned(id).filter(|(saga, _)| !saga.is_held)?;
        let mut alarm = saga.deadline(plan, self.clock);
        let mut calls = StepSet::EMPTY;
        for (step, due) in saga.due(plan, &self.config, self.clock, self.families.started(id)) {
            match due {
                Due::Call => calls.insert(step),
                Due::At(at) => alarm = Some(alarm.map_or(at, |other| other.min(at))),
                Due::Event(_) | Due::Answer | Due::Child | Due::Paused => {}
            }
        }
        for step in calls.iter() {
            let is_queued = self.sagas.get(&id)?.queued.contains(step);
            let priority = (!is_queued).then(|| self.priority(id, step));
            let saga = self.sagas.get_mut(&id)?;
            if let Some(priority) = priority {
                saga.queued.insert(step);
                self.lanes.push(&self.config, &saga.state, step, priority);
            } else if saga.state.is_woken(step) {
                self.lanes.promote(&self.config, &saga.state, step);
            }
        }
        alarm
    }

    /// Handles the alarms that are due: advances open sagas, and forgets ended ones whose retention period is
    /// over.
    pub(super) fn ring_alarms(&mut self, now: WallTime, cx: &mut impl Context<Self>) {
        for _ in 0..ALARMS_PER_STEP {
            let Some(&(at, id)) = self.alarms.first().filter(|(at, _)| *at <= now) else { return };
            // Check the retention period again before we forget an ended saga. If the alarm was computed
            // while the clock was behind, it fires too early.
            let is_retained = |ended_at| self.expiry(ended_at) > now;
            if self.sagas.get(&id).is_some_and(|saga| saga.state.ended_at.is_none_or(is_retained)) {
                self.advance(id, cx);
            } else {
                self.alarms.remove(&(at, id));
                self.forget(id, cx);
            }
        }
    }

    /// Calls queued steps as far as the limits allow.
    pub(super) fn call_ready_steps(&mut self, now: WallTime, cx: &mut impl Context<Self>) {
        while self.drain == Drain::NotRequested {
            let Some((lane, waiting)) = self.lanes.pop(self.config.max_calls, now) else { return };
            let Waiting { key: (id, step), .. } = waiting;
            self.sagas.focus(id);
            if let Some(saga) = self.sagas.get_mut(&id) {
                saga.queued.remove(step);
            }
            if !self.is_call_due(id, step) {
                // The step is no longer due. Either the saga changed while the step was queued, or the clock
                // went back so that the step's backoff is running again. In that case `advance` sets a new
                // alarm.
                self.advance(id, cx);
                continue;
            }
            // Record the call before we make it: `notify` holds the call back until this record is durable.
            // After a crash we therefore know which steps may have had an effect.
            self.record(id, Event::Called(step), cx);
            let Some((saga, plan)) = self.planned(id) else { continue };
            let saga = Arc::clone(saga);
            let timeout = plan.step(step).map(PlanStep::timeout).unwrap_or_default();
            self.lanes.begin(lane, waiting, CallTimeout::new(timeout, cx.now()), now);
            let (action, number) = (saga.progress.direction(), saga.step(step).map_or(0, |step| step.calls));
            cx.notify(Notice::Call(Call { saga, step, action, number }));
        }
    }

    fn is_call_due(&self, id: SagaId, step: StepId) -> bool {
        self.planned(id).is_some_and(|(saga, plan)| {
            // Check the deadline here too. `ring_alarms` handles only `ALARMS_PER_STEP` alarms at a time, so
            // the deadline may have passed without the compensation having started.
            let is_in_time = saga.deadline(plan, self.clock).is_none_or(|deadline| deadline > self.clock.now);
            let mut steps = saga.due(plan, &self.config, self.clock, self.families.started(id));
            is_in_time && steps.any(|(other, due)| other == step && matches!(due, Due::Call))
        })
    }

    /// Gives up on the calls that are still running when the time for a graceful stop is over. If they stayed
    /// recorded as running, the next start would take that for a crash and count a restart against each.
    pub(super) fn withdraw_running_calls(&mut self, cx: &mut impl Context<Self>) {
        for (id, step) in self.lanes.running().collect::<Vec<_>>() {
            let has_timed_out = false;
            self.abandon_call((id, step), has_timed_out, cx);
            self.lanes.end((id, step), self.clock.now);
            self.withdraw((id, step), Withdrawal::Stopped, cx);
            self.advance(id, cx);
        }
    }

    pub(super) fn on_begun(&mut self, id: SagaId, step: StepId, number: u32, now: Time) {
        if self.sagas.get(&id).and_then(|saga| saga.state.step(step)).is_some_and(|step| step.calls == number)
        {
            self.lanes.date((id, step), self.clock.now);
            self.lanes.restart_timeout((id, step), now);
        }
    }

    pub(super) fn on_answer(
        &mut self,
        (id, step, number): (SagaId, StepId, u32),
        returned: Returned,
        now: WallTime,
        cx: &mut impl Context<Self>,
    ) {
        self.sagas.focus(id);
        let Some((saga, plan)) = self.planned(id) else { return };
        // Accept only the answer to the step's current call. A late answer to an earlier call, for example
        // one from before a restart, must not finish this one.
        let current = saga.step(step).filter(|step| step.calls == number).and_then(|step| step.running);
        let (Some(action), Some(defined)) = (current, plan.definition.step(step)) else { return };
        let retry_at = |tries| now.after(defined.policy.backoff_after(tries).at(jitter(id, number)));
        let failed = |reason: &str| {
            let tries = saga.progress.failed_attempts.get(step).saturating_add(1);
            Event::Failed(step, saga.error_after(step, reason), retry_at(tries))
        };
        let is_repeatable = || {
            action == saga.progress.direction() && (action == Action::Undo || !self.is_at_most_once(id, step))
        };
        let event = match self.fit_to_work(plan.work(step), returned) {
            Returned::Child { name, version, input, items } => {
                self.lanes.end((id, step), now);
                // A deadline that has passed comes first.
                self.advance(id, cx);
                self.start_child((id, step), NewSaga { name, version, input, items }, cx);
                return self.advance(id, cx);
            }
            Returned::Done(_) | Returned::Unstorable(_) if action == Action::Undo => {
                Ok(Event::Progress(Progress::Undone(step)))
            }
            Returned::Done(result) => match self.check_size(Some(saga), &result) {
                Ok(()) => Ok(Event::Done(step, result)),
                Err(refusal) => Err(Withdrawal::Unstorable(refusal.to_string().into())),
            },
            Returned::Refused(reason) => Ok(Event::Refused(step, saga.error_after(step, &reason))),
            Returned::Mistaken(reason) if is_repeatable() => Err(Withdrawal::Mistaken(reason)),
            Returned::Failed(reason) | Returned::Mistaken(reason) => Ok(failed(&reason)),
            Returned::Unreadable { reason, has_begun } => Err(Withdrawal::Unreadable { reason, has_begun }),
            Returned::Unstorable(reason) => Err(Withdrawal::Unstorable(reason)),
            Returned::NotBegun(reason) => Err(Withdrawal::NotBegun { reason, retry_at: None }),
            Returned::NotSent(reason) => {
                let retry_at = Some(retry_at(u16::try_from(number).unwrap_or(u16::MAX)));
                Err(Withdrawal::NotBegun { reason, retry_at })
            }
            Returned::NotYet(_) if action == Action::Do && self.is_at_most_once(id, step) => {
                Ok(failed("the step has answered \"not yet\", but runs at most once: poll in a later step"))
            }
            Returned::NotYet(pause) => {
                self.lanes.end((id, step), now);
                self.begin_pause((id, step), pause, cx);
                return self.advance(id, cx);
            }
        };
        self.lanes.end((id, step), now);
        // The saga's deadline may have passed without its alarm having been handled. Advance the saga first,
        // so that the compensation starts before this answer can complete the saga. A saga without an alarm
        // has no deadline to miss.
        if self.sagas.get(&id).is_some_and(|saga| saga.alarm.is_some()) {
            self.advance(id, cx);
        }
        match event {
            Ok(event) => self.record(id, event, cx),
            Err(withdrawal) => self.withdraw((id, step), withdrawal, cx),
        }
        self.advance(id, cx);
    }

    /// Replaces an answer that does not fit the step's `work`, or that the group cannot record yet.
    fn fit_to_work(&self, work: Option<Work>, returned: Returned) -> Returned {
        match (work == Some(Work::Child), &returned) {
            (true, Returned::Done(_)) => Returned::Mistaken("the step must return a child, not a result".into()),
            (false, Returned::Child { .. }) => Returned::Mistaken("the step must return a result, not a child".into()),
            (true, Returned::Child { .. }) if self.level < CHILDREN_LEVEL => Returned::NotSent(
                "children need level 3: upgrade all nodes, and start them without --stay-at-level or max_level".into(),
            ),
            _ => returned,
        }
    }

    /// Finishes a call without counting it as a failed attempt, and pauses the saga or marks the step as
    /// stuck if `withdrawal` requires it.
    fn withdraw(
        &mut self,
        (id, step): (SagaId, StepId),
        withdrawal: Withdrawal,
        cx: &mut impl Context<Self>,
    ) {
        if self.sagas.get(&id).is_some_and(|saga| self.config.room_for_errors(&saga.state).is_none()) {
            // A withdrawal is recorded as a copy of the whole saga, but this saga is too large for a log
            // entry (see `room.rs`). Record the call as interrupted instead, which counts as a restart.
            return self.record(id, Event::Interrupted(step), cx);
        }
        let Some(defined) = self.planned(id).and_then(|(_, plan)| plan.step(step)) else { return };
        let kind = defined.kind;
        // A stop leaves the outcome unknown, as a crash does, so it must not lead to a second call of a step
        // with one attempt either.
        let is_at_most_once = if matches!(withdrawal, Withdrawal::Stopped) {
            defined.has_single_call()
        } else {
            defined.is_at_most_once
        };
        let Some(retained) = self.sagas.get_mut(&id) else { return };
        let saga = Arc::make_mut(&mut retained.state);
        let runs_forward = saga.progress.cause.is_none();
        let has_begun = !matches!(
            withdrawal,
            Withdrawal::NotBegun { .. } | Withdrawal::Unreadable { has_begun: false, .. }
        );
        // A step that runs at most once has used up its only call if the function began. Count a failed
        // attempt after all, so that it is not called again.
        if is_at_most_once && has_begun && runs_forward {
            saga.apply(&Event::Progress(Progress::AttemptFailed(step, 1)));
        }
        retained.is_mistaken |= runs_forward && matches!(withdrawal, Withdrawal::Mistaken(_));
        let needs_operator = match withdrawal {
            Withdrawal::NotBegun { reason, retry_at } => {
                // If the compensation has started during the call, the backoff must not delay the undo.
                let direction = Some(saga.progress.direction());
                saga.change(step, |step| {
                    step.wakes_at = retry_at.filter(|_| step.running == direction).or(step.wakes_at);
                });
                saga.withdraw_call(step, &reason, has_begun);
                false
            }
            Withdrawal::Stopped => {
                saga.withdraw_call(step, "the call outlasted a graceful stop or a hand-over", has_begun);
                false
            }
            Withdrawal::Unreadable { reason, .. } | Withdrawal::Mistaken(reason) => {
                saga.withdraw_call(step, &reason, has_begun);
                saga.is_paused = true;
                true
            }
            Withdrawal::Unstorable(reason) => {
                saga.withdraw_call(step, &reason, has_begun);
                if runs_forward && kind == Kind::Compensatable && self.level < ADAPTIVE_LEVEL {
                    // An older release may still become leader, and it does not expect a compensatable step
                    // to be stuck. If an operator gave the step up, that release would still let the ended
                    // saga be cancelled. Pause instead.
                    saga.is_paused = true;
                } else if runs_forward {
                    saga.apply(&Event::Progress(Progress::Stuck(step)));
                }
                runs_forward
            }
        };
        let notice = needs_operator.then(|| Notice::Settled(Arc::clone(&retained.state)));
        // Persist all these changes as one copy of the saga. With separate events, a crash could keep the end
        // of the call but lose, for example, that the step is stuck.
        self.copy(id, cx);
        notice.into_iter().for_each(|notice| cx.notify(notice));
    }
}

/// The reasons for which a call finishes without counting as a failed attempt.
enum Withdrawal {
    NotBegun { reason: Arc<str>, retry_at: Option<WallTime> },
    Stopped,
    Mistaken(Arc<str>),
    Unreadable { reason: Arc<str>, has_begun: bool },
    Unstorable(Arc<str>),
}

/// A pseudo-random number for the backoff, so that sagas that failed together do not all retry together. It
/// is a hash (Fibonacci hashing) and not a random choice, which a model checker would have to branch on.
fn jitter(saga: SagaId, number: u32) -> u32 {
    let mixed = (saga.0 ^ (u64::from(number) << 20)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    u32::try_from(mixed >> 32).unwrap_or(0)
}
