//! `Spec::record_at_crash` gives each run of a node a value of its own.
#![allow(clippy::unwrap_used, reason = "a test may fail loudly")]

use quorate_check::prelude::*;
use quorate_check::world::{Action, CrashPoint, Mistake, Rules, Script};
use quorate_models::crdt::CrdtSpec;

const NODE: NodeId = NodeId(0);
const FORMAT: CellId = CellId(0);
const CRASHES: CellId = CellId(1);

fn limits() -> Limits {
    Limits { wrong_starts: Some(1), ..Limits::faults(3, 2, 0) }
}

/// A machine that formats its store in its first step.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Permute)]
struct Formatter {
    run: u8,
    is_formatted: bool,
}

impl Machine for Formatter {
    type Config = ();
    type Message = Never;
    type Timer = ();
    type Request = Never;
    type Cell = u8;
    type Entry = ();
    type Notice = Never;

    fn step(&mut self, _: InputOf<Self>, cx: &mut impl Context<Self>) {
        if !self.is_formatted {
            self.is_formatted = true;
            cx.persist(Record::Put { cell: FORMAT, value: 1 });
        }
    }
}

#[derive(Clone)]
struct Formatting {
    /// The planted bug: recovery does not read that the store is formatted.
    forgets: bool,
}

impl Spec for Formatting {
    type Machine = Formatter;
    type History = ();

    fn nodes(&self) -> usize {
        1
    }

    fn recover(&self, _: NodeId, disk: &ImageOf<Self>, _: u64) -> Result<Formatter, RecoverError> {
        let run = disk.get(CRASHES).copied().unwrap_or(0);
        Ok(Formatter { run, is_formatted: disk.get(FORMAT).is_some() && !self.forgets })
    }

    fn check_durable_state(&self, machine: &Formatter, disk: &ImageOf<Self>) -> Result<(), &'static str> {
        if machine.is_formatted && disk.get(FORMAT).is_some() { Ok(()) } else { Err("the format") }
    }

    fn properties(&self) -> Vec<Property<Self>> {
        Vec::new()
    }

    fn record_at_crash(&self, _: NodeId, disk: &ImageOf<Self>) -> Option<Record<u8, ()>> {
        Some(Record::Put { cell: CRASHES, value: disk.get(CRASHES).map_or(1, |crashes| crashes + 1) })
    }
}

#[test]
fn each_crash_before_the_first_write_leads_to_a_first_start() {
    let rules = Rules::new(Formatting { forgets: false }, limits());
    let mut world = rules.initial_worlds().pop().unwrap();
    for run in 1..=2 {
        assert!(world.node(NODE).unwrap().disk().get(FORMAT).is_none());
        world = rules.apply(&world, &Action::Crash(NODE, CrashPoint::after(0), Script::new())).unwrap();
        assert_eq!(rules.violated(&world), None);
        assert_eq!(world.machines().next().unwrap().run, run);
    }
}

#[test]
fn a_recovery_from_more_than_the_record_is_checked() {
    let rules = Rules::new(Formatting { forgets: true }, limits());
    let formatted = rules.initial_worlds().remove(0);
    assert_eq!(rules.violated(&formatted), None);
    let recovered =
        rules.apply(&formatted, &Action::Crash(NODE, CrashPoint::after(0), Script::new())).unwrap();
    assert!(rules.violated(&recovered).is_some());
}

/// Only replicas that transfer in chunks have a record at a crash.
fn crdt(has_chunks: bool) -> Rules<CrdtSpec> {
    let intervals = if has_chunks { 2 } else { 0 };
    Rules::new(CrdtSpec::new(2).configured(|config| config.set_resend_after_intervals(intervals)), limits())
}

#[test]
fn the_record_separates_runs_that_write_nothing() {
    let epochs = |rules: Rules<CrdtSpec>| {
        let crash = || Action::Crash(NODE, CrashPoint::after(0), Script::new());
        let mut world = rules.initial_worlds().remove(0);
        let mut epochs = Vec::new();
        for action in [crash(), crash(), Action::WrongStart(NODE, Mistake::EmptyDisk, Script::new())] {
            let Ok(next) = rules.apply_keeping_names(&world, &action) else { break };
            world = next;
            epochs.push(world.machines().next().unwrap().actor().epoch.0);
        }
        epochs
    };
    // Without the record, the disk stays empty, and cannot be lost.
    assert_eq!(epochs(crdt(false)), [1, 1]);
    assert_eq!(epochs(crdt(true)), [2, 3, 4]);
}

#[test]
fn a_wrong_start_is_offered_for_the_disk_with_the_record() {
    let is_offered = |rules: Rules<CrdtSpec>| {
        let mut actions = Vec::new();
        rules.actions(&rules.initial_worlds()[0], &mut actions, &mut Default::default());
        actions.contains(&Action::WrongStart(NODE, Mistake::EmptyDisk, Script::new()))
    };
    assert!(!is_offered(crdt(false)));
    assert!(is_offered(crdt(true)));
}
