//! Each entry point that takes a spec, against a false claim of each kind. It fails, or prints that it does not judge the claim.

use std::process::Command;
use std::{env, thread};

use quorate_check::check::{Check, Level, Progress, Protocol, Report, RunOptions};
use quorate_check::explore::{self, StaterightModel, WorldCheck};
use quorate_check::liveness::{self, LivenessCheck};
use quorate_check::prelude::*;
use quorate_check::stateright::{Checker, Model};
use quorate_check::world::Rules;
use quorate_check::{fuzz, walk};

use super::courier::Flaw::{self, FalseAlways, FalseLeadsTo, FalseObserved, FalseSometimes, FalseTransition};
use super::courier::{CLAIM, limits};
use super::{bytes, command, failure};

/// Set in the copy of this test that runs the cells. Some of them print past the test harness.
pub(super) const IS_CHILD: &str = "QUORATE_TEST_CHILD";
const FAILS: &str = "the cell fails: ";

const FLAWS: [Flaw; 6] =
    [Flaw::None, FalseAlways, FalseObserved, FalseTransition, FalseSometimes, FalseLeadsTo];
const SEARCH: &[Flaw] = &[FalseLeadsTo];
const LIVENESS: &[Flaw] = &[FalseSometimes];
const WALK: &[Flaw] = &[FalseSometimes, FalseLeadsTo];
const SIMULATION: &[Flaw] = &[FalseTransition, FalseSometimes, FalseLeadsTo];

/// A name, the kinds that it does not judge, and its call.
type EntryPoint = (&'static str, &'static [Flaw], fn(Flaw));

const ENTRY_POINTS: &[EntryPoint] = &[
    ("assert_all_hold", &[], |spec| quorate_check::assert_all_hold(spec, limits())),
    ("assert_all_hold_with_stateright", &[], |spec| {
        quorate_check::assert_all_hold_with_stateright(spec, limits());
    }),
    ("assert_walks_hold", WALK, |spec| _ = quorate_check::assert_walks_hold(spec, limits(), 0..9, 50)),
    ("WorldCheck::assert_holds", SEARCH, |spec| assert_check(&safety_world(spec))),
    ("LivenessCheck::assert_holds", LIVENESS, |spec| assert_check(&liveness_world(spec))),
    ("WorldCheck::run", SEARCH, |spec| assert_report(&safety_world(spec))),
    ("LivenessCheck::run", LIVENESS, |spec| assert_report(&liveness_world(spec))),
    ("assert_report_holds", SEARCH, |spec| {
        let check: &dyn Check = &safety_world(spec);
        let options = RunOptions::default();
        check.assert_report_holds(&check.run(Level::Quick, &options, &Progress::default()), &options);
    }),
    ("explore::run", SEARCH, |spec| assert_run(explore::run, spec)),
    ("liveness::run", LIVENESS, |spec| assert_run(liveness::run, spec)),
    ("StaterightModel", WALK, |spec| assert_model(StaterightModel::new(rules(spec)))),
    ("with_named_properties", SEARCH, |spec| {
        assert_model(StaterightModel::new(rules(spec)).with_named_properties());
    }),
    ("walk", WALK, |spec| assert_eq!(walk::walk(&rules(spec), &bytes(0)).violated, None)),
    ("fuzz::world", WALK, |spec| fuzz::assert_ok(fuzz::world(&rules(spec), &bytes(0)))),
    ("fuzz::world_from_bytes", WALK, |spec| {
        fuzz::assert_ok(fuzz::world_from_bytes(&bytes(0), limits(), |_| Ok(spec)));
    }),
    ("check", &[], |spec| check(spec, &["check"])),
    ("check of a safety world", SEARCH, |spec| check(spec, &["check", "--world", "world"])),
    ("check of a liveness world", LIVENESS, |spec| check(spec, &["check", "--world", "liveness"])),
    ("check by stateright", &[], |spec| check(spec, &["check", "--engine", "stateright"])),
    ("simulate", SIMULATION, |spec| {
        eprintln!("{}", command(&simulated(spec), &["simulate", "--seeds", "0..2", "--events", "200"]));
    }),
    ("Registry::simulate", SIMULATION, |spec| {
        let failures = simulated(spec).simulate("courier", 0..2, 200).unwrap().failures;
        assert!(failures.is_empty(), "{failures:?}");
    }),
];

