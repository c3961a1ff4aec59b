//! The orchestrator crashes between any two of its effects: the saga ends in the same way.

use quorate::id::ClusterId;
use quorate::saga::{Config, Definition, End, OnUnknownOutcome};

use crate::bench::{Bench, SCENARIOS, Scenario, diamond, diamond_with_tail, forward_diamond};

/// A bench whose executor crashes after `cut` effects, and after its recovery once more after `again` effects.
fn bench(plan: &Definition, story: Scenario, cut: Option<usize>, again: Option<usize>) -> Bench {
    let mut bench = Bench::not_started(Config::new(ClusterId(7), [plan.clone()]));
    (bench.crash_after, bench.later_crashes) = (cut, again.into_iter().collect());
    for (step, action, fates) in story {
        bench.set_fates(*step, *action, fates);
    }
    bench
}

/// Whether both ends are of the same kind. The causes may differ if there were several at the same time.
fn is_same_kind_of_end(one: End, other: End) -> bool {
    (one == End::Completed) == (other == End::Completed)
}

fn crash_at_each_effect(plan: &Definition, story: Scenario, lossy: bool) {
    let (whole, end) = bench(plan, story, None, None).finish();
    assert_not_stuck_and_valid(&whole, plan, end);
    for cut in 0..whole.effects {
        let mut bench = bench(plan, story, Some(cut), None);
        bench.crashes_lose_messages = lossy;
        let (bench, found) = bench.finish();
        assert_eq!(bench.crashes, 1, "cut at {cut}");
        assert!(is_same_kind_of_end(found, end), "cut at {cut}: {found:?}, not {end:?}");
        assert_not_stuck_and_valid(&bench, plan, found);
    }
}

fn assert_not_stuck_and_valid(bench: &Bench, plan: &Definition, end: End) {
    assert_eq!(bench.stuck(), []);
    bench.assert_guarantees(plan, end);
}

#[test]
fn one_crash_between_any_two_effects_leaves_the_same_end() {
    for doubt in [OnUnknownOutcome::Probe, OnUnknownOutcome::Retry] {
        for lossy in [false, true] {
            for story in SCENARIOS {
                crash_at_each_effect(&diamond(doubt), story, lossy);
                crash_at_each_effect(&diamond_with_tail(doubt), story, lossy);
            }
            for story in [SCENARIOS[0], SCENARIOS[3], SCENARIOS[4]] {
                crash_at_each_effect(&forward_diamond(doubt), story, lossy);
            }
        }
    }
}

#[test]
fn two_crashes_between_any_effects_leave_the_same_end() {
    for doubt in [OnUnknownOutcome::Probe, OnUnknownOutcome::Retry] {
        for story in SCENARIOS {
            let (whole, end) = bench(&diamond(doubt), story, None, None).finish();
            for first in 0..whole.effects {
                for second in 0..whole.effects {
                    let (bench, found) = bench(&diamond(doubt), story, Some(first), Some(second)).finish();
                    assert!(
                        is_same_kind_of_end(found, end),
                        "cut at {first}, {second}: {found:?}, not {end:?}"
                    );
                    assert_not_stuck_and_valid(&bench, &diamond(doubt), found);
                }
            }
        }
    }
}

#[test]
fn an_end_is_reported_after_each_crash_until_forgotten() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    bench.begin();
    bench.run();
    let ends = |bench: &Bench| {
        bench.notices.iter().filter(|notice| matches!(notice, quorate::saga::Notice::Ended { .. })).count()
    };
    assert_eq!(ends(&bench), 1);
    bench.crash();
    assert_eq!(ends(&bench), 2);
    bench.forget(crate::bench::SAGA);
    bench.crash();
    assert_eq!(ends(&bench), 2);
}

#[test]
fn a_cancelled_saga_ends_despite_a_crash_at_any_point() {
    let plan = diamond(OnUnknownOutcome::Retry);
    let mut ends = Vec::new();
    for deliveries in 0..8 {
        for cut in 0..40 {
            let mut bench = bench(&plan, &[], Some(cut), None);
            bench.start();
            bench.begin();
            for _ in 0..deliveries {
                bench.deliver_one();
            }
            bench.cancel();
            bench.run();
            let Some(end) = bench.end() else {
                assert_eq!(
                    bench.services.effect_log(),
                    [],
                    "{deliveries}, {cut}: effects of an unknown saga"
                );
                continue;
            };
            assert_not_stuck_and_valid(&bench, &plan, end);
            ends.push(end == End::Completed);
        }
    }
    assert!(ends.contains(&true) && ends.contains(&false), "some cancellations must be too late, some not");
}

#[test]
fn an_accepted_cancellation_survives_a_crash() {
    let plan = diamond(OnUnknownOutcome::Retry);
    for cut in 0..40 {
        let mut bench = bench(&plan, &[], None, None);
        bench.start();
        bench.begin();
        bench.deliver_one();
        bench.deliver_one();
        bench.crash_after = Some(cut);
        let cancelled = bench.cancel();
        let accepted = !bench.answers(cancelled).is_empty();
        bench.run();
        let end = bench.end().expect("an end");
        assert!(!accepted || end != End::Completed, "cut at {cut}");
        assert_not_stuck_and_valid(&bench, &plan, end);
    }
}
