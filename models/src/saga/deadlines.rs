//! Checks that a saga is compensated if, and only if, its deadline passes before its pivot begins. An
//! orchestrator uses a timer for the deadline, so we check how it sets that timer. A workflow engine compares
//! the wall-clock times in its requests, so it gets worlds of its own in which time advances.

use std::time::Duration;

use quorate::durable::RecoverError;
use quorate::either::Either;
use quorate::id::{NodeId, RequestId};
use quorate::internal::hidden::saga::Timer;
use quorate::saga::workflow::{Command, Engine, PlanStep, Request, Returned, Status, WallTime, Work};
use quorate::saga::{Cause, Kind, StepId, Version};
use quorate::time::Delay;
use serde::{Deserialize, Serialize};

use super::SagaSpec;
use super::workflow::WorkflowSpec;
use crate::support::waivers;
use quorate_check::check::{Level, by_level};
use quorate_check::node::ImageOf;
use quorate_check::spec::{Event, Observation, Property, Spec, Waiver, ensure};
use quorate_check::world::{Limits, World};

const DEADLINE: &str = "a saga is compensated exactly if its deadline passes before its pivot begins";

/// The workflow's deadline, and below it the time at which its world's clock stops, in nanoseconds.
const DEADLINE_NS: u64 = 2;
const MAX_TIME_NS: u64 = 3;

/// The deadline property for an orchestrator. `None` if no definition in this world has a deadline.
pub(super) fn property(spec: &SagaSpec) -> Option<Property<SagaSpec>> {
    let property = Property::<SagaSpec>::observed(DEADLINE)
        .with_premise(|seen, _| matches!(seen.event, Event::Expired(Either::Left(Timer::Deadline { .. }))));
    spec.definitions.iter().any(|plan| plan.deadline().is_some()).then_some(property)
}

/// Checks an orchestrator's deadline timer. It is set only when the saga begins or the node starts, it must
/// be running for as long as the saga can be compensated, and only its expiry may cause `DeadlineExceeded`.
/// So once it has expired before the pivot, the check passes only if the compensation has started.
pub(super) fn observe(spec: &SagaSpec, seen: &Observation<'_, SagaSpec>) -> Result<(), &'static str> {
    let (Either::Left(before), Either::Left(after)) = (seen.before, seen.after) else { return Ok(()) };
    if matches!(seen.event, Event::Crashed | Event::Recovered) || after.superseded().is_some() {
        return Ok(());
    }
    for (saga, state) in after.sagas() {
        // A saga is paused while its definition is not deployed.
        let deployed = spec.definition(saga).filter(|plan| after.config().definitions.contains(plan));
        let Some(plan) = deployed else { continue };
        let Some(deadline) = plan.deadline() else { continue };
        let timer = Either::Left(Timer::Deadline { saga });
        let old = before.sagas().find(|(id, _)| *id == saga).map(|(_, old)| old);
        for (_, delay) in seen.timers_set.iter().filter(|(set, _)| *set == timer) {
            let begins = old.is_none() || matches!(seen.event, Event::Started);
            ensure(begins && *delay == Delay::exactly(deadline), DEADLINE)?;
        }
        let needed = plan.pivot().map_or(plan.all_steps(), |pivot| plan.dependencies(pivot));
        let is_decided = state.done.is_superset(needed);
        let is_running = seen.node_after.ledger.timers().iter().any(|(set, _)| set == timer);
        ensure(is_running || is_decided || state.cause.is_some(), DEADLINE)?;
        if state.cause == Some(Cause::DeadlineExceeded) && old.is_some_and(|old| old.cause.is_none()) {
            ensure(matches!(seen.event, Event::Expired(expired) if expired == timer), DEADLINE)?;
        }
    }
    Ok(())
}

/// A workflow with a deadline, and one step before its pivot. Calls always succeed, but their answers may
/// come before or after the deadline.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct DeadlineSpec(WorkflowSpec);

/// Ghost state: the time in the latest request, and the time at which the saga was started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Clock {
    now: u64,
    started: u64,
}

