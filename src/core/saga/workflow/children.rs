//! Child sagas. A step's function computes the child's input, and the engine starts the child. From then on
//! only the child decides the step, and the function is never called again.
//!
//! Parent and child send each other nothing. Each *reads* the other's state when it decides its next event,
//! and `Engine::advance` visits the relatives of a saga that has changed. So a crash between any two records
//! needs no special case.
//!
//! A child is *finished* once it has done all its steps, and the parent's step is then done. Neither a
//! deadline nor a cancellation compensates a finished saga, so the parent can rely on the result. But the
//! parent may still have to undo it. So a finished child without a pivot stays open until its parent has ended.

use alloc::format;
use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::config::RunPlan;
use super::family::{CHILD, ParentStep};
use super::lanes::Priority;
use super::request::NewSaga;
use super::{Engine, Event, Refusal, Status, Work, Workflow};
use crate::machine::Context;
use crate::saga::{Cause, Event as Progress, Kind, SagaId, StepId};

impl Workflow {
    /// Whether the saga has done all its steps (see the module header).
    pub(super) fn is_finished(&self) -> bool {
        self.progress.cause.is_none() && self.progress.done.len() == self.steps.len()
    }

    /// Why this child was compensated, as the error of its parent's step.
    fn failure(&self, cause: Cause) -> Arc<str> {
        match cause {
            Cause::Refused(step) | Cause::Exhausted(step) => {
                let name = self.outline.steps.get(usize::from(step.0)).map_or("", |name| name);
                let error = self.step(step).and_then(|state| state.error.as_deref());
                format!("{name}: {}", error.unwrap_or("refused")).into()
            }
            Cause::Cancelled => "the child was cancelled".into(),
            Cause::DeadlineExceeded => "the child has missed a deadline".into(),
        }
    }

    /// The next event on the way to marking `step` as stuck. `Stuck` carries no text, so that takes two events:
    /// the first records `error`, and the second changes the state.
    fn get_stuck(&self, step: StepId, error: &str) -> Event {
        let error = self.error_after(step, error);
        if self.step(step).is_some_and(|state| state.error.as_ref() == Some(&error)) {
            Event::Progress(Progress::Stuck(step))
        } else {
            // No call is running, so this counts no attempt, and the time is ignored.
            Event::Failed(step, error, self.started_at)
        }
    }
}

/// Starting a child.
impl Engine {
    /// Starts the child that the call of `step` has returned. `max_sagas` and `max_archive_bytes` do not
    /// apply, because the parent was accepted, and could otherwise not finish.
    pub(super) fn start_child(
        &mut self,
        (id, step): ParentStep,
        child: NewSaga,
        cx: &mut impl Context<Self>,
    ) {
        if self.sagas.get(&id).is_some_and(|parent| parent.state.progress.cause.is_some()) {
            // The compensation has started during the call, so the child is no longer wanted.
            return self.record(id, Event::Progress(Progress::Undone(step)), cx);
        }
        match self.plan_child((id, step), &child) {
            Ok(plan) => _ = self.add_child((id, step), child, plan, cx),
            Err(refusal) => {
                let reason = match refusal {
                    Refusal::PastPivot => {
                        "the child has a pivot, but its step must be able to undo it".into()
                    }
                    Refusal::BelongsToParent => "another saga has the key of the child".into(),
                    other => format!("the child cannot start: {other}").into(),
                };
                self.record(id, Event::Refused(step, reason), cx);
            }
        }
    }

    /// The parent and its step, if `key` is the key of that step's child. A caller's start under such a key
    /// begins no saga of its own, and goes to [`restore_child`](Self::restore_child).
    pub(super) fn child_to_restore(&self, key: &str) -> Option<ParentStep> {
        let (id, step) = self.parent_step_of(key)?;
        (self.planned(id)?.1.work(step)? == Work::Child).then_some((id, step))
    }