#[test]
fn a_false_claim_fails_or_is_named_as_not_judged() {
    if env::var_os(IS_CHILD).is_some() {
        return run_cells();
    }
    let output = output_of_child();
    let mut cells = output.split('\0').skip(1);
    for (name, skipped, _) in ENTRY_POINTS {
        for flaw in FLAWS {
            let cell = cells.next().unwrap();
            let is_right = match cell.split_once(FAILS) {
                // Without names, stateright has one property for all.
                Some((_, text)) => {
                    flaw != Flaw::None
                        && !skipped.contains(&flaw)
                        && (text.contains(CLAIM) || text.contains("\"safe\""))
                }
                None if flaw == Flaw::None => cell.contains("NOT JUDGED") != skipped.is_empty(),
                None => skipped.contains(&flaw) && cell.lines().any(|line| disclaims(line, flaw)),
            };
            assert!(is_right, "{name}, {flaw:?}: {cell}");
        }
    }
}

#[test]
fn numbered_requests_without_a_limit_fail_each_search() {
    let limits = Limits::faults(2, 0, 0);
    let registry = Registry::of_world("courier", Flaw::IsDiskless, limits);
    let failures = [
        failure(|| quorate_check::assert_all_hold(Flaw::IsDiskless, limits)),
        failure(|| quorate_check::assert_all_hold_with_stateright(Flaw::IsDiskless, limits)),
        failure(|| assert_check(&*registry.protocols[0].checks[0])),
    ];
    for text in failures {
        assert!(text.as_ref().is_some_and(|text| text.contains("set `Limits::requests`")), "{text:?}");
    }
}

/// Runs the calling test in another process, and returns its standard error.
pub(super) fn output_of_child() -> String {
    run_child(&["--nocapture"])
}

/// As [`output_of_child`], but only what an ordinary `cargo test` shows of a passing test.
pub(super) fn uncaptured_output_of_child() -> String {
    run_child(&[])
}

fn run_child(options: &[&str]) -> String {
    let folder = tempfile::tempdir().unwrap();
    let mut child = Command::new(env::current_exe().unwrap());
    child
        .args(["--exact", thread::current().name().unwrap()])
        .args(options)
        .env_remove("RUST_TEST_NOCAPTURE");
    child.env(IS_CHILD, "yes").env("TMPDIR", folder.path()).env("RUST_BACKTRACE", "0");
    String::from_utf8(child.output().unwrap().stderr).unwrap()
}

/// Whether `line` names the false claim, or its whole kind, as not judged.
fn disclaims(line: &str, flaw: Flaw) -> bool {
    let kind = match flaw {
        FalseSometimes => "`sometimes`",
        FalseLeadsTo => "`LeadsTo`",
        _ => "`check_transition`",
    };
    line.contains("NOT JUDGED") && line.contains(kind) && (line.contains(CLAIM) || !line.contains('"'))
}

fn run_cells() {
    for (.., call) in ENTRY_POINTS {
        for flaw in FLAWS {
            eprintln!("\0");
            if let Some(text) = failure(|| call(flaw)) {
                eprintln!("{FAILS}{text}");
            }
        }
    }
}

fn rules(spec: Flaw) -> Rules<Flaw> {
    Rules::new(spec, limits())
}

fn safety_world(spec: Flaw) -> WorldCheck<Flaw> {
    WorldCheck::new("courier", "world", "", move |_| (spec, limits()))
}

fn liveness_world(spec: Flaw) -> LivenessCheck<Flaw> {
    LivenessCheck::new("courier", "world", "", move |_| (spec, limits()))
}

fn assert_check(check: &dyn Check) {
    check.assert_holds(&RunOptions::default());
}

fn assert_report(check: &dyn Check) {
    check.run(Level::Quick, &RunOptions::default(), &Progress::default()).assert_holds();
}

fn assert_run(run: fn(Rules<Flaw>, &RunOptions, &Progress) -> Report, spec: Flaw) {
    let report = run(rules(spec), &RunOptions::default(), &Progress::default());
    assert!(report.holds(), "{:?}", report.properties.iter().find(|it| !it.holds));
}

#[allow(clippy::disallowed_methods, reason = "users call it, and nothing cuts this run short")]
fn assert_model(model: StaterightModel) {
    model.checker().spawn_bfs().join().assert_properties();
}

fn check(spec: Flaw, args: &[&str]) {
    eprintln!("{}", command(&Registry::of_world("courier", spec, limits()), args));
}

fn simulated(spec: Flaw) -> Registry {
    let sample: fn(&mut _) -> Flaw = match spec {
        FalseAlways => |_| FalseAlways,
        FalseObserved => |_| FalseObserved,
        FalseTransition => |_| FalseTransition,
        FalseSometimes => |_| FalseSometimes,
        FalseLeadsTo => |_| FalseLeadsTo,
        _ => |_| Flaw::None,
    };
    Registry::new("test", vec![Protocol::new("courier", "").simulated(sample)])
}
