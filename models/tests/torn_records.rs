//! A crash in the middle of a record that appends several entries, in a model of one node that writes pairs.

use quorate::Run;
use quorate::durable::{Image, Record, RecoverError};
use quorate::id::{LogId, NodeId, Permute};
use quorate::machine::{Context, Input, InputOf, Machine, Never};
use quorate_check::check::{Progress, RunOptions};
use quorate_check::explore::run;
use quorate_check::spec::{Property, RequestOf, Spec};
use quorate_check::world::{Action, CrashPoint, Limits, Rules, World};

const LOG: LogId = LogId(0);
const IN_PAIRS: &str = "entries are durable in pairs";

/// On request, appends two entries in one record. Recovery continues after the last entry.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Permute)]
struct Pairs {
    written: u64,
}

impl Machine for Pairs {
    type Config = ();
    type Message = Never;
    type Timer = Never;
    type Request = ();
    type Cell = ();
    type Entry = u8;
    type Notice = ();

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        if let Input::Request(()) = input {
            let entries: Run<u8> = [1, 2].into_iter().collect();
            cx.persist(Record::Append { log: LOG, index: self.written + 1, entries });
            self.written += 2;
        }
    }
}

#[derive(Clone, Debug)]
struct PairsSpec;

impl Spec for PairsSpec {
    type Machine = Pairs;
    type History = ();

    fn nodes(&self) -> usize {
        1
    }

    fn recover(&self, _: NodeId, disk: &Image<(), u8>, _: u64) -> Result<Pairs, RecoverError> {
        Ok(Pairs { written: disk.last_index(LOG).unwrap_or(0) })
    }

    fn check_durable_state(&self, machine: &Pairs, disk: &Image<(), u8>) -> Result<(), &'static str> {
        if machine.written == disk.last_index(LOG).unwrap_or(0) { Ok(()) } else { Err("the logs differ") }
    }

    fn requests(&self, _: &World<Self>, _: NodeId, requests: &mut Vec<RequestOf<Self>>) {
        requests.push(());
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::always(IN_PAIRS, |world| {
            world.nodes().iter().all(|node| node.disk().log(LOG).count() % 2 == 0)
        })]
    }
}

#[test]
fn a_crash_separates_the_entries_of_a_record() {
    let violation = |crashes| {
        let limits = Limits { requests: Some(1), crashes: Some(crashes), ..Limits::default() };
        let options = RunOptions { threads: 1, ..RunOptions::default() };
        let report = run(Rules::new(PairsSpec, limits), &options, &Progress::default());
        report.violation.map(|violation| (violation.property, violation.steps.len()))
    };
    assert_eq!(violation(0), None);
    assert_eq!(violation(1), Some((IN_PAIRS, 2)), "a request and a crash");
}

#[test]
fn a_trace_shows_which_entries_a_crash_left() {
    let rules = Rules::new(PairsSpec, Limits::default());
    let start = rules.initial_worlds().remove(0);
    let asked = rules.apply(&start, &Action::Request(NodeId(0), (), Default::default())).unwrap();
    let crash = Action::Crash(NodeId(0), CrashPoint::after(1), Default::default());
    let crashed = rules.apply(&asked, &crash).unwrap();
    let text = rules.describe(&asked, &crash, &crashed);
    assert!(text.contains("after write: ") && text.contains("losing write: "), "{text}");
    assert!(
        rules.apply(&asked, &Action::Crash(NodeId(0), CrashPoint::after(3), Default::default())).is_err()
    );
}
