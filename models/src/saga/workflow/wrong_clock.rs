//! A world in which the wall clock is set back by a year, and perhaps forward again, during a sleep and a
//! backoff. The ghost state tracks the time that has really passed, to check that the sleep does not end
//! early and that neither wait lasts a year.

use std::time::Duration;

use quorate::durable::RecoverError;
use quorate::id::NodeId;
use quorate::saga::Kind::Compensatable;
use quorate::saga::StepId;
use quorate::saga::workflow::{Command, Engine, Request, Returned, WallTime, Work};
use quorate_check::check::{Level, by_level};
use quorate_check::node::ImageOf;
use quorate_check::spec::{Event, Observation, Property, Spec, Waiver, ensure};
use quorate_check::world::{Limits, World};

use super::WorkflowSpec;
use super::worlds::{Line, UNDOABLE, chain, crashes};
use crate::support::waivers;

const NOT_EARLY: &str = "a clock that is set back ends no sleep early";
/// Once the full length of the sleep has passed without a jump of the clock or a crash, the sleep is over and
/// the failed step has been retried.
const NOT_STRANDED: &str = "a clock that is set back strands no sleep and no retry";

const UNIT_NS: u64 = 600_000_000_000;
const YEAR_NS: u64 = 365 * 24 * 6 * UNIT_NS;
const SLEEP_UNITS: u64 = 2;
const MAX_UNITS: u64 = 3;
const SLEEP: StepId = StepId(0);
const CALL: StepId = StepId(1);

#[derive(Clone, Debug)]
pub(super) struct WrongClockSpec(WorkflowSpec);

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct TrueTime {
    /// The time that has really passed since the start of the saga, in multiples of `UNIT_NS`.
    elapsed: u64,
    is_set_back: bool,
    /// The value of `elapsed` at the first request after the last jump of the clock or restart.
    calm_since: Option<u64>,
}

waivers::without_symmetry!(TrueTime);

pub(super) fn world(level: Level) -> (WrongClockSpec, Limits) {
    let sleep = Work::Sleep(Duration::from_nanos(SLEEP_UNITS * UNIT_NS));
    let mut spec = chain(&[(Compensatable, sleep), UNDOABLE], &[Line::Start("a", 0)]);
    spec.steps[1].after.clear();
    spec.steps[1].policy.backoff = Duration::from_secs(1);
    (WrongClockSpec(spec), crashes(by_level(level, 1, 2, 3)))
}

impl Spec for WrongClockSpec {
    type Machine = Engine;
    type History = TrueTime;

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
        if world.nodes().iter().any(|node| node.ledger.has_pending()) {
            return;
        }
        // Start the saga, and below fail its call, while the clock is still a year ahead. So the sleep and
        // the backoff are recorded with times that later lie in the future.
        let now = WallTime(YEAR_NS);
        let mut sagas = world.machines().flat_map(Engine::sagas);
        let Some(saga) = sagas.find(|saga| saga.step(SLEEP).is_some_and(|sleep| sleep.wakes_at.is_some()))
        else {
            return requests.extend(self.0.script.iter().cloned().map(|command| Request { now, command }));
        };
        let TrueTime { elapsed, is_set_back, .. } = *world.history();
        if elapsed == 0 && !is_set_back {
            let command = Command::Answer {
                saga: saga.id,
                step: CALL,
                number: 1,
                returned: Returned::Failed("".into()),
            };
            requests.push(Request { now, command });
        }
        for units in elapsed..=MAX_UNITS.min(elapsed + 1) {
            let tick = |offset| Request { now: WallTime(offset + units * UNIT_NS), command: Command::Tick };
            requests.extend([0, YEAR_NS].map(tick));
        }
    }

    fn observe(&self, seen: &Observation<'_, Self>, time: &mut TrueTime) -> Result<(), &'static str> {
        if matches!(seen.event, Event::Crashed) {
            time.calm_since = None;
        }
        let Event::Requested(Request { now, .. }) = seen.event else { return Ok(()) };
        time.elapsed = now.0 % YEAR_NS / UNIT_NS;
        if time.is_set_back != (now.0 < YEAR_NS) {
            time.is_set_back = !time.is_set_back;
            time.calm_since = None;
        }
        let calm_units = time.elapsed - *time.calm_since.get_or_insert(time.elapsed);
        let Some(saga) = seen.after.sagas().next() else { return Ok(()) };
        let is_awake = saga.progress.done.contains(SLEEP);
        let is_called = saga.step(CALL).is_some_and(|call| call.running.is_some());
        ensure(!is_awake || time.elapsed >= SLEEP_UNITS, NOT_EARLY)?;
        ensure(calm_units < SLEEP_UNITS || (is_awake && is_called), NOT_STRANDED)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let wakes =
            Property::sometimes("a sleep is over while the clock is set back", |world: &World<Self>| {
                let mut sagas = world.machines().flat_map(Engine::sagas);
                world.history().is_set_back && sagas.any(|saga| saga.progress.done.contains(SLEEP))
            });
        vec![Property::observed(NOT_EARLY), Property::observed(NOT_STRANDED), wakes]
    }

    fn waivers(&self) -> &[Waiver] {
        waivers::TIMED
    }
}
