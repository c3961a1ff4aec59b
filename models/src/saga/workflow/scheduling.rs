//! Worlds of lanes, items, conditions and the archive, with the liveness of the engine.
//!
//! Time passes only when the engine asks for it. So a forgotten alarm stops a saga here, as it would under a driver.

use std::sync::Arc;
use std::time::Duration;

use quorate::durable::{Recover, RecoverError};
use quorate::id::{NodeId, RequestId};
use quorate::ledger::Output;
use quorate::saga::Kind::{Compensatable, Retriable};
use quorate::saga::workflow::{
    CallRate, Command, Engine, ItemOrder, Notice, Plan, PlanStep, Request, Status, StepCondition, WallTime,
    Work, Workflow,
};
use quorate::saga::{StepId, Version};
use quorate_check::check::{Level, by_level};
use quorate_check::liveness::{Fairness, LeadsTo};
use quorate_check::node::ImageOf;
use quorate_check::spec::{Event, Extensions, Liveness, Observation, Property, Spec, Waiver, ensure};
use quorate_check::world::{Action, ActionOf, Limits, World};

use super::polling::PAUSE;
use super::properties::OpenCall;
use super::worlds::Line::{Cancel, Start, Wake};
use super::worlds::{PIVOT, UNDOABLE, chain, crashes};
use super::{History, NAME, WorkflowSpec};
use crate::waivers;

const WITHIN_LIMITS: &str = "a step stays within its concurrency and its rate";
const STORED_PLAN: &str = "a saga continues with the steps for its items";
const ONE_PLACE: &str = "a saga is in the table or in the archive, and in neither after its retention";
const SETTLES: &str = "a workflow ends or is stuck, if its calls are answered";
const ISOLATED: &str = "a step that is never answered holds up no other step";

/// Time passes in this unit, which ends the probation of any suspect.
const MINUTE: Duration = Duration::from_secs(60);
/// In a world with a hung service, this step is never answered.
const HUNG: StepId = StepId(0);
const HEALTHY: StepId = StepId(1);

