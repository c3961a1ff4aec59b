//! Worlds for the engine's call scheduling (lanes), polling, items, conditions and the archive, and the
//! liveness properties of the engine.
//!
//! In these worlds the application sends a tick only when the engine asks for the time, as a real driver
//! does. So if the engine forgets to set an alarm, the saga stops, and a liveness check finds that.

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
use quorate_check::spec::{Event, Observation, Property, Spec, Waiver, ensure};
use quorate_check::world::{Action, ActionOf, Limits, World};

use super::polling::PAUSE;
use super::properties::OpenCall;
use super::worlds::Line::{Cancel, Start, Wake};
use super::worlds::{PIVOT, UNDOABLE, chain, crashes, with_failures};
use super::{History, NAME, WorkflowSpec};
use crate::support::waivers;

const WITHIN_LIMITS: &str = "a step stays within its concurrency and its rate";
/// After a restart, the engine rebuilds the plan with one step for each item, so the saga is not paused for
/// lack of a plan.
const STORED_PLAN: &str = "a saga continues with the steps for its items";
/// An archived saga is not also among the engine's other sagas or archived twice, and it is dropped when its
/// retention period is over.
const ONE_PLACE: &str = "a saga is in the table or in the archive, and in neither after its retention";
const SETTLES: &str = "a workflow ends or is stuck, if its calls are answered";
const ISOLATED: &str = "a step that is never answered holds up no other step";

/// Time advances in steps of this length. One step is enough to end any suspect's probation (see `lanes.rs`
/// in the engine).
const MINUTE: Duration = Duration::from_secs(60);
/// In a world with a hung service, this step is never answered.
const HUNG: StepId = StepId(0);
const HEALTHY: StepId = StepId(1);

#[derive(Clone, Debug, Default)]
pub(super) struct SchedulingSpec {
    /// The underlying model. Its `steps` are already expanded, with one step for each item.
    workflow: WorkflowSpec,
    /// If the plan has steps with items, the unexpanded steps to put into the engine's configuration.
    registered: Option<Vec<PlanStep>>,
    sagas_per_block: usize,
    has_hung_service: bool,
    max_minutes: u32,
    /// Whether time advances only while the sagas are waiting for nothing but time. Liveness worlds need
    /// this, because the clock stops at `max_minutes` and must not run out before a sleep has begun.
    saves_time: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Application {
    history: History,
    owes_time: bool,
    /// The calls of rate-limited steps in the current minute. A crash clears it, because the engine's count
    /// starts again too.
    recent_calls: Vec<StepId>,
}

waivers::without_symmetry!(Application);

/// Liveness: a retry behind a rate limit, and then a sleep. The saga can finish only if the engine sets an
/// alarm for each.
pub(super) fn settles(level: Level) -> (SchedulingSpec, Limits) {
    let mut workflow = with_failures(chain(
        &[UNDOABLE, (Compensatable, Work::Sleep(MINUTE)), PIVOT],
        &[Start("a", 0), Cancel],
    ));
    workflow.steps[0].policy.max_attempts = 2;
    workflow.steps[0].rate = Some(CallRate::new(1, MINUTE));
    (
        SchedulingSpec { workflow, max_minutes: 8, saves_time: true, ..SchedulingSpec::default() },
        crashes(by_level(level, 0, 1, 2)),
    )
}

/// Liveness: one step is never answered, and the other step of both sagas must still finish. After the crash,
/// the hung step is also suspected of causing it, so this checks that its probation ends.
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

/// Two sagas compete for a pivot with a concurrency and a rate of 1. Checks both limits, and that a saga can
/// be cancelled while its pivot is still queued.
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

/// A step and its compensation may each answer "not yet" or fail, while a wake and a cancellation arrive at
/// any time.
pub(super) fn polling(level: Level) -> (SchedulingSpec, Limits) {
    let mut workflow = with_failures(chain(&[UNDOABLE], &[Start("a", 0), Cancel, Wake(0)]));
    workflow.steps[0].policy.max_attempts = 2;
    workflow.steps[0].policy.backoff = PAUSE;
    workflow.expect = [true, true, false];
    (
        SchedulingSpec { workflow, max_minutes: 1, ..SchedulingSpec::default() },
        crashes(by_level(level, 0, 1, 2)),
    )
}

/// A crash may keep only some of the events that record a pause. That must not leave a failed attempt of the
/// pivot behind. The step after it runs at most once, and must not be
/// called again after answering "not yet".
pub(super) fn torn_pause(level: Level) -> (SchedulingSpec, Limits) {
    let mut workflow = chain(&[PIVOT, (Retriable, Work::Call)], &[Start("a", 0), Wake(0), Wake(1)]);
    workflow.steps[1].is_at_most_once = true;
    workflow.expect = [true, false, false];
    (
        SchedulingSpec { workflow, max_minutes: 1, ..SchedulingSpec::default() },
        crashes(by_level(level, 1, 2, 3)),
    )
}

/// Like `lanes`, but another system may have called the pivot, so the saga must not be cancelled even while
/// the pivot is queued.
pub(super) fn imported(level: Level) -> (SchedulingSpec, Limits) {
    let (mut spec, _) = lanes(level);
    spec.workflow.steps[0].is_imported = true;
    spec.workflow.expect = [true, false, false];
    (spec, crashes(by_level(level, 0, 1, 2)))
}

/// The result of the first step, which has no undo, decides whether a second step runs for each of two items.
/// Crashes check that recovery rebuilds the expanded plan.
pub(super) fn items(level: Level) -> (SchedulingSpec, Limits) {
    let mut workflow = chain(&[UNDOABLE, UNDOABLE], &[]);
    workflow.steps[0].lacks_undo = true;
    workflow.steps[1].condition = Some(StepCondition::new(StepId(0), vec![[u8::MAX].into()]));
    workflow.steps[1].items = Some(ItemOrder::Sequential);
    let registered = workflow.steps.clone();
    let items = vec![2];
    // If the plan is invalid, `steps` ends up empty, and the world's first check reports the error.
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

/// Each saga moves to the archive as soon as it ends, and a crash may interrupt the move. Its key must stay
/// taken until the retention period is over.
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
        Arc::make_mut(&mut member.config).set_sagas_per_block(self.sagas_per_block);
        Engine::recover(member, disk, applied)
    }

