//! The descriptions of actions in Raft traces, the pinned state counts of Raft's worlds, and pairs of features.
#![allow(clippy::panic, clippy::expect_used, reason = "a test may fail loudly")]

use std::sync::atomic::{AtomicBool, AtomicU64};

use quorate_check::check::{Level, Progress, RunOptions};
use quorate_check::simulate::{Campaign, Options, campaign};
use quorate_check::spec::Spec as _;
use quorate_check::trace::Trace;
use quorate_check::world::{Limits, Rules};
use quorate_models::raft::{RaftSpec, protocol};

/// Takes, for each prefix in `script`, the first action whose description starts with it. Returns the descriptions.
fn describe(rules: &Rules<RaftSpec>, script: &[&str]) -> Vec<String> {
    let mut world = rules.initial_worlds().remove(0);
    let mut trace = Trace { origin: 0, actions: Vec::new() };
    for wanted in script {
        let mut actions = Vec::new();
        rules.actions(&world, &mut actions, &mut Default::default());
        let offered = actions.into_iter().filter_map(|action| {
            let next = rules.apply_keeping_names(&world, &action).ok()?;
            Some((rules.describe(&world, &action, &next), action, next))
        });
        let found =
            offered.into_iter().find(|(line, ..)| line.starts_with(wanted) && !line.contains("(lost)"));
        let (_, action, next) = found.unwrap_or_else(|| panic!("no possible action starts with `{wanted}`"));
        trace.actions.push(action);
        world = next;
    }
    rules.render(&trace)
}

#[test]
fn a_trace_is_readable() {
    let rules = Rules::new(RaftSpec::new(2, 3), Limits::default());
    let lines = describe(
        &rules,
        &[
            "n1: timer election",
            "n1: durable",
            "n1 -> n0: RequestVote",
            "n0: durable",
            "n0 -> n1: RequestVoteReply",
            "n1: asked to propose",
            "n1: durable",
            "n1: hears itself",
            "n1 -> n0: AppendEntries",
            "n0: crash, after",
        ],
    );
    let expected = [
        "n1: timer election  [n1: follower -> candidate with 1 of 2, t0 -> t1]  (tells no known leader in t1)",
        "n1: durable: t1 with a vote for n1",
        "n1 -> n0: RequestVote t1 last (t0,i0)  [n0: t0 -> t1]  (tells no known leader in t1)",
        "n0: durable: t1 with a vote for n1",
        "n0 -> n1: RequestVoteReply t1 granted  [n1: candidate with 1 of 2 -> leader, log [] -> log [1]]  (tells n1 leads t1)",
        "n1: asked to propose [c0]  [n1: log [1] -> log [1 1]]",
        "n1: durable: i1 = t1 noop",
        "n1: hears itself: AppendEntriesReply t1 matched i1",
        "n1 -> n0: AppendEntries t1 prev (t0,i0) [t1 noop] commit 0  [n0: follower -> follower of n1, log [] -> log [1]]  (tells n1 leads t1)",
        "n0: crash, after write: i1 = t1 noop; -> n1: AppendEntriesReply t1 matched i1  [n0: follower of n1 -> follower]",
    ];
    assert_eq!(lines, expected);
}

/// The counts are the same for any number of threads. They change with the machine, the rules or a reduction.
#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn exhaustive_runs_count_the_same_worlds_every_time() {
    let pinned = [("alone", 16_503, 50_876), ("five-nodes", 9_854, 31_097), ("one-term", 12_225, 52_511)];
    for (name, unique, states) in pinned {
        for threads in [1, 2] {
            let check =
                protocol().checks.into_iter().find(|check| check.name() == name).expect("a registered check");
            let options = RunOptions { threads, ..RunOptions::default() };
            let report = check.run(Level::Quick, &options, &Progress::default());
            assert!(report.complete && report.holds_as_far_as_judged(), "{name}");
            assert_eq!((report.unique, report.states), (unique, states), "{name} on {threads} threads");
        }
    }
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn every_pair_of_features_meets_in_simulations() {
    let unmet = |seeds| {
        let plan =
            Campaign { seeds, options: Options { events: 1_000, canary: false }, ..Campaign::default() };
        let simulation = protocol().simulation.expect("Raft is simulated");
        let report = campaign(&*simulation, &plan, &AtomicU64::new(0), &AtomicBool::new(false));
        assert_eq!(report.failures, []);
        let pairs = report.coverage.feature_pairs;
        (pairs.len(), pairs.into_iter().filter(|(_, seeds)| *seeds == 0).collect::<Vec<_>>())
    };
    assert_ne!(unmet(0..1).1, []);
    // Twelve features and five faults.
    assert_eq!(unmet(0..400), (17 * 16 / 2, vec![]));
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_spec_declares_only_the_claims_that_its_options_support() {
    let pair = || RaftSpec::new(2, 1);
    let specs = [
        (pair(), 3),
        (RaftSpec::new(1, 1), 2),
        (RaftSpec { joiners: 1, ..pair() }, 2),
        (pair().without_heartbeats(), 0),
        (RaftSpec { has_probes: false, ..pair() }, 0),
        (RaftSpec { cut_links: vec![(0, 1)], ..pair() }, 0),
    ];
    for (spec, claims) in specs {
        assert_eq!(spec.liveness_properties().len(), claims, "{spec:?}");
        if claims > 0 {
            quorate_check::assert_all_hold(spec, Limits { requests: Some(0), ..Limits::faults(2, 0, 0) });
        }
    }
}