#[derive(Clone, Debug, Default)]
pub(super) struct SchedulingSpec {
    /// Its steps are those of a run.
    workflow: WorkflowSpec,
    /// The steps of the configuration, if they have items.
    registered: Option<Vec<PlanStep>>,
    sagas_per_block: usize,
    has_hung_service: bool,
    max_minutes: u32,
    /// Time is bounded. So for a claim of liveness, it passes only while a saga waits for nothing else.
    saves_time: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Application {
    history: History,
    owes_time: bool,
    /// The calls of steps with a rate, in this minute and in this run.
    recent_calls: Vec<StepId>,
}

waivers::without_symmetry!(Application);

pub(super) fn settles(level: Level) -> (SchedulingSpec, Limits) {
    let mut workflow =
        chain(&[UNDOABLE, (Compensatable, Work::Sleep(MINUTE)), PIVOT], &[Start("a", 0), Cancel]);
    workflow.steps[0].policy.max_attempts = 2;
    workflow.steps[0].rate = Some(CallRate::new(1, MINUTE));
    workflow.failures = true;
    (
        SchedulingSpec { workflow, max_minutes: 8, saves_time: true, ..SchedulingSpec::default() },
        crashes(by_level(level, 0, 1, 2)),
    )
}

/// After the crash, the hung call is also a suspect.
pub(super) fn hung_service(_: Level) -> (SchedulingSpec, Limits) {
    let mut workflow = chain(&[UNDOABLE, UNDOABLE], &[Start("a", 0), Start("b", 0)]);
    workflow.steps[1].after.clear();
    workflow.max_restarts = 2;
    (
        SchedulingSpec {
            workflow,
            has_hung_service: true,
            max_minutes: 4,
            saves_time: true,
            ..SchedulingSpec::default()
        },
        crashes(1),
    )
}

pub(super) fn lanes(level: Level) -> (SchedulingSpec, Limits) {
    let mut workflow = chain(&[PIVOT], &[Start("a", 0), Start("b", 0), Cancel]);
    workflow.steps[0].concurrency = Some(1);
    workflow.steps[0].rate = Some(CallRate::new(1, MINUTE));
    workflow.expect = [true, true, false];
    (
        SchedulingSpec { workflow, max_minutes: 1, ..SchedulingSpec::default() },
        crashes(by_level(level, 1, 2, 3)),
    )
}

pub(super) fn polling(level: Level) -> (SchedulingSpec, Limits) {
    let mut workflow = chain(&[UNDOABLE], &[Start("a", 0), Cancel, Wake(0)]);
    workflow.steps[0].policy.max_attempts = 2;
    workflow.steps[0].policy.backoff = PAUSE;
    workflow.failures = true;
    workflow.expect = [true, true, false];
    (
        SchedulingSpec { workflow, max_minutes: 1, ..SchedulingSpec::default() },
        crashes(by_level(level, 0, 1, 2)),
    )
}

/// The pivot has one attempt, so a torn record must not leave a failed one. The step behind it must not get a second call.
pub(super) fn torn_pause(level: Level) -> (SchedulingSpec, Limits) {
    let mut workflow = chain(&[PIVOT, (Retriable, Work::Call)], &[Start("a", 0), Wake(0), Wake(1)]);
    workflow.steps[1].is_at_most_once = true;
    workflow.expect = [true, false, false];
    (
        SchedulingSpec { workflow, max_minutes: 1, ..SchedulingSpec::default() },
        crashes(by_level(level, 1, 2, 3)),
    )
}

pub(super) fn imported(level: Level) -> (SchedulingSpec, Limits) {
    let (mut spec, _) = lanes(level);
    spec.workflow.steps[0].is_imported = true;
    spec.workflow.expect = [true, false, false];
    (spec, crashes(by_level(level, 0, 1, 2)))
}

/// A query without an undo decides whether the steps for two items run.
pub(super) fn items(level: Level) -> (SchedulingSpec, Limits) {
    let mut workflow = chain(&[UNDOABLE, UNDOABLE], &[]);
    workflow.steps[0].lacks_undo = true;
    workflow.steps[1].condition = Some(StepCondition::new(StepId(0), vec![[u8::MAX].into()]));
    workflow.steps[1].items = Some(ItemOrder::Sequential);
    let registered = workflow.steps.clone();
    let items = vec![2];
    // An invalid plan leaves no steps, which fails the first check of the world.
    let run = Plan::new(NAME, Version(1), None, registered.clone())
        .ok()
        .and_then(|plan| plan.with_items(&items).ok());
    workflow.steps = run.map(|run| run.steps().to_vec()).unwrap_or_default();
    workflow.script.push(Command::start(RequestId(0), "a".into(), NAME.into(), Version(1), [].into(), items));
    workflow.refusals = true;
    workflow.expect = [true, true, false];
    (
        SchedulingSpec { workflow, registered: Some(registered), ..SchedulingSpec::default() },
        crashes(by_level(level, 1, 2, 3)),
    )
}

pub(super) fn archive(level: Level) -> (SchedulingSpec, Limits) {
    let mut workflow = chain(&[PIVOT], &[Start("a", 0), Start("a", 1), Cancel]);
    workflow.retention = Some(MINUTE);
    workflow.expect = [true, false, false];
    let spec = SchedulingSpec {
        workflow,
        sagas_per_block: 1,
        max_minutes: by_level(level, 1, 2, 2),
        ..SchedulingSpec::default()
    };
    (spec, crashes(by_level(level, 1, 2, 3)))
}

impl Spec for SchedulingSpec {
    type Machine = Engine;
    type History = Application;

    fn nodes(&self) -> usize {
        1
    }

    fn recover(&self, _: NodeId, disk: &ImageOf<Self>, applied: u64) -> Result<Engine, RecoverError> {
        let mut member = self.workflow.member(self.registered.as_ref().unwrap_or(&self.workflow.steps))?;
        Arc::make_mut(&mut member.config).sagas_per_block = self.sagas_per_block;
        Engine::recover(member, disk, applied)
    }

    fn check_durable_state(&self, engine: &Engine, disk: &ImageOf<Self>) -> Result<(), &'static str> {
        engine.check_durable_state(disk)
    }