    fn check_durable_state(&self, engine: &Engine, disk: &ImageOf<Self>) -> Result<(), &'static str> {
        engine.check_durable_state(disk)
    }

    fn requests(&self, world: &World<Self>, _: NodeId, requests: &mut Vec<Request>) {
        // Send requests only when all records are durable, to keep the state space small. The other worlds
        // cover requests that arrive before an fsync.
        if world.nodes().iter().any(|node| node.ledger.has_pending()) {
            return;
        }
        let Application { history, owes_time, .. } = world.history();
        let mut commands = self.workflow.commands(history);
        commands.retain(|command| {
            !(self.has_hung_service && matches!(command, Command::Answer { step: HUNG, .. }))
        });
        let is_answer_due = commands.iter().any(|command| matches!(command, Command::Answer { .. }));
        // `Command::Begun` is optional for applications. So leave it out in liveness worlds, whose claims
        // must hold without it.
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
        // Clear the count only after the loop above, because the calls among a crash's outputs were sent
        // before the crash.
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
        waivers::TIMED
    }

    fn liveness_properties(&self) -> Vec<LeadsTo<Self>> {
        vec![LeadsTo {
            name: if self.has_hung_service { ISOLATED } else { SETTLES },
            from: |world| world.machines().any(|engine| engine.sagas().next().is_some()),
            to: self.goal(),
            allowed_forever: |action| !matches!(action, Action::Crash(..)),
        }]
    }

    /// Assumes that the application does its duty: it eventually answers each call, and sends a tick when the
    /// engine asks for the time. These are the commands without a request id.
    fn fairness(&self, action: &ActionOf<Self>) -> Fairness {
        match action {
            Action::Request(_, request, _) if request.command.id().is_none() => Fairness::Strong,
            other => Fairness::default_for(other),
        }
    }
}

impl SchedulingSpec {
    /// Checks the engine after a request.
    fn check_engine(&self, engine: &Engine, now: WallTime) -> Result<(), &'static str> {
        for (id, step) in (0..).map(StepId).zip(&self.workflow.steps) {
            let calls = engine.sagas().filter_map(|saga| saga.step(id)?.running).count();
            ensure(step.concurrency.is_none_or(|limit| calls <= limit), WITHIN_LIMITS)?;
        }
        // A saga that needs an operator but is not stuck must be paused. In these worlds that can only mean
        // that the engine failed to rebuild its plan.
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