    /// Handles a caller's start under the key of a child. After a disaster, that is how an operator restores
    /// a child that is missing from the surviving disk, in order to record findings for it.
    pub(super) fn restore_child(
        &mut self,
        (id, step): ParentStep,
        child: NewSaga,
        cx: &mut impl Context<Self>,
    ) -> Result<SagaId, Refusal> {
        let (parent, plan) = self.planned(id).filter(|(saga, _)| saga.is_held).ok_or(Refusal::NotHeld)?;
        // The step must be in turn, or a compensation of the parent would never visit the child.
        let events = match parent.progress.cause {
            None => parent.events_before_doing(plan, step)?,
            Some(_) if parent.progress.is_pending(&plan.definition, step) => Vec::new(),
            Some(_) => return Err(Refusal::InvalidRemedy),
        };
        let plan = self.plan_child((id, step), &child)?;
        for event in events {
            self.record(id, event, cx);
        }
        self.add_child((id, step), child, plan, cx).ok_or(Refusal::UnknownKey)
    }

    fn plan_child(&mut self, (id, step): ParentStep, child: &NewSaga) -> Result<RunPlan, Refusal> {
        let (parent, plan) = self.planned(id).ok_or(Refusal::UnknownPlan)?;
        let key = parent.child_key(step);
        // We recognise a child's key only by its parent's plan. Without that plan, a caller may have started an
        // unrelated saga under the key, which the parent must not adopt.
        if self.keys.contains_key(&*key) {
            return Err(Refusal::BelongsToParent);
        }
        let may_be_undone = plan.step(step).is_some_and(|step| step.kind == Kind::Compensatable);
        let run = self.plan_start(&key, child)?;
        let has_pivot = run.get(&self.config).is_some_and(|child| child.definition.pivot().is_some());
        if has_pivot && may_be_undone { Err(Refusal::PastPivot) } else { Ok(run) }
    }

    fn add_child(
        &mut self,
        (id, step): ParentStep,
        child: NewSaga,
        plan: RunPlan,
        cx: &mut impl Context<Self>,
    ) -> Option<SagaId> {
        let parent = &self.sagas.get(&id)?.state;
        let mut state = self.new_state(parent.child_key(step).into(), child.input, &plan)?;
        state.progress.definition = CHILD;
        // The hold on starts does not apply. An operator who has released the parent has reconciled it.
        state.is_held = parent.is_held;
        // The parent's record comes first, so that a step with a child always counts as one with an effect. If
        // a crash keeps only this record, the step has no child, and is called again.
        self.record(id, Event::ChildStarted(step), cx);
        self.families.link((id, step), state.id);
        Some(self.insert(state, plan, cx))
    }
}

/// What follows from the state of a relative.
impl Engine {
    /// The next event of saga `id`: from its own state, or from that of its parent or of a child.
    pub(super) fn next_event(&self, id: SagaId) -> Option<Event> {
        // The state of a held saga may be outdated. Its deadline may seem to have passed although the lost
        // cluster has called the pivot in time.
        let (saga, plan) = self.planned(id).filter(|(saga, _)| saga.ended_at.is_none() && !saga.is_held)?;
        if let Some(cause) = self.parent_undoes(id).filter(|_| saga.progress.cause.is_none())
            && plan.definition.pivot().is_none()
        {
            return Some(Event::compensate(cause));
        }
        let started = self.families.started(id);
        match saga.next_event(plan, &self.config, self.clock, started) {
            Some(Event::Ended(_)) if self.may_be_undone(id) => None,
            None if !started.is_empty() => {
                let mut waiting = saga.progress.steps_to_call(&plan.definition).intersection(started).iter();
                waiting.find_map(|step| self.outcome_of_child(saga, step))
            }
            event => event,
        }
    }

    /// If the compensation of the parent has reached the step of child `id`, the cause for that child.
    fn parent_undoes(&self, id: SagaId) -> Option<Cause> {
        let (parent, step) = self.families.parent(id)?;
        let (parent, plan) = self.planned(parent).filter(|(parent, _)| !parent.is_held)?;
        // Pass a missed deadline on, because the lanes of the child detect overload by it.
        let cause = match parent.progress.cause? {
            Cause::DeadlineExceeded => Cause::DeadlineExceeded,
            _ => Cause::Cancelled,
        };
        parent.progress.steps_to_call(&plan.definition).contains(step).then_some(cause)
    }

