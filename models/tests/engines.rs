//! Stateright as an engine, and its comparison with the built-in search.

use std::ffi::OsString;

use quorate_check::check::{Bounds, Check, Level, Progress, Protocol, Report, RunOptions};
use quorate_check::cli::{self, HOLDS, Registry, Screen, UNDECIDED, VIOLATED};
use quorate_check::explore::{StaterightModel, WorldCheck};
use quorate_check::stateright::{Checker, Model};
use quorate_check::world::{Limits, Rules};

use crate::claim::{Bug, Claims};
use crate::liveness::{ANSWERED, FAIR, STUCK};

fn setup(bug: Bug) -> (Claims, Limits) {
    (
        Claims { nodes: 3, bug, signed: true },
        Limits { requests: Some(2), ticks: Some(0), ..Limits::faults(2, 1, 0) },
    )
}

fn world(bug: Bug) -> WorldCheck<Claims> {
    WorldCheck::new("claim", "small", "crashes", move |_| setup(bug))
}

fn protocol(check: impl Check + 'static) -> Protocol {
    Protocol::new("claim", "a test").check(check).cross_checked("small")
}

fn command(protocol: Protocol, line: &str) -> (u8, String) {
    let (mut out, mut err) = (Vec::new(), Vec::new());
    let args = ["verify"].into_iter().chain(line.split_whitespace()).map(OsString::from);
    let status =
        cli::run(&Registry::new("verify", vec![protocol]), args, &mut Screen::plain(&mut out, &mut err));
    (status, String::from_utf8([out, err].concat()).unwrap())
}

fn run(check: &dyn Check) -> Report {
    check.run(Level::Quick, &RunOptions { threads: 1, ..RunOptions::default() }, &Progress::default())
}

/// A world in which the report of stateright is falsified.
struct Falsified {
    edit: fn(&mut Report),
    on_stateright: bool,
}

