//! Unknown outcomes of calls: the orchestrator probes, or repeats the call under the same key. It never guesses.

use quorate::machine::Input;
use quorate::saga::{Action, Attempt, Cause, End, Message, OnUnknownOutcome};

use crate::bench::{Bench, Fate, SAGA, diamond, s};

const DO: Action = Action::Do;

#[test]
fn a_probe_recovers_the_lost_answer_of_a_step() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Probe));
    bench.set_fates(1, DO, &[Fate::Unanswered]);
    bench.begin();
    bench.run();
    assert_eq!(bench.end(), Some(End::Completed));
    assert!(bench.services.received.contains(&(s(1), Action::Probe)));
    assert_eq!(
        bench.services.received.iter().filter(|heard| **heard == (s(1), DO)).count(),
        1,
        "the step is probed, not repeated"
    );
    bench.assert_guarantees(&diamond(OnUnknownOutcome::Probe), End::Completed);
}

#[test]
fn a_step_unseen_by_its_service_is_called_again() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Probe));
    bench.set_fates(1, DO, &[Fate::Lost]);
    bench.begin();
    bench.run();
    let of_1: Vec<_> = bench.services.received.iter().filter(|(step, _)| *step == s(1)).collect();
    assert_eq!(of_1, [&(s(1), Action::Probe), &(s(1), DO)]);
    bench.assert_guarantees(&diamond(OnUnknownOutcome::Probe), bench.end().expect("ended"));
}

#[test]
fn a_step_called_again_has_one_effect() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    for step in 0..4 {
        bench.set_fates(step, DO, &[Fate::Unanswered, Fate::Unanswered]);
    }
    bench.begin();
    bench.run();
    assert_eq!(bench.end(), Some(End::Completed));
    bench.assert_guarantees(&diamond(OnUnknownOutcome::Retry), End::Completed);
}

#[test]
fn a_step_whose_outcome_stays_unknown_is_undone() {
    for doubt in [OnUnknownOutcome::Probe, OnUnknownOutcome::Retry] {
        for first in [Fate::Unanswered, Fate::Lost] {
            let mut bench = Bench::new(diamond(doubt));
            bench.set_fates(1, DO, &[first, Fate::Lost, Fate::Lost]);
            bench.set_fates(1, Action::Probe, &[Fate::Lost; 3]);
            bench.begin();
            bench.run();
            let end = End::Compensated { cause: Cause::Exhausted(s(1)) };
            assert_eq!(bench.end(), Some(end), "{doubt:?} {first:?}");
            assert!(bench.services.received.contains(&(s(1), Action::Undo)), "{doubt:?} {first:?}");
            bench.assert_guarantees(&diamond(doubt), end);
        }
    }
}

#[test]
fn a_call_that_arrives_after_its_own_compensation_has_no_effect() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    bench.begin();
    let late = bench.network.pop_front().expect("step 0 is called");
    while bench.fire_one() {
        if bench.machine().sagas().any(|(_, standing)| standing.cause.is_some()) {
            break;
        }
    }
    bench
        .network
        .retain(|(.., message)| matches!(message, Message::Call(call) if call.action == Action::Undo));
    bench.deliver_all();
    let end = End::Compensated { cause: Cause::Exhausted(s(0)) };
    assert_eq!(bench.end(), Some(end));
    bench.network.push_back(late);
    bench.deliver_all();
    assert_eq!(bench.services.effect_log(), []);
    bench.assert_guarantees(&diamond(OnUnknownOutcome::Retry), end);
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn duplicate_late_and_reordered_answers_change_nothing() {
    for doubt in [OnUnknownOutcome::Probe, OnUnknownOutcome::Retry] {
        for refused in [None, Some(2), Some(3)] {
            let mut bench = Bench::new(diamond(doubt));
            if let Some(step) = refused {
                bench.set_fates(step, DO, &[Fate::Refused]);
            }
            bench.set_fates(1, DO, &[Fate::Later, Fate::Unanswered]);
            bench.begin();
            // Every message arrives now, again after each later one, and once more at the end.
            let mut seen = Vec::new();
            for _ in 0..400 {
                let Some(message) = bench.network.pop_back() else {
                    if bench.fire_one() {
                        continue;
                    }
                    break;
                };
                seen.push(message);
                let rest = std::mem::take(&mut bench.network);
                for again in seen.iter().rev() {
                    bench.network.push_back(again.clone());
                    bench.deliver_one();
                }
                bench.network.truncate(3);
                bench.network.extend(rest);
                if bench.network.len() > 6 {
                    bench.network.drain(3..);
                }
            }
            bench.network.extend(seen);
            bench.run();
            let end = bench.end().unwrap_or_else(|| panic!("it ended: {:?}", bench.notices));
            assert_eq!(end == End::Completed, refused.is_none());
            bench.assert_guarantees(&diamond(doubt), end);
        }
    }
}

#[test]
fn a_temporary_answer_counts_only_for_the_current_attempt() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    bench.set_fates(0, DO, &[Fate::Later]);
    bench.begin();
    bench.deliver_one();
    let later = bench.network.pop_front().expect("an answer in flight");
    let repeat = |bench: &mut Bench| {
        for _ in 0..4 {
            bench.step(Input::Message { from: later.0, message: later.2.clone() });
        }
    };
    repeat(&mut bench);
    assert!(bench.fire_one(), "the second attempt must begin");
    repeat(&mut bench);
    assert_eq!(bench.machine().attempt(SAGA, s(0)), Attempt::InFlight(DO), "the old answer must not end it");
    bench.run();
    assert_eq!(bench.end(), Some(End::Completed), "each answer must count for one attempt only");
}
