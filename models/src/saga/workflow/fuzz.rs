//! Fuzz targets of the workflow engine: arbitrary inputs, arbitrary disks, and a whole world with all properties.

use std::sync::Arc;

use arbitrary::{Result as Drawn, Unstructured};
use quorate::id::{NodeId, RequestId};
use quorate::machine::{Input, InputOf};
use quorate::saga::Kind::{Compensatable, Pivot, Retriable};
use quorate::saga::StepId;
use quorate::saga::workflow::{Command, Engine, Member, Notice, Remedy, Request, WallTime, Work};

use super::functions::FunctionsSpec;
use super::worlds::{Line, chain, command};
use super::{TICK, WorkflowSpec, scheduling};
use quorate_check::check::Level;
use quorate_check::fuzz::subject::at_most;
use quorate_check::fuzz::{Outcome, Subject, Target, recovery, steps, world_from_bytes};
use quorate_check::world::Limits;

/// The fuzz targets of this module.
#[must_use]
#[inline]
pub fn targets() -> &'static [Target] {
    &[
        ("workflow_functions", functions),
        ("workflow_scheduling", scheduling),
        ("workflow_step", |bytes| steps::<OneEngine>(bytes).map(u64::from)),
        ("workflow_recovery", |bytes| recovery::<OneEngine>(bytes).map(u64::from)),
        ("workflow_world", world),
    ]
}

/// Runs an engine and its application. The first bytes select the plan and the script; the others select the actions.
///
/// # Errors
/// The violated property, with a short trace.
#[inline]
pub fn world(bytes: &[u8]) -> Outcome {
    world_from_bytes(bytes, Limits::faults(0, 8, 0), arbitrary_spec)
}

/// Walks through the functions of one step, which overlap their timeouts. The first bytes select the numbers of attempts.
///
/// # Errors
/// The violated property.
#[inline]
pub fn functions(bytes: &[u8]) -> Outcome {
    world_from_bytes(bytes, Limits::faults(0, 4, 0), |u| {
        let mut spec = chain(&[(Compensatable, Work::Call)], &[Line::Start("a", 0)]);
        for step in &mut spec.steps {
            step.policy.timeout = quorate::time::Delay::exactly(std::time::Duration::ZERO);
            step.policy.max_attempts = u.int_in_range(1..=4)?;
            step.policy.max_undo_attempts = u.int_in_range(1..=4)?;
        }
        Ok(FunctionsSpec(spec))
    })
}

/// Walks through a world of lanes, items or the archive. The first byte selects it.
///
/// # Errors
/// The violated property.
#[inline]
pub fn scheduling(bytes: &[u8]) -> Outcome {
    let worlds = [
        scheduling::archive,
        scheduling::hung_service,
        scheduling::items,
        scheduling::lanes,
        scheduling::settles,
    ];
    world_from_bytes(bytes, Limits::faults(0, 4, 0), |u| Ok(u.choose(&worlds)?(Level::Deep).0))
}

fn arbitrary_spec(u: &mut Unstructured<'_>) -> Drawn<WorkflowSpec> {
    let works = [Work::Call, Work::Call, Work::Call, Work::Sleep(TICK), Work::OptionalSignal(TICK * 2)];
    let mut steps = vec![(Compensatable, Work::Call), (Compensatable, *u.choose(&works)?)];
    steps.push((Compensatable, *u.choose(&[Work::Call, Work::Signal(TICK * 2)])?));
    if u.arbitrary()? {
        steps.extend([(Pivot, Work::Call), (Retriable, *u.choose(&works)?)]);
    }
    let mut script = vec![Line::Start("a", 0)];
    for _ in 0..u.int_in_range(0..=8)? {
        script.push(arbitrary_line(u)?);
    }
    let mut spec = chain(&steps, &script);
    let switches: u8 = u.arbitrary()?;
    let on = |bit: u8| switches >> bit & 1 == 1;
    for (at, step) in spec.steps.iter_mut().enumerate() {
        (step.policy.max_attempts, step.policy.max_undo_attempts) =
            (u.int_in_range(1..=2)?, u.int_in_range(1..=2)?);
        step.policy.backoff = TICK * u.int_in_range(0..=2)?;
        // The first two steps run in parallel.
        match at {
            1 if on(0) => step.after.clear(),
            2 if on(0) => step.after.push(StepId(0)),
            _ => {}
        }
    }
    Ok(WorkflowSpec {
        deadline: on(1).then_some(TICK * 6),
        retention: on(2).then_some(TICK),
        max_time: 40,
        max_restarts: u.int_in_range(1..=3)?,
        max_calls: u.int_in_range(1..=3)?,
        failures: on(3),
        refusals: on(4),
        stale_answers: on(5),
        long_log: on(6),
        ..spec
    })
}

