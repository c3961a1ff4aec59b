//! The trace file format: what is written is read back, and replays to the same world.

use std::time::Duration;

use proptest::collection::vec;
use proptest::prelude::any;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use quorate_check::check::Level;
use quorate_check::spec::Spec;
use quorate_check::trace::{
    Header, RecordedTrace, RecordedTraceOf, SeenBy, SimulatedViolation, Trace, VERSION, WorldRef, read,
};
use quorate_check::walk::walk_by;
use quorate_check::world::{Action, Limits, Rules};
use quorate_models::breaker::BreakerSpec;
use quorate_models::raft::Swarm;

use crate::claim::{Bug, Claims};

/// The maximum number of actions in a walk.
const LONGEST: usize = 400;

fn runner(cases: u32) -> TestRunner {
    let config = Config { cases, failure_persistence: None, ..Config::default() };
    TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha))
}

fn header() -> Header {
    Header::new(
        "some",
        WorldRef::check("world", Level::Quick, Limits { crashes: Some(7), ..Limits::default() }),
    )
}

/// A breaker without crashes, whose leases outlast a few ticks.
fn breaker() -> Rules<BreakerSpec> {
    let spec = BreakerSpec::new().configured(|config| config.lease = Duration::from_nanos(30));
    Rules::new(spec, Limits { crashes: Some(0), ..Limits::default() })
}

/// Writes a random walk to a file, reads it and replays it twice: trace and last world must be the same. Returns the
/// numbers of actions, and of actions with choices.
fn assert_round_trip<S: Spec>(rules: &Rules<S>, choices: Vec<u16>) -> (usize, usize) {
    let walk = walk_by(rules, choices, |_, _, _| {});
    let recorded = RecordedTrace::new(header(), walk.trace);
    let text = rules.write(&recorded).expect("a trace file");
    assert_eq!(text.lines().count(), recorded.trace.actions.len() + 1);
    let again: RecordedTraceOf<S> = read(&text).expect("readable");
    assert_eq!((&again.header, &again.trace), (&recorded.header, &recorded.trace));
    for _ in 0..2 {
        let world = rules.replay(&again.trace, |_, _, _| {}).expect("a replay");
        assert!(world == walk.world);
    }
    let chose = text.lines().filter(|line| line.contains("\"choices\"")).count();
    (recorded.trace.actions.len(), chose)
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_walk_is_restored_from_its_file() {
    let tally = std::cell::Cell::new((0, 0));
    let strategy = (any::<u8>(), vec(any::<u16>(), 0..LONGEST));
    let add = |(actions, chose): (usize, usize)| {
        tally.set((tally.get().0 + actions, tally.get().1 + chose));
        Ok(())
    };
    runner(30)
        .run(&strategy, |(switches, choices)| {
            add(assert_round_trip(&Swarm::from_switches(3, switches).rules(), choices))
        })
        .unwrap();
    runner(10).run(&strategy, |(_, choices)| add(assert_round_trip(&breaker(), choices))).unwrap();
    runner(10)
        .run(&strategy, |(_, choices)| {
            let claims = Claims { nodes: 4, bug: Bug::None, signed: true };
            add(assert_round_trip(&Rules::new(claims, Limits::default()), choices))
        })
        .unwrap();
    let (actions, chose) = tally.get();
    assert!(actions > 3_000 && chose > 10, "too little happened: {actions} actions, {chose} with choices");
}

#[test]
fn times_and_choices_are_read_back_but_descriptions_are_not() {
    type Plain = Action<u8, u8, u8>;
    let name = "long".to_owned();
    let world = WorldRef::Simulation {
        name,
        seed: u64::MAX,
        parameters: serde_json::json!({"nodes": 5, "loss": 0.25}),
    };
    let text = [
        serde_json::to_string(&Header {
            property: Some("a \"quoted\" one".to_owned()),
            ..Header::new("p", world)
        })
        .unwrap(),
        r#"{"fire":{"node":4,"timer":7},"choices":[1,0],"at_ns":18446744073709551615,"says":"anything"}"#
            .to_owned(),
        r#"{"tick":{"node":0,"by_ns":-3}}"#.to_owned(),
    ]
    .join("\n");
    let recorded: RecordedTrace<Plain> = read(&text).unwrap();
    assert_eq!(recorded.header.quorate_trace, 1);
    let WorldRef::Simulation { seed, parameters, .. } = &recorded.header.world else {
        panic!("not a simulated world")
    };
    assert_eq!((*seed, &parameters["nodes"]), (u64::MAX, &serde_json::json!(5)));
    assert_eq!(recorded.times[0].map(|time| time.0), Some(u64::MAX));
    assert_eq!(recorded.times[1], None);
    assert!(matches!(&recorded.trace.actions[0], Action::Fire(_, 7, choices) if choices[..] == [1, 0]));
}

#[test]
fn a_file_has_the_lowest_version_that_fits_its_contents() {
    let rules = Rules::new(Claims { nodes: 3, bug: Bug::None, signed: true }, Limits::default());
    let written = |header: Header| {
        let recorded = RecordedTrace::new(header, Trace { origin: 0, actions: Vec::new() });
        let text = rules.write(&recorded).expect("a trace file");
        let again: RecordedTraceOf<Claims> = read(&text).expect("readable");
        assert_eq!(Header { quorate_trace: 1, ..again.header.clone() }, recorded.header);
        again.header.quorate_trace
    };
    assert_eq!(written(header()), 1, "older releases can read version 1");
    assert_eq!(written(Header { cycle_from: Some(0), ..header() }), 2);
    let violation = SimulatedViolation { property: "p".to_owned(), seen_by: SeenBy::Answers, events: 7 };
    assert_eq!(written(Header { simulated: Some(violation), ..header() }), 2);
    let limits = Limits { wrong_starts: Some(1), ..Limits::default() };
    let world = WorldRef::check("world", Level::Quick, limits);
    assert_eq!(written(Header { world, ..header() }), VERSION);
}