    fn requests(&self, world: &World<Self>, _: NodeId, requests: &mut Vec<Request>) {
        // The other worlds explore requests that overtake the disk.
        if world.nodes().iter().any(|node| node.ledger.has_pending()) {
            return;
        }
        let Application { history, owes_time, .. } = world.history();
        let mut commands = self.workflow.commands(history);
        commands.retain(|command| {
            !(self.has_hung_service && matches!(command, Command::Answer { step: HUNG, .. }))
        });
        let is_answer_due = commands.iter().any(|command| matches!(command, Command::Answer { .. }));
        // An application need not report these, so no claim of liveness relies on them.
        if !self.saves_time {
            commands.extend(history.open.iter().map(OpenCall::begun));
        }
        let now = WallTime(history.clock);
        requests.extend(commands.into_iter().map(|command| Request { now, command }));
        if *owes_time {
            let is_waiting = !is_answer_due && !(self.goal())(world);
            let passes = is_waiting || !self.saves_time;
            let last = WallTime(0).after(MINUTE * self.max_minutes);
            let now = if passes { now.after(MINUTE).min(last) } else { now };
            requests.push(Request { now, command: Command::Tick });
        }
    }

    fn observe(
        &self,
        seen: &Observation<'_, Self>,
        application: &mut Application,
    ) -> Result<(), &'static str> {
        if let Event::Requested(request) = seen.event {
            application.owes_time = false;
            if request.now.0 > application.history.clock {
                application.recent_calls.clear();
            }
            self.check_engine(seen.after, request.now)?;
        }
        for output in seen.outputs {
            match output {
                Output::Notify(Notice::TimeWanted) => application.owes_time = true,
                Output::Notify(Notice::Call(call)) => {
                    let Some(rate) =
                        self.workflow.steps.get(usize::from(call.step.0)).and_then(|step| step.rate)
                    else {
                        continue;
                    };
                    application.recent_calls.push(call.step);
                    let calls = application.recent_calls.iter().filter(|step| **step == call.step).count();
                    ensure(calls <= rate.calls, WITHIN_LIMITS)?;
                }
                _ => {}
            }
        }
        // The outputs of a crash have left before it.
        if matches!(seen.event, Event::Crashed) {
            application.recent_calls.clear();
        }
        application.history.observe(&self.workflow, seen)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut all = self.workflow.engine_properties();
        all.extend([WITHIN_LIMITS, STORED_PLAN, ONE_PLACE].map(Property::observed));
        all
    }

    fn waivers(&self) -> &[Waiver] {
        waivers::COMMON
    }

    fn extensions(&self) -> Extensions<'_, Self> {
        Extensions { liveness: self, ..Extensions::default() }
    }
}

impl SchedulingSpec {
    /// Checks the engine after a request.
    fn check_engine(&self, engine: &Engine, now: WallTime) -> Result<(), &'static str> {
        for (id, step) in (0..).map(StepId).zip(&self.workflow.steps) {
            let calls = engine.sagas().filter_map(|saga| saga.step(id)?.running).count();
            ensure(step.concurrency.is_none_or(|limit| calls <= limit), WITHIN_LIMITS)?;
        }
        // A saga that needs an operator without being stuck has lost its plan.
        let stuck = engine.sagas().filter(|saga| saga.status(true) == Status::Stuck).count();
        ensure(engine.sagas_needing_operator() == stuck, STORED_PLAN)?;
        for archived in engine.archived_sagas() {
            let copies = super::retained(engine).filter(|saga| saga.id == archived.id).count();
            let expiry =
                archived.ended_at.zip(self.workflow.retention).map(|(at, retention)| at.after(retention));
            ensure(copies == 1 && expiry > Some(now), ONE_PLACE)?;
        }
        Ok(())
    }

    fn goal(&self) -> fn(&World<Self>) -> bool {
        if self.has_hung_service {
            |world| all_sagas(world, |saga| saga.progress.done.contains(HEALTHY))
        } else {
            |world| all_sagas(world, |saga| saga.ended_at.is_some() || saga.status(true) == Status::Stuck)
        }
    }
}

fn all_sagas(world: &World<SchedulingSpec>, holds: fn(&Workflow) -> bool) -> bool {
    world.machines().flat_map(Engine::sagas).all(holds)
}

impl Liveness<Self> for SchedulingSpec {
    fn leads_to(&self) -> Vec<LeadsTo<Self>> {
        vec![LeadsTo {
            name: if self.has_hung_service { ISOLATED } else { SETTLES },
            from: |world| world.machines().any(|engine| engine.sagas().next().is_some()),
            to: self.goal(),
            allowed_forever: |action| !matches!(action, Action::Crash(..)),
        }]
    }

    /// The duties of the application: it answers calls, and requests for the time.
    fn fairness(&self, action: &ActionOf<Self>) -> Fairness {
        match action {
            Action::Request(_, request, _) if request.command.id().is_none() => Fairness::Strong,
            other => Fairness::default_for(other),
        }
    }
}
