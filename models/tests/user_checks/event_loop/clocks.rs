//! A restart: the clock begins at zero, and a failed recovery gives its reason.

use std::sync::atomic::AtomicBool;
use std::time::Duration;

use quorate::ledger::Output;
use quorate::time::Time;
use quorate_check::assert_holds;
use quorate_check::prelude::*;
use quorate_check::simulate::{FaultModel, Options, Rng, Seeds, Simulated, Simulation};
use quorate_check::spec::{Event, ensure};
use quorate_check::world::{Action, Refused, Rules, Script};
use serde::{Deserialize, Serialize};

use super::assert_fails;

const HOLDER: NodeId = NodeId(0);
const OTHER: NodeId = NodeId(1);
const END: CellId = CellId(0);
const TERM: Duration = Duration::from_millis(100);
/// One term.
const TICK: i64 = 100_000_000;

const STAYS_EXPIRED: &str = "an expired lease stays expired";
const BEGINS_AT_ZERO: &str = "each start reads the time zero";
const RUNS_ON: &str = "the true time never goes back";

/// Grants one lease, and answers each request with whether it still lasts.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Permute)]
struct Lease {
    end: Option<Time>,
}

impl Machine for Lease {
    type Config = ();
    type Message = Never;
    type Timer = Never;
    type Request = ();
    type Cell = Time;
    type Entry = Never;
    type Notice = bool;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        if input != Input::Request(()) {
            return;
        }
        if self.end.is_none() {
            let end = cx.now().after(TERM);
            self.end = Some(end);
            cx.persist(Record::Put { cell: END, value: end });
        }
        cx.notify(Some(cx.now()) < self.end);
    }
}

/// How a node recovers a lease that it has granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Recovery {
    EndsIt,
    ReadsItsEnd,
    ForgetsIt,
    Fails,
    FailsWithoutDisk,
    Panics,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Permute)]
struct Past {
    has_expired: bool,
    true_time: Time,
}

impl Spec for Recovery {
    type Machine = Lease;
    type History = Past;

    fn nodes(&self) -> usize {
        2
    }

    fn recover(&self, _: NodeId, disk: &ImageOf<Self>, _: u64) -> Result<Lease, RecoverError> {
        match (self, disk.get(END)) {
            (Self::Fails, Some(_)) | (Self::FailsWithoutDisk, _) => {
                Err(RecoverError::Inconsistent("an odd end"))
            }
            (Self::ForgetsIt, _) | (_, None) => Ok(Lease { end: None }),
            (Self::EndsIt, Some(_)) => Ok(Lease { end: Some(Time::ZERO) }),
            (Self::ReadsItsEnd, Some(end)) => Ok(Lease { end: Some(*end) }),
            (Self::Panics, Some(_)) => panic!("an unreadable end"),
        }
    }

    fn check_durable_state(&self, lease: &Lease, disk: &ImageOf<Self>) -> Result<(), &'static str> {
        ensure(lease.end.is_some() == disk.get(END).is_some(), "the grant differs")
    }

    fn requests(&self, _: &World<Self>, node: NodeId, requests: &mut Vec<()>) {
        requests.extend((node == HOLDER).then_some(()));
    }

    fn observe(&self, seen: &Observation<'_, Self>, past: &mut Past) -> Result<(), &'static str> {
        if seen.node != HOLDER {
            return Ok(());
        }
        let node = seen.node_after;
        ensure(!matches!(seen.event, Event::Started) || node.now == Time::ZERO, BEGINS_AT_ZERO)?;
        ensure(past.true_time <= node.true_time(), RUNS_ON)?;
        past.true_time = node.true_time();
        for output in seen.outputs {
            if let Output::Notify(lasts) = *output {
                ensure(!(lasts && past.has_expired), STAYS_EXPIRED)?;
                past.has_expired = !lasts;
            }
        }
        Ok(())
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut all = Vec::from([STAYS_EXPIRED, BEGINS_AT_ZERO, RUNS_ON].map(Property::observed));
        all.push(Property::sometimes("the holder restarts after some time", |world| {
            world.node(HOLDER).is_some_and(|node| node.now < node.true_time())
        }));
        all
    }

    fn ticks(&self) -> &[i64] {
        &[TICK]
    }
}

impl Simulated for Recovery {
    fn detection_time(&self) -> Duration {
        TERM / 5
    }

    fn fault_model(&self) -> FaultModel {
        FaultModel { down_max: 1, clock_back: false, ..FaultModel::default() }
    }

    fn next_request(&self, _: &World<Self>, _: u64, _: &mut Rng) -> Option<(NodeId, ())> {
        Some((HOLDER, ()))
    }

    fn timer_delay(&self, timer: Never) -> Delay {
        match timer {}
    }

    fn probe(&self, _: &World<Self>, _: u64) -> Option<(NodeId, ())> {
        None
    }

    fn is_settled(&self, _: &World<Self>) -> bool {
        true
    }

    fn heals_within(&self) -> Duration {
        TERM
    }
}

fn limits() -> Limits {
    Limits { requests: Some(3), ticks: Some(1), ..Limits::faults(1, 1, 0) }
}

#[test]
fn a_world_finds_a_lease_that_a_restart_revives() {
    assert_holds(Recovery::EndsIt, limits());
    assert_fails(|| assert_holds(Recovery::ReadsItsEnd, limits()), &[STAYS_EXPIRED, "n0: crash"]);
}

#[test]
fn the_simulator_finds_a_lease_that_a_restart_revives() {
    let violated = |draw: fn(&mut Rng) -> Recovery| {
        let simulation = Seeds::new("lease", draw);
        let options = Options { events: 500, canary: false };
        let reports = (0..16).map(|seed| simulation.run(seed, &options, &AtomicBool::new(false)).unwrap());
        let mut properties: Vec<_> = reports.filter_map(|report| Some(report.failure?.property)).collect();
        properties.dedup();
        properties
    };
    assert_eq!(violated(|_| Recovery::EndsIt), [""; 0]);
    assert_eq!(violated(|_| Recovery::ReadsItsEnd), [STAYS_EXPIRED]);
}

#[test]
fn the_bound_on_drift_ignores_restarts() {
    let rules =
        Rules::new(Recovery::EndsIt, Limits { drift: Some(TICK.unsigned_abs()), ..Limits::default() });
    let mut world = rules.initial_worlds().remove(0);
    let crash = Action::Crash(HOLDER, 0, Script::new());
    for action in [Action::Tick(HOLDER, TICK), Action::Tick(OTHER, TICK), crash, Action::Tick(OTHER, TICK)] {
        world = rules.apply(&world, &action).unwrap();
    }
    assert_eq!(rules.apply(&world, &Action::Tick(OTHER, TICK)), Err(Refused::Bound("drift")));
}

#[test]
fn a_failed_recovery_gives_its_reason() {
    let cases: [(_, &[_]); 4] = [
        (Recovery::ForgetsIt, &["`check_durable_state` fails: the grant differs"]),
        (Recovery::Fails, &["`recover` fails: ", "an odd end"]),
        (Recovery::FailsWithoutDisk, &["`recover` fails: ", "an odd end"]),
        (Recovery::Panics, &["`recover` panicked at ", "an unreadable end"]),
    ];
    for (spec, words) in cases {
        assert_fails(|| assert_holds(spec, limits()), words);
    }
}