waivers::without_symmetry!(Clock);

pub(super) fn world(level: Level) -> (DeadlineSpec, Limits) {
    let start = Command::Start {
        id: RequestId(0),
        key: "a".into(),
        name: "plan".into(),
        version: Version(1),
        input: [0].into(),
    };
    let spec = WorkflowSpec {
        steps: vec![
            PlanStep::new("first", Kind::Compensatable, Work::Call, Vec::new()),
            PlanStep::new("pivot", Kind::Pivot, Work::Call, vec![StepId(0)]),
        ],
        script: vec![start],
        deadline: Some(Duration::from_nanos(DEADLINE_NS)),
        max_restarts: 4,
        max_calls: 2,
        ..WorkflowSpec::default()
    };
    (DeadlineSpec(spec), Limits::faults(0, by_level(level, 1, 2, 3), 0))
}

/// Without a pivot, the answer to the only step completes the saga. So this world checks that an answer after
/// the deadline cannot do that.
pub(super) fn without_pivot(level: Level) -> (DeadlineSpec, Limits) {
    let (mut spec, _) = world(level);
    spec.0.steps.truncate(1);
    (spec, Limits::faults(0, by_level(level, 0, 1, 2), 0))
}

impl Spec for DeadlineSpec {
    type Machine = Engine;
    type History = Clock;

    fn nodes(&self) -> usize {
        1
    }

    fn recover(&self, node: NodeId, disk: &ImageOf<Self>, applied: u64) -> Result<Engine, RecoverError> {
        self.0.recover(node, disk, applied)
    }

    fn check_durable_state(&self, engine: &Engine, disk: &ImageOf<Self>) -> Result<(), &'static str> {
        self.0.check_durable_state(engine, disk)
    }

    fn requests(&self, world: &World<Self>, _: NodeId, requests: &mut Vec<Request>) {
        let now = world.history().now;
        let saga = world.machines().flat_map(Engine::sagas).next();
        let mut commands = if saga.is_none() { self.0.script.clone() } else { Vec::new() };
        if let Some(saga) = saga {
            let steps = (0..).map(StepId).zip(&saga.steps);
            commands.extend(steps.filter(|(_, state)| state.running.is_some()).map(|(step, state)| {
                Command::Answer {
                    saga: saga.id,
                    step,
                    number: state.calls,
                    returned: Returned::Done([].into()),
                }
            }));
        }
        for command in commands {
            let times = now..=MAX_TIME_NS.min(now + 1);
            requests.extend(times.map(|at| Request { now: WallTime(at), command: command.clone() }));
        }
        requests.extend(
            (now < MAX_TIME_NS).then_some(Request { now: WallTime(now + 1), command: Command::Tick }),
        );
    }

    fn observe(&self, seen: &Observation<'_, Self>, clock: &mut Clock) -> Result<(), &'static str> {
        let Event::Requested(request) = seen.event else { return Ok(()) };
        clock.now = request.now.0;
        let (Some(old), Some(new)) = (seen.before.sagas().next(), seen.after.sagas().next()) else {
            clock.started = clock.now;
            return Ok(());
        };
        if old.progress.cause.is_some() {
            return Ok(());
        }
        let is_decided = match old.step(StepId(1)) {
            Some(pivot) => pivot.calls > 0,
            None => old.progress.done.contains(StepId(0)),
        };
        let is_late = clock.now >= clock.started + DEADLINE_NS && !is_decided;
        ensure(new.progress.cause == is_late.then_some(Cause::DeadlineExceeded), DEADLINE)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::observed(DEADLINE),
            Property::sometimes("a workflow is compensated", |world| has_status(world, Status::Compensated)),
            Property::sometimes("a workflow is completed", |world| has_status(world, Status::Completed)),
        ]
    }

    fn waivers(&self) -> &[Waiver] {
        waivers::TIMED
    }
}

fn has_status(world: &World<DeadlineSpec>, status: Status) -> bool {
    world.machines().flat_map(Engine::sagas).any(|saga| saga.status(true) == status)
}