fn arbitrary_line(u: &mut Unstructured<'_>) -> Drawn<Line> {
    let remedies =
        [Remedy::Retry, Remedy::GiveUp, Remedy::Undone, Remedy::WithoutEffect, Remedy::Done([7].into())];
    Ok(match u.int_in_range(0..=5)? {
        0 | 1 => Line::Start(u.choose(&["a", "b"])?, u.int_in_range(0..=1)?),
        2 => Line::Cancel,
        3 => Line::Signal(u.int_in_range(1..=4)?, u.int_in_range(0..=1)?),
        _ => Line::Resolve(u.int_in_range(0..=4)?, u.choose(&remedies)?.clone()),
    })
}

/// The id of all requests that wait for a saga. They need no reply, because their saga may never settle.
const WAITING: RequestId = RequestId(u64::MAX);

/// An engine with low limits, whose application may send anything at any time on the clock.
#[derive(Clone, Debug)]
pub struct OneEngine(Member);

impl Subject for OneEngine {
    type Machine = Engine;
    type RequestKey = RequestId;

    fn arbitrary(u: &mut Unstructured<'_>) -> Drawn<Self> {
        let spec = arbitrary_spec(u)?;
        let mut member = spec.member(&spec.steps).map_err(|_| arbitrary::Error::IncorrectFormat)?;
        let config = Arc::make_mut(&mut member.config);
        (config.max_sagas, config.max_saga_bytes) = (u.int_in_range(1..=3)?, u.int_in_range(1..=32)?);
        config.set_sagas_per_block(config.max_saga_bytes % 3);
        Ok(Self(member))
    }

    fn node(&self) -> (NodeId, Member) {
        (self.0.me, self.0.clone())
    }

    fn arbitrary_input(&self, engine: &Engine, u: &mut Unstructured<'_>) -> Drawn<InputOf<Engine>> {
        let steps = engine
            .sagas()
            .flat_map(|saga| (0..).zip(&saga.steps).map(|(at, step)| (saga.id, StepId(at), step)));
        let running: Vec<_> = steps.filter(|(.., step)| step.running.is_some()).collect();
        let command = match u.int_in_range(0..=15)? {
            0 => {
                let mut input: InputOf<Engine> = u.arbitrary()?;
                if let Input::Request(Request { command, .. }) = &mut input
                    && let Command::Run { id, .. } | Command::Wait { id, .. } = command
                {
                    *id = WAITING;
                }
                return Ok(input);
            }
            1 => return Ok(Input::Timer(())),
            2 => Command::Tick,
            3..=10 if !running.is_empty() => {
                let (saga, step, state) = *u.choose(&running)?;
                Command::Answer { saga, step, number: state.calls, returned: u.arbitrary()? }
            }
            _ => command(RequestId(u.int_in_range(0..=255)?), arbitrary_line(u)?),
        };
        Ok(Input::Request(Request { now: WallTime(u.int_in_range(0..=15)?), command }))
    }

    fn request_key(&self, request: &Request) -> Option<RequestId> {
        request.command.id().filter(|id| *id != WAITING)
    }

    fn answered_request(&self, notice: &Notice) -> Option<RequestId> {
        match notice {
            Notice::Accepted { id, .. }
            | Notice::Conflict { id, .. }
            | Notice::Refused { id, .. }
            | Notice::Listed { id, .. } => (*id != WAITING).then_some(*id),
            _ => None,
        }
    }

    fn check_invariants(&self, engine: &Engine) -> Result<(), String> {
        Ok(engine.check()?)
    }

    fn check_limits(&self, engine: &Engine) -> Result<(), String> {
        at_most("sagas", engine.sagas().len(), self.0.config.max_sagas)?;
        engine
            .sagas()
            .try_for_each(|saga| at_most("bytes of a saga", saga.size_bytes(), self.0.config.max_saga_bytes))
    }
}
