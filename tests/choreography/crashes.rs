//! A participant crashes between any two of its effects: the saga ends in the same way.

use quorate::saga::{Action, Definition, End, OnUnknownOutcome};

use crate::bench::{Bench, Fate, ME, diamond, diamond_with_tail, n, s};

/// The outcomes of attempts that differ from the normal case.
type Scenario = &'static [(u8, Action, &'static [Fate])];

const SCENARIOS: &[Scenario] = &[
    &[],
    &[(1, Action::Do, &[Fate::Refused])],
    &[(3, Action::Do, &[Fate::Refused])],
    &[(0, Action::Do, &[Fate::Unanswered]), (2, Action::Do, &[Fate::Later])],
    &[
        (2, Action::Do, &[Fate::Refused]),
        (1, Action::Do, &[Fate::Unanswered]),
        (1, Action::Undo, &[Fate::Later]),
    ],
    &[(3, Action::Do, &[Fate::Refused]), (0, Action::Undo, &[Fate::Unanswered])],
];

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

/// Runs the saga to its end. A begin request without an answer is repeated.
fn finish(mut bench: Bench) -> (Bench, End) {
    for node in 0..4 {
        bench.step(n(node), quorate::machine::Input::Start);
    }
    for _ in 0..4 {
        let begun = bench.begin();
        if !bench.answers(begun).is_empty() {
            break;
        }
    }
    bench.run();
    let end = bench.end().unwrap_or_else(|| panic!("the saga ended: {:?}", bench.notices));
    assert_eq!(bench.stuck(), []);
    (bench, end)
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn one_crash_of_any_participant_leaves_the_same_end() {
    for doubt in [OnUnknownOutcome::Probe, OnUnknownOutcome::Retry] {
        for plan in [diamond(doubt), diamond_with_tail(doubt)] {
            for story in SCENARIOS {
                let (whole, end) = finish(bench(&plan, story, &[]));
                whole.assert_guarantees(&plan, end);
                let mut crashes = 0;
                for node in 0..4 {
                    for cut in 0..30 {
                        let (bench, found) = finish(bench(&plan, story, &[(node, cut)]));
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
        let (_, end) = finish(bench(&plan, story, &[]));
        for (one, other) in [(0, 1), (1, 2), (2, 3), (0, 3)] {
            for first in 0..20 {
                for second in 0..20 {
                    let (bench, found) = finish(bench(&plan, story, &[(one, first), (other, second)]));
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
                for node in 0..4 {
                    bench.step(n(node), quorate::machine::Input::Start);
                }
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
    assert_eq!(bench.received[..2], [(s(0), Action::Do), (s(0), Action::Probe)]);
}

#[test]
fn a_stuck_step_is_reported_after_a_crash_but_not_retried() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    bench.set_fates(3, Action::Do, &[Fate::Lost; 3]);
    bench.begin();
    bench.run();
    assert_eq!(bench.stuck(), [(n(3), s(3), Action::Do)]);
    bench.crash(n(3));
    bench.run();
    assert_eq!(bench.stuck(), [(n(3), s(3), Action::Do); 2]);
    assert!(!bench.received.contains(&(s(3), Action::Do)));
}

#[test]
fn a_crash_neither_resets_nor_uses_up_attempts() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    bench.set_fates(0, Action::Do, &[Fate::Lost; 9]);
    bench.begin();
    for _ in 0..5 {
        bench.crash(ME);
    }
    let back = |bench: &Bench| bench.machine(ME).sagas().any(|(_, saga)| saga.facts.is_compensating());
    bench.fire_all(); // the first attempt failed
    bench.fire_all(); // the second attempt
    bench.crash(ME);
    bench.fire_all(); // failed
    bench.fire_all(); // the third attempt
    assert!(!back(&bench));
    bench.fire_all(); // failed
    assert!(back(&bench));
}
