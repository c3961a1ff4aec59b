//! The model checker, tested on a small machine with a known state space and planted bugs.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test may fail loudly")]

use crate::claim::{Bug, Claims, ONE_WINNER};
use quorate_check::check::{Check, Level, Progress, Report, RunOptions};
use quorate_check::explore::{WorldCheck, run};
use quorate_check::node::RECOVERY_RESTORES_STATE;
use quorate_check::world::{Limits, Rules, STEPS_NEVER_PANIC, World};

const SMALL: Limits = Limits {
    in_flight: Some(3),
    duplicates: Some(1),
    requests: Some(2),
    crashes: Some(1),
    ticks: Some(0),
    drift: None,
    wrong_starts: None,
};

fn rules(bug: Bug, signed: bool) -> Rules<Claims> {
    Rules::new(Claims { nodes: 3, bug, signed }, SMALL)
}

fn explored(rules: Rules<Claims>, threads: usize) -> Report {
    run(rules, &RunOptions { threads, ..RunOptions::default() }, &Progress::default())
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_complete_run_has_pinned_counts_on_any_number_of_threads() {
    let early = explored(rules(Bug::None, true).with_early_losses().without_layers(), 1);
    assert!(early.complete && early.holds());
    assert_eq!((early.unique, early.states), (15_126, 112_035));
    let withheld = [("crashes", 38_167), ("duplicates", 16_129), ("in_flight", 13_014), ("requests", 20_162)];
    assert_eq!(early.withheld, withheld.into());
    let late = explored(rules(Bug::None, true).without_layers(), 1);
    assert!(late.complete && late.holds());
    assert_eq!((late.unique, late.states), (9_939, 43_081));
    let one = explored(rules(Bug::None, true), 1);
    assert!(one.complete && one.holds());
    assert_eq!((one.unique, one.states), (4_501, 20_402));
    for threads in [1, 2, 3] {
        let again = explored(rules(Bug::None, true), threads);
        assert!(again.complete);
        assert_eq!((again.unique, again.states), (one.unique, one.states));
        assert_eq!(again.withheld, one.withheld);
    }
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn symmetry_counts_each_orbit_once_with_any_signature() {
    let signed = explored(rules(Bug::None, true), 2);
    let unsigned = explored(rules(Bug::None, false), 2);
    let whole = explored(rules(Bug::None, true).without_symmetry(), 2);
    assert!(signed.complete && unsigned.complete && whole.complete);
    assert_eq!(signed.unique, unsigned.unique);
    assert!(signed.holds() && whole.holds());
    assert!(whole.unique > signed.unique * 5 && whole.unique < signed.unique * 6);
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn planted_bugs_are_found_with_and_without_symmetry() {
    let expected = [
        (Bug::VoteBeforePersist, ONE_WINNER),
        (Bug::VoteNotPersisted, RECOVERY_RESTORES_STATE),
        (Bug::VoteNotPersistedNorChecked, ONE_WINNER),
        (Bug::Panic, STEPS_NEVER_PANIC),
    ];
    for (bug, property) in expected {
        let reduced = explored(rules(bug, true), 1).violation.expect("a violation");
        let whole = explored(rules(bug, true).without_symmetry(), 2).violation.expect("a violation");
        assert_eq!((reduced.property, whole.property), (property, property), "{bug:?}");
        assert!(reduced.shortest && whole.shortest);
        assert_eq!(
            reduced.steps.len(),
            whole.steps.len(),
            "{bug:?}: {:#?} {:#?}",
            reduced.steps,
            whole.steps
        );
        println!("{bug:?}: {:#?}", reduced.steps);
    }
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn the_step_that_panics_shows_the_place_and_the_message() {
    for threads in [1, 2] {
        let steps = explored(rules(Bug::Panic, true), threads).violation.expect("a violation").steps;
        let last = steps.last().expect("a step");
        assert!(last.contains("It panicked at ") && last.ends_with(": planted"), "{steps:#?}");
    }
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_stopped_run_is_reported_as_incomplete() {
    let options = RunOptions { threads: 1, max_states: Some(1_000), ..RunOptions::default() };
    let report = run(rules(Bug::None, true), &options, &Progress::default());
    assert!(!report.complete && report.violation.is_none());
    let progress = Progress::default();
    progress.stop.store(true, std::sync::atomic::Ordering::Relaxed);
    let report = run(rules(Bug::None, true), &RunOptions::default(), &progress);
    assert!(!report.complete);
}

/// Visits worlds reached by pseudo-random actions, far beyond the bounds of a search.
fn random_walk(rules: &Rules<Claims>, seed: u64, steps: usize, mut visit: impl FnMut(&World<Claims>)) {
    let mut world = rules.initial_worlds().remove(0);
    let mut random = seed;
    for _ in 0..steps {
        let mut actions = Vec::new();
        rules.actions(&world, &mut actions, &mut Default::default());
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let pick = usize::try_from(random >> 33).unwrap() % actions.len();
        if let Ok(next) = rules.apply(&world, &actions[pick]) {
            world = next;
        }
        visit(&world);
    }
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn every_renaming_of_nodes_gives_an_equivalent_world() {
    for nodes in [2, 3, 4] {
        let rules = Rules::new(Claims { nodes, bug: Bug::None, signed: true }, Limits::default());
        for seed in 0..20 {
            random_walk(&rules, seed, 40, |world| {
                rules.check_symmetry(world).unwrap();
                assert_eq!(rules.violated(world), None);
            });
        }
    }
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_check_reports_its_protocol_world_and_bounds() {
    let check = WorldCheck::new("claim", "basic", "everything", |_| {
        (Claims { nodes: 3, bug: Bug::VoteBeforePersist, signed: true }, SMALL)
    });
    assert_eq!(check.bounds(Level::Quick)["nodes"], Some(3));
    let report = check.run(Level::Quick, &RunOptions::default(), &Progress::default());
    assert_eq!((report.protocol, report.name), ("claim", "basic"));
    assert!(!report.holds() && !report.complete);
}