    /// Whether `id` is a finished child that must stay open for the compensation of its parent.
    pub(super) fn may_be_undone(&self, id: SagaId) -> bool {
        self.open_parent(id).is_some()
            && self
                .planned(id)
                .is_some_and(|(saga, plan)| saga.is_finished() && plan.definition.pivot().is_none())
    }

    /// The event that the child of `step` causes in `parent`. `None` while the parent has to wait.
    fn outcome_of_child(&self, parent: &Workflow, step: StepId) -> Option<Event> {
        let retained = self.sagas.get(&self.families.child((parent.id, step))?)?;
        let child = &retained.state;
        if parent.step(step)?.running.is_some() {
            return None;
        }
        let has_plan = true;
        match (parent.progress.cause, child.status(has_plan)) {
            (_, Status::GivenUp) => Some(parent.get_stuck(step, "an operator has given the child up")),
            (Some(_), Status::Compensated) => Some(Event::Progress(Progress::Undone(step))),
            (Some(_), Status::Completed) => Some(parent.get_stuck(step, "the child cannot be undone")),
            (None, Status::Compensated) => {
                Some(Event::Refused(step, parent.error_after(step, &child.failure(child.progress.cause?))))
            }
            (None, _) if child.is_finished() => {
                let has_items = retained.plan.as_ref().is_some_and(|plan| plan.ends_with_items(&self.config));
                let Some(result) = child.steps.last()?.result.as_ref().filter(|_| !has_items) else {
                    return Some(Event::Progress(Progress::Done(step)));
                };
                Some(match self.check_size(Some(parent), result) {
                    Ok(()) => Event::Done(step, Arc::clone(result)),
                    Err(refusal) => parent.get_stuck(step, &refusal.to_string()),
                })
            }
            _ => None,
        }
    }

    /// The relatives for which the state of saga `id` may have consequences.
    pub(super) fn affected_relatives(&self, id: SagaId) -> Vec<SagaId> {
        if self.families.is_empty() {
            return Vec::new();
        }
        let Some(saga) = self.sagas.get(&id).map(|saga| &saga.state) else { return Vec::new() };
        let has_ended = saga.ended_at.is_some();
        let parent = self.families.parent(id).filter(|_| has_ended || saga.is_finished());
        let children = self.families.children(id).filter(|_| has_ended || saga.progress.cause.is_some());
        children.map(|(_, child)| child).chain(parent.map(|(parent, _)| parent)).collect()
    }

    /// Whether saga `id` has an open parent or an open child, whose progress may advance it.
    pub(super) fn waits_for_relative(&self, id: SagaId) -> bool {
        self.may_be_undone(id)
            || self.families.pinned.contains(&id)
            || self.families.children(id).any(|(_, child)| self.is_open(child))
    }

    /// Decides where a call of `step` waits in its queue. Under overload, accepted parents should finish
    /// before new ones begin, so the first call of a child's step is ranked by the age of its topmost
    /// ancestor. Retries and polls go to the back, because old children that keep repeating a call would
    /// otherwise starve the new ones. The deadlines of a child's ancestors apply to all its calls.
    pub(super) fn priority(&self, id: SagaId, step: StepId) -> Priority {
        let root = self.families.ancestors(id).last();
        let deadlines = self.families.ancestors(id).chain([id]).filter_map(|id| {
            let (saga, plan) = self.planned(id).filter(|(saga, _)| saga.ended_at.is_none())?;
            saga.deadline(plan, self.clock)
        });
        let own = self.planned(id).zip(deadlines.min());
        let urgency = own.and_then(|((saga, plan), deadline)| saga.urgency(step, plan, deadline, self.clock));
        let is_first =
            self.sagas.get(&id).and_then(|saga| saga.state.step(step)).is_some_and(|it| it.calls == 0);
        Priority { rank: root.filter(|_| is_first).unwrap_or(self.next_id), root, urgency }
    }
}