impl Check for Falsified {
    fn protocol(&self) -> &'static str {
        "claim"
    }

    fn name(&self) -> &'static str {
        "small"
    }

    fn varies(&self) -> &'static str {
        "crashes"
    }

    fn bounds(&self, _: Level) -> Bounds {
        Bounds::new()
    }

    fn run(&self, level: Level, options: &RunOptions, progress: &Progress) -> Report {
        let mut report = world(Bug::None).run(level, options, progress);
        if self.on_stateright {
            (self.edit)(&mut report);
        }
        report
    }

    fn on_stateright(&self) -> Option<Box<dyn Check>> {
        Some(Box::new(Self { on_stateright: true, ..*self }))
    }

    fn serve_explorer(&self, _: Level, _: u16) {}
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_marked_world_runs_on_both_engines() {
    let theirs = run(&*world(Bug::None).on_stateright().unwrap());
    assert!(theirs.complete && theirs.holds() && theirs.explorer == "stateright", "{theirs:?}");
    let (status, output) = command(protocol(world(Bug::None)), "");
    assert_eq!(status, HOLDS, "{output}");
    let row = output.lines().find(|line| line.starts_with("small")).unwrap().replace(',', "");
    assert!(output.contains("states  stateright"), "{output}");
    assert_eq!(row.split_whitespace().nth(2), Some(&*theirs.unique.to_string()));
    assert!(!command(protocol(world(Bug::None)), "check --engine builtin").1.contains("stateright"));
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_disagreement_fails_the_command() {
    let edits: [fn(&mut Report); 4] = [
        |report| report.unique -= 1,
        |report| report.states += 1,
        |report| report.properties[0].holds = false,
        |report| *report = run(&world(Bug::VoteBeforePersist)),
    ];
    for edit in edits {
        let (status, output) = command(protocol(Falsified { edit, on_stateright: false }), "");
        assert!(status == VIOLATED && output.contains("DISAGREES"), "{output}");
    }
    let stopped = Falsified { edit: |report| report.complete = false, on_stateright: false };
    assert_eq!(command(protocol(stopped), "").0, UNDECIDED);
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn stateright_reports_a_violation_by_its_name() {
    let broken = world(Bug::VoteBeforePersist);
    let ours = run(&broken).violation.unwrap();
    let theirs = run(&*broken.on_stateright().unwrap()).violation.unwrap();
    assert_eq!((ours.property, &ours.steps), (theirs.property, &theirs.steps));
    let (status, output) = command(protocol(broken), "check --engine stateright --threads 2");
    assert!(status == VIOLATED && output.contains(ours.property), "{output}");

    let (spec, limits) = setup(Bug::VoteBeforePersist);
    let model = StaterightModel::new(Rules::new(spec, limits));
    for (model, property) in [(model.clone(), "safe"), (model.with_named_properties(), ours.property)] {
        let path = model.checker().spawn_bfs().join().assert_any_discovery(property);
        assert!(format!("{:?}", path.into_actions()).contains(": crash, "));
    }
}

#[test]
fn stateright_reports_what_is_never_reached() {
    let (status, output) =
        command(protocol(world(Bug::None)), "check --engine stateright --limit requests=0");
    assert!(status == VIOLATED && output.contains("NOT REACHED"), "{output}");
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_limit_leaves_every_engine_undecided() {
    for limit in ["--max-states 1", "--timeout 0", "--max-memory 0"] {
        for engine in ["builtin", "stateright"] {
            let large = "--limit crashes=9 --limit duplicates=9 --limit in_flight=9 --limit requests=9";
            let (status, output) =
                command(protocol(world(Bug::None)), &format!("check --engine {engine} {large} {limit}"));
            assert_eq!(status, UNDECIDED, "{engine} {limit}: {output}");
        }
    }
    let (spec, limits) = setup(Bug::None);
    let options = RunOptions { max_memory_bytes: Some(1), ..RunOptions::default() };
    assert_eq!(
        quorate_check::liveness::run(Rules::new(spec, limits), &options, &Progress::default()).unique,
        1
    );
}

#[test]
fn stateright_leaves_liveness_to_the_built_in_search() {
    let both = |call| {
        protocol(world(Bug::None)).liveness("settles", "crashes", move |_| (call, Limits::faults(2, 1, 1)))
    };
    let (status, output) = command(both(FAIR), "check --engine stateright");
    assert!(status == HOLDS && output.contains("The built-in searches explore 1 other world"), "{output}");
    let (status, output) = command(both(STUCK[0]), "check --engine stateright");
    assert!(status == VIOLATED && output.contains(&format!("claim/settles: {ANSWERED}")), "{output}");
    let (status, output) = command(both(FAIR), "check --engine stateright --world settles");
    assert!(status == UNDECIDED && output.contains("not a safety world"), "{output}");
}

#[test]
fn stateright_has_a_world_with_faults_of_each_protocol() {
    for protocol in quorate_models::registry().protocols {
        let world = protocol.checks.iter().find(|check| check.is_cross_checked()).expect(protocol.name);
        let bounds = world.bounds(Level::Quick);
        let has_faults =
            ["crashes", "ticks"].iter().any(|fault| bounds.get(fault).is_some_and(|most| *most != Some(0)));
        assert!(has_faults && world.min_level() == Level::Quick, "{}: {bounds:?}", protocol.name);
    }
}

#[test]
fn stateright_has_all_faults_of_the_main_protocols_in_one_world() {
    // Messages are lost and reordered wherever two can be in flight. A breaker has no disk, and its clock may go back.
    let networked = [("crashes", 1), ("duplicates", 1), ("in_flight", 2), ("nodes", 2)].as_slice();
    let local = [("ticks", 1), ("callers", 2)].as_slice();
    let protocols = quorate_models::registry().protocols;
    let required = [
        ("raft", networked),
        ("commit", networked),
        ("saga", networked),
        ("crdt", networked),
        ("breaker", local),
    ];
    for (name, faults) in required {
        let protocol = protocols.iter().find(|protocol| protocol.name == name).expect(name);
        let marked =
            protocol.checks.iter().filter(|it| it.is_cross_checked() && it.min_level() == Level::Quick);
        let has_faults = |bounds: Bounds| {
            faults.iter().all(|(fault, least)| {
                bounds.get(fault).is_some_and(|most| most.is_none_or(|it| it >= *least))
            })
        };
        assert!(marked.map(|world| world.bounds(Level::Quick)).any(has_faults), "{name} needs {faults:?}");
    }
}
