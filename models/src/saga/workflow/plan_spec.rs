//! The world in which a user's plan is checked. It adds the user's invariants to the engine's properties,
//! uses the plan's real durations, and names the steps in its traces.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate::durable::{IDENTITY, JOURNAL, Record, Recover, RecoverError};
use quorate::id::NodeId;
use quorate::internal::hidden::saga::Event as Progress;
use quorate::internal::hidden::workflow::Event;
use quorate::saga::workflow::{
    Command, Engine, Entry, Notice, PlanStep, Request, Returned, StepState, WallTime, Work, Workflow,
};
use quorate::saga::{Action, Canonicalized, StepId, StepSet};
use quorate_check::node::{ImageOf, Node};
use quorate_check::spec::{Observation, Property, Shown, Spec, Waiver, ensure};
use quorate_check::world::World;

use super::check::SagaView;
use super::plan_history::PlanHistory;
use super::polling::woken_step;
use super::properties::{is_harmless, was_skipped};
use super::{WorkflowSpec, true_result};
use crate::saga::canonical_log::{CanonicalLog, with_canonical_log};
use crate::support::waivers;

#[derive(Clone, Debug)]
pub(super) struct PlanSpec {
    pub(super) workflow: WorkflowSpec,
    pub(super) invariants: Vec<Invariant>,
    /// The most failures of a step or a compensation. `workflow` has the plan's own limits.
    pub(super) max_attempts: u16,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Invariant {
    pub(super) name: &'static str,
    pub(super) holds: fn(&SagaView<'_>) -> bool,
}

impl Spec for PlanSpec {
    type Machine = Engine;
    type History = PlanHistory;

    fn nodes(&self) -> usize {
        1
    }

    /// Lowers the attempts to `max_attempts`. An interrupted call uses up an attempt, so with only one the
    /// search would never see a call repeated. Policies may change at a restart, so we then deploy one more
    /// attempt for each interrupted call.
    fn recover(&self, node: NodeId, disk: &ImageOf<Self>, applied: u64) -> Result<Engine, RecoverError> {
        let stored = self.workflow.recover(node, disk, applied)?;
        let mut steps = self.workflow.steps.clone();
        for (id, PlanStep { policy, .. }) in (0..).map(StepId).zip(&mut steps) {
            let limit = |action| {
                let interrupted = stored.sagas().map(|saga| interruptions(saga, id, action));
                interrupted.fold(self.max_attempts, u16::saturating_add)
            };
            policy.max_attempts = policy.max_attempts.min(limit(Action::Do));
            policy.max_undo_attempts = policy.max_undo_attempts.min(limit(Action::Undo));
        }
        Engine::recover(self.workflow.member(&steps)?, disk, applied)
    }

    fn check_durable_state(&self, engine: &Engine, disk: &ImageOf<Self>) -> Result<(), &'static str> {
        self.workflow.check_durable_state(engine, disk)
    }

    fn requests(&self, world: &World<Self>, _: NodeId, requests: &mut Vec<Request>) {
        // Make no request while the node waits for an fsync. Such requests would multiply the states, and
        // they test the engine and not the plan. The engine's own worlds cover them.
        if world.nodes().iter().any(|node| node.ledger.has_pending()) {
            return;
        }
        let history = &world.history().application;
        let mut commands = self.workflow.commands(history);
        let saga = world.machines().flat_map(Engine::sagas).find(|saga| saga.ended_at.is_none());
        commands.retain(|command| match command {
            _ if woken_step(command).is_some() => saga.is_some(),
            // These change a saga only while it runs forward.
            Command::Signal { .. } | Command::Cancel { .. } => {
                saga.is_some_and(|saga| saga.progress.cause.is_none())
            }
            _ => true,
        });
        // Advance the clock only to the saga's deadlines and wake-up times, because nothing happens in
        // between. A time of `u64::MAX` means "never".
        let alarms: BTreeSet<WallTime> = saga.into_iter().flat_map(|saga| self.alarms(saga)).collect();
        for now in alarms.into_iter().filter(|at| history.clock < at.0 && at.0 < u64::MAX) {
            let later = [Command::Tick].into_iter().chain(commands.iter().cloned());
            requests.extend(later.map(|command| Request { now, command }));
        }
        commands.extend(history.needs_tick.then_some(Command::Tick));
        let now = WallTime(history.clock);
        requests.extend(commands.into_iter().map(|command| Request { now, command }));
    }

    fn observe(&self, seen: &Observation<'_, Self>, history: &mut PlanHistory) -> Result<(), &'static str> {
        history.application.observe(&self.workflow, seen)?;
        // That ghost state adds states to the search, and only invariants read it.
        if !self.invariants.is_empty() {
            history.follow_compensation(seen);
        }
        for saga in seen.after.sagas() {
            let view = SagaView { saga, spec: &self.workflow, history };
            for Invariant { name, holds } in &self.invariants {
                ensure(holds(&view), name)?;
            }
        }
        Ok(())
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut all = self.workflow.engine_properties();
        all.extend(self.invariants.iter().map(|invariant| Property::observed(invariant.name)));
        all
    }

    fn waivers(&self) -> &[Waiver] {
        waivers::TIMED
    }

    /// The engine's timer only makes it ask for the current time. `requests` already supplies each time that
    /// matters, so the timer need not expire.
    fn can_expire(&self, _: NodeId, (): &()) -> bool {
        false
    }

    fn faults_are_invisible(&self) -> bool {
        true
    }

    /// There is only one node, so no other node can observe when an fsync happens. A crash can still keep any
    /// prefix of the pending records.
    fn flushes_atomically(&self) -> bool {
        true
    }

    /// Parallel steps can finish in many orders, which leave different logs for the same saga state. So we
    /// rewrite the log to a canonical one. Of the cells we need only the identity, because the saga is never
    /// forgotten and the clock never goes back.
    fn canonicalize(
        &self,
        id: NodeId,
        node: &Node<Self>,
        history: &PlanHistory,
    ) -> Option<(Node<Self>, PlanHistory)> {
        // Simplify the steps only if nothing waits for the disk, because pending notices and records still
        // contain the details that we would erase.
        let is_durable = !node.ledger.has_pending();
        let mut history = history.clone();
        for saga in node.machine.sagas().filter(|_| is_durable) {
            finished_steps(saga).iter().for_each(|step| history.application.forget_calls(saga.id, step));
        }
        let simplify = |saga: &mut Workflow| {
            if is_durable {
                forget_calls(&self.workflow, saga);
            }
        };
        let Canonicalized { machine, entries, index_offset } =
            node.machine.canonicalize(node.disk(), simplify)?;
        let log = CanonicalLog { machine, entries, index_offset };
        Some((with_canonical_log(id, node, (&[IDENTITY], JOURNAL), log)?, history))
    }

    fn summary(&self, engine: &Engine) -> String {
        engine.sagas().next().map_or_else(|| "no saga".to_owned(), |saga| saga_text(&self.workflow, saga))
    }

    fn show(&self, shown: &Shown<'_, Self>) -> String {
        match shown {
            Shown::Request(Request { now: WallTime(0), command }) => self.command_text(command),
            Shown::Request(Request { now, command }) => {
                format!("{}, at {:?}", self.command_text(command), Duration::from_nanos(now.0))
            }
            Shown::Notice(Notice::Call(call)) => format!("{:?} {}", call.action, self.name(call.step)),
            Shown::Notice(Notice::Accepted { .. }) => "accepted".to_owned(),
            Shown::Notice(Notice::Settled(saga)) => status_text(saga),
            Shown::Record(Record::Append { entries, .. }) => match &entries[..] {
                [_, .., Entry::Event(_, Event::WaitsUntil(step, _))] => {
                    format!("{} pauses", self.name(*step))
                }
                _ => entries.iter().map(|entry| self.entry_text(entry)).collect::<Vec<_>>().join(" and "),
            },
            other => other.debug(),
        }
    }
}

impl PlanSpec {
    /// The deadline of a saga, and the end of each of its waits.
    fn alarms(&self, saga: &Workflow) -> Vec<WallTime> {
        if saga.progress.cause.is_some() {
            // Only the pauses of compensations remain.
            return saga.steps.iter().filter_map(|step| step.wakes_at).collect();
        }
        let deadline = self.workflow.deadline.map(|deadline| saga.started_at.after(deadline));
        let waiting = (0..).map(StepId).zip(&saga.steps).filter(|(id, _)| !saga.progress.done.contains(*id));
        waiting.filter_map(|(_, step)| step.wakes_at).chain(deadline).collect()
    }

    fn name(&self, step: StepId) -> &str {
        self.workflow.steps.get(usize::from(step.0)).map_or("an unknown step", |step| &step.name)
    }

    fn entry_text(&self, entry: &Entry) -> String {
        match entry {
            Entry::Saga(_) => "the whole saga".to_owned(),
            Entry::Event(_, Event::Called(step)) => format!("{} is called", self.name(*step)),
            Entry::Event(_, Event::Done(step, _)) => format!("{} is done", self.name(*step)),
            Entry::Event(_, Event::Refused(step, _)) => format!("{} is refused", self.name(*step)),
            Entry::Event(_, Event::Failed(step, ..)) => format!("{} has failed", self.name(*step)),
            Entry::Event(_, Event::Signalled(step, _)) => format!("{} is signalled", self.name(*step)),
            Entry::Event(_, Event::Progress(Progress::Undone(step))) if lacks_undo(&self.workflow, *step) => {
                format!("{} has no undo", self.name(*step))
            }
            Entry::Event(_, event) => format!("{event:?}"),
            other => format!("{other:?}"),
        }
    }

    fn command_text(&self, command: &Command) -> String {
        if let Some(step) = woken_step(command) {
            return format!("wake {step}");
        }
        match command {
            Command::Start { name, version, .. } => format!("start {name} {version}"),
            Command::Cancel { .. } => "cancel".to_owned(),
            Command::Signal { step, .. } => format!("signal {step}"),
            Command::Tick => "read the clock".to_owned(),
            Command::Answer { step, returned, .. } => {
                let outcome = match returned {
                    Returned::Done(_) => "success",
                    Returned::Refused(_) => "refusal",
                    Returned::NotYet(_) => "pause",
                    _ => "failure",
                };
                format!("record the {outcome} of {}", self.name(*step))
            }
            other => format!("{other:?}"),
        }
    }
}

/// How many calls of `step` for this `action` crashes have interrupted, in a `saga` that was just recovered.
fn interruptions(saga: &Workflow, step: StepId, action: Action) -> u16 {
    let is_current = saga.progress.cause.is_some() == (action == Action::Undo);
    let state = saga.step(step).filter(|_| is_current);
    state.map_or(0, |state| state.restarts + u16::from(state.running == Some(action)))
}

/// The steps whose compensation has succeeded or is stuck. Without an operator they are never called again, and neither is a step
/// that reads their results.
fn finished_steps(saga: &Workflow) -> StepSet {
    if saga.progress.cause.is_some() {
        saga.progress.undone.union(saga.progress.stuck)
    } else {
        StepSet::EMPTY
    }
}

/// Erases the details of the calls of each finished step, such as their number. No invariant can see them,
/// and with parallel steps they multiply the states. We keep a result that a condition tests, because it
/// tells which steps were skipped.
fn forget_calls(spec: &WorkflowSpec, saga: &mut Workflow) {
    let finished = finished_steps(saga);
    for (id, step) in (0..).map(StepId).zip(&mut saga.steps) {
        if finished.contains(id) && step.calls > 0 {
            let may_have_effect = step.may_have_effect;
            let tested = true_result(&spec.steps, id).and_then(|_| step.result.take());
            *step = StepState::default();
            step.result = tested;
            step.may_have_effect = may_have_effect;
        }
    }
}

/// The status, and then each step. A trace shows the parts that change.
fn saga_text(spec: &WorkflowSpec, saga: &Workflow) -> String {
    let steps = (0..).map(StepId).zip(saga.outline.steps.iter().zip(&saga.steps));
    let steps = steps.map(|(id, (name, state))| format!("{name} {}", step_text(spec, saga, id, state)));
    [status_text(saga)].into_iter().chain(steps).collect::<Vec<_>>().join(", ")
}

fn status_text(saga: &Workflow) -> String {
    let has_plan = true;
    format!("{:?}", saga.status(has_plan))
}

/// Whether the step has a function, but no compensation. The engine records it as undone without a call.
pub(super) fn lacks_undo(spec: &WorkflowSpec, id: StepId) -> bool {
    spec.steps.get(usize::from(id.0)).is_some_and(|step| step.work == Work::Call && is_harmless(step))
}

fn step_text(spec: &WorkflowSpec, saga: &Workflow, id: StepId, state: &StepState) -> &'static str {
    match state.running {
        None if was_skipped(spec, saga, id) => "skipped",
        Some(Action::Do) => "called",
        Some(_) => "undoing",
        None if saga.stuck().contains(id) => "stuck",
        None if saga.progress.undone.contains(id) && lacks_undo(spec, id) => "has no undo",
        None if saga.progress.undone.contains(id) => "undone",
        None if saga.progress.done.contains(id) => "done",
        None if state.may_have_effect && state.result.is_some() => "done late",
        None if state.may_have_effect => "in doubt",
        None if state.is_refused => "refused",
        None if state.result.is_some() => "signalled",
        None if state.wakes_at.is_some() => "waiting",
        None => "idle",
    }
}
