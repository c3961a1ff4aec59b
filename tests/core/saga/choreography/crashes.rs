//! A participant crashes between any two of its effects: the saga ends in the same way.

use quorate::saga::{Action, Definition, End, OnUnknownOutcome};

use crate::bench::{Bench, Fate, ME, SCENARIOS, Scenario, diamond, diamond_with_tail, n, s};

/// A bench on which each node in `cuts` crashes after the given number of effects.
fn bench(plan: &Definition, story: Scenario, cuts: &[(u64, usize)]) -> Bench {
    let mut bench = Bench::not_started([plan.clone()], |_| {});
    for (node, cut) in cuts {
        bench.node_mut(n(*node)).crash_after = Some(*cut);
    }
    for (step, action, fates) in story {
        bench.set_fates(*step, *action, fates);
    }
    bench
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn one_crash_of_any_participant_leaves_the_same_end() {
    for doubt in [OnUnknownOutcome::Probe, OnUnknownOutcome::Retry] {
        for plan in [diamond(doubt), diamond_with_tail(doubt)] {
            for story in SCENARIOS {
                let (whole, end) = bench(&plan, story, &[]).finish();
                whole.assert_guarantees(&plan, end);
                let mut crashes = 0;
                for node in 0..4 {
                    for cut in 0..30 {
                        let (bench, found) = bench(&plan, story, &[(node, cut)]).finish();
                        crashes += bench.crashes;
                        assert_eq!(found == End::Completed, end == End::Completed, "{node} cut at {cut}");
                        bench.assert_guarantees(&plan, found);
                    }
                }
                assert!(crashes > 20, "too few crashes: {crashes}");
            }
        }
    }
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn two_crashes_of_any_participants_leave_the_same_end() {
    let plan = diamond(OnUnknownOutcome::Retry);
    for story in SCENARIOS {
        let (_, end) = bench(&plan, story, &[]).finish();
        for (one, other) in [(0, 1), (1, 2), (2, 3), (0, 3)] {
            for first in 0..20 {
                for second in 0..20 {
                    let (bench, found) = bench(&plan, story, &[(one, first), (other, second)]).finish();
                    assert_eq!(
                        found == End::Completed,
                        end == End::Completed,
                        "{one} at {first}, {other} at {second}"
                    );
                    bench.assert_guarantees(&plan, found);
                }
            }
        }
    }
}

#[test]
fn a_crash_of_all_participants_leaves_the_same_end() {
    for plan in [diamond(OnUnknownOutcome::Probe), diamond_with_tail(OnUnknownOutcome::Retry)] {
        for story in SCENARIOS {
            for moves in 0..60 {
                let mut bench = bench(&plan, story, &[]);
                bench.start();
                bench.begin();
                for _ in 0..moves {
                    let _ = bench.deliver_one() || bench.serve_one() || bench.fire_all();
                }
                bench.network.clear();
                (0..4).for_each(|node| bench.stop(n(node)));
                (0..4).for_each(|node| bench.boot(n(node)));
                bench.run();
                let end = bench.end().expect("ended");
                bench.assert_guarantees(&plan, end);
            }
        }
    }
}

#[test]
fn an_answer_lost_in_a_crash_is_requested_again() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Probe));
    bench.set_fates(0, Action::Do, &[Fate::Unanswered]);
    bench.begin();
    bench.serve_one();
    bench.crash(ME);
    bench.deliver_all();
    assert_eq!(bench.end(), Some(End::Completed));
    assert_eq!(bench.services.received[..2], [(s(0), Action::Do), (s(0), Action::Probe)]);
}
