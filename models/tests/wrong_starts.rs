//! Operator errors in the model checker: nodes start with the wrong disk or the wrong configuration.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test may fail loudly")]
#![allow(dead_code, reason = "other tests use the other bugs of the model")]

use crate::claim::{Bug, Claim, Claims, ONE_WINNER};
use quorate::id::NodeId;
use quorate_check::check::{Level, Progress, Protocol, Report, RunOptions};
use quorate_check::explore::run;
use quorate_check::trace::{
    Header, RecordedTrace, Trace, VERSION, WorldRef, check_regression, load_rules, read,
};
use quorate_check::world::{Action, ActionOf, CrashPoint, Limits, Mistake, Refused, Rules, Script, World};

const LIMITS: Limits = Limits {
    in_flight: Some(3),
    duplicates: Some(0),
    requests: Some(2),
    crashes: Some(0),
    ticks: Some(0),
    drift: None,
    wrong_starts: Some(1),
};

fn rules(bug: Bug, wrong_starts: Option<u64>) -> Rules<Claims> {
    Rules::new(Claims { nodes: 3, bug, signed: true }, Limits { wrong_starts, ..LIMITS })
}

fn explored(rules: Rules<Claims>) -> Report {
    run(rules, &RunOptions { threads: 1, ..RunOptions::default() }, &Progress::default())
}

/// The wrong starts that are possible in `world`.
fn offered(rules: &Rules<Claims>, world: &World<Claims>) -> Vec<(NodeId, Mistake)> {
    let mut actions = Vec::new();
    rules.actions(world, &mut actions, &mut Default::default());
    let started = |action| match action {
        Action::WrongStart(node, mistake, _) => Some((node, mistake)),
        _ => None,
    };
    actions.into_iter().filter_map(started).collect()
}

fn started(node: u64, mistake: Mistake) -> ActionOf<Claims> {
    Action::WrongStart(NodeId(node), mistake, Script::new())
}

#[test]
fn wrong_starts_need_a_budget_and_a_protocol_that_knows_them() {
    let first = |rules: &Rules<Claims>| rules.initial_worlds().remove(0);
    for none in [None, Some(0)] {
        let rules = rules(Bug::None, none);
        assert!(offered(&rules, &first(&rules)).is_empty());
        let refused = rules.apply(&first(&rules), &started(0, Mistake::EmptyDisk));
        assert_eq!(refused.unwrap_err(), Refused::Bound("wrong_starts"));
    }
    let rules = rules(Bug::None, Some(1));
    let world = first(&rules);
    let of_first: Vec<_> = offered(&rules, &world).into_iter().filter(|(node, _)| node.0 == 0).collect();
    let others = [1, 2].map(|other| Mistake::DiskOf(NodeId(other)));
    let mistakes = [Mistake::EmptyDisk, Mistake::OtherPeers].into_iter().chain(others);
    assert_eq!(of_first, mistakes.map(|mistake| (NodeId(0), mistake)).collect::<Vec<_>>());
    for unknown in [Mistake::OlderDisk(1), Mistake::DiskOf(NodeId(0)), Mistake::DiskOf(NodeId(3))] {
        assert_eq!(rules.apply(&world, &started(0, unknown)).unwrap_err(), Refused::Impossible);
    }
    let spent = rules.apply_keeping_names(&world, &started(0, Mistake::EmptyDisk)).unwrap();
    assert!(spent.spent().wrong_starts == 1 && offered(&rules, &spent).is_empty());
}

#[test]
fn a_refused_start_has_the_same_effect_as_a_crash() {
    let rules =
        Rules::new(Claims { nodes: 3, bug: Bug::None, signed: true }, Limits { crashes: Some(1), ..LIMITS });
    let world = rules.initial_worlds().remove(0);
    let asked = rules.apply_keeping_names(&world, &Action::Request(NodeId(0), Claim, Script::new())).unwrap();
    let crashed = rules
        .apply_keeping_names(&asked, &Action::Crash(NodeId(0), CrashPoint::after(0), Script::new()))
        .unwrap();
    for mistake in [Mistake::EmptyDisk, Mistake::DiskOf(NodeId(1)), Mistake::OtherPeers] {
        let refused = rules.apply_keeping_names(&asked, &started(0, mistake)).unwrap();
        assert!(refused.nodes() == crashed.nodes() && refused.network() == crashed.network());
    }
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_node_that_trusts_an_emptied_disk_votes_twice() {
    let careful = explored(rules(Bug::None, Some(2)));
    assert!(careful.complete && careful.holds());
    let trusting = || rules(Bug::TrustsEmptyDisk, Some(1));
    for rules in [trusting(), trusting().without_symmetry().with_early_losses().without_layers()] {
        let violation = explored(rules).violation.expect("a violation");
        assert_eq!(violation.property, ONE_WINNER);
        let steps = violation.steps.join("\n");
        assert!(steps.contains("started with an emptied disk: accepted"), "{steps}");
    }
    assert!(explored(rules(Bug::TrustsEmptyDisk, None)).violation.is_none());
}

fn protocol() -> Protocol {
    Protocol::new("claim", "made up").world("mistaken", "who is started with what", |_| {
        (Claims { nodes: 3, bug: Bug::TrustsEmptyDisk, signed: true }, LIMITS)
    })
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn all_trace_commands_work_with_a_wrong_start() {
    let protocol = protocol();
    let report = protocol.checks[0].run(Level::Quick, &RunOptions::default(), &Progress::default());
    let text = report.violation.and_then(|violation| violation.file).expect("a violation");
    assert!(
        text.contains(r#""wrong_start":{"node":"#) && text.contains(r#""mistake":"empty_disk""#),
        "{text}"
    );
    let (header, rules) = load_rules([&protocol], &text).unwrap();
    assert_eq!(header.quorate_trace, VERSION);
    let replayed = rules.replay_file(&text).unwrap();
    assert_eq!(replayed.violations[0].property, ONE_WINNER);
    let short = rules.minimise_file(&text).unwrap();
    assert!(short.is_minimal && short.text.contains("wrong_start"));
    let labels = format!("{:?}", rules.drawing(&short.text).unwrap().rows);
    assert!(labels.contains("started with an emptied disk: accepted"), "{labels}");
    let failure = check_regression(&protocol, &text).unwrap_err();
    assert!(failure.contains(ONE_WINNER));
}

#[test]
fn every_mistake_is_written_and_read_with_its_result() {
    let rules = rules(Bug::None, Some(4));
    let mistakes = [Mistake::EmptyDisk, Mistake::DiskOf(NodeId(2)), Mistake::OtherPeers];
    let actions = mistakes.map(|mistake| started(1, mistake)).to_vec();
    let trace = Trace { origin: 0, actions };
    let header = Header::new("claim", WorldRef::check("mistaken", Level::Quick, Limits::default()));
    let text = rules.write(&RecordedTrace::new(header, trace.clone())).unwrap();
    let again: RecordedTrace<ActionOf<Claims>> = read(&text).unwrap();
    assert_eq!((again.trace, again.header.quorate_trace), (trace, VERSION));
    for says in ["a copy of the disk of n2: refused", "other peers in its configuration: refused"] {
        assert!(text.contains(says), "{text}");
    }
    let older = r#"{"wrong_start":{"node":0,"mistake":{"older_disk":3}}}"#;
    let text = format!("{}\n{older}", text.lines().next().unwrap());
    let again: RecordedTrace<ActionOf<Claims>> = read(&text).unwrap();
    assert_eq!(again.trace.actions, [started(0, Mistake::OlderDisk(3))]);
}
