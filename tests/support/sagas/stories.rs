//! How sagas end: completed, compensated, or stuck and resolved.

use quorate::saga::{Action, Cause, End, OnUnknownOutcome, Resolution};

use crate::bench::{Bench, Fate, diamond, diamond_with_tail, forward_diamond, s};
use crate::protocol::Notice;

const DO: Action = Action::Do;
const UNDO: Action = Action::Undo;

#[test]
fn a_refusal_of_any_step_undoes_the_others_in_reverse_order() {
    for refused in 0..4 {
        let plan = diamond(OnUnknownOutcome::Retry);
        let mut bench = Bench::new(plan.clone());
        bench.set_fates(refused, DO, &[Fate::Refused]);
        bench.begin();
        bench.deliver_all();
        let end = End::Compensated { cause: Cause::Refused(s(refused)) };
        assert_eq!(bench.end(), Some(end), "{refused}");
        bench.assert_guarantees(&plan, end);
        assert!(!bench.services.received.contains(&(s(refused), UNDO)), "a refused step is not undone");
        if refused == 3 {
            assert_eq!(bench.services.effect_log()[3..], [(s(1), UNDO), (s(2), UNDO), (s(0), UNDO)]);
        }
    }
}

#[test]
fn a_refusal_also_undoes_a_parallel_step_in_flight() {
    for answered in [true, false] {
        let plan = diamond(OnUnknownOutcome::Retry);
        let mut bench = Bench::new(plan.clone());
        bench.set_fates(1, DO, &[Fate::Refused]);
        bench.set_fates(2, DO, if answered { &[] } else { &[Fate::Unanswered] });
        bench.begin();
        bench.deliver_all();
        let end = End::Compensated { cause: Cause::Refused(s(1)) };
        assert_eq!(bench.end(), Some(end));
        assert_eq!(bench.services.effect_log(), [(s(0), DO), (s(2), DO), (s(2), UNDO), (s(0), UNDO)]);
        bench.assert_guarantees(&plan, end);
    }
}

#[test]
fn a_pivot_out_of_attempts_is_stuck_until_resolved() {
    for (word, end) in [
        (Resolution::Succeeded, End::Completed),
        (Resolution::Retry, End::Completed),
        (Resolution::WithoutEffect, End::Compensated { cause: Cause::Refused(s(3)) }),
    ] {
        let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
        bench.set_fates(3, DO, &[Fate::Lost; 3]);
        bench.begin();
        bench.run();
        assert_eq!((bench.stuck(), bench.end()), (vec![(s(3), DO)], None));
        bench.resolve(3, word);
        bench.run();
        assert_eq!(bench.end(), Some(end), "{word:?}");
    }
}

#[test]
fn a_failing_compensation_is_retried_then_stuck_then_resolved() {
    for word in [Resolution::Retry, Resolution::Succeeded] {
        let plan = diamond(OnUnknownOutcome::Retry);
        let mut bench = Bench::new(plan.clone());
        bench.set_fates(3, DO, &[Fate::Refused]);
        bench.set_fates(1, UNDO, &[Fate::Refused, Fate::Later]);
        bench.begin();
        bench.run();
        assert_eq!((bench.stuck(), bench.end()), (vec![(s(1), UNDO)], None));
        assert!(
            !bench.services.received.contains(&(s(0), UNDO)),
            "step 0 waits for the steps that depend on it"
        );
        assert!(bench.services.effect_log().contains(&(s(2), UNDO)), "an independent step is undone");
        bench.resolve(1, word);
        bench.run();
        let end = End::Compensated { cause: Cause::Refused(s(3)) };
        assert_eq!(bench.end(), Some(end));
        assert_eq!(bench.services.received.last(), Some(&(s(0), UNDO)));
        if word == Resolution::Retry {
            bench.assert_guarantees(&plan, end);
        }
    }
}

#[test]
fn a_step_after_the_pivot_gets_stuck_and_nothing_is_undone() {
    let mut bench = Bench::new(forward_diamond(OnUnknownOutcome::Retry));
    bench.set_fates(1, DO, &[Fate::Later; 3]);
    bench.begin();
    bench.run();
    assert_eq!((bench.stuck(), bench.end()), (vec![(s(1), DO)], None));
    bench.set_fates(1, DO, &[Fate::Later; 2]);
    bench.resolve(1, Resolution::Retry);
    bench.run();
    assert_eq!(bench.stuck().len(), 1, "a retry must have all attempts again");
    assert_eq!(bench.end(), Some(End::Completed));
    bench.assert_guarantees(&forward_diamond(OnUnknownOutcome::Retry), End::Completed);
}

#[test]
fn a_failure_after_the_pivot_is_retried_forward() {
    let mut bench = Bench::new(diamond_with_tail(OnUnknownOutcome::Retry));
    bench.set_fates(4, DO, &[Fate::Later, Fate::Lost]);
    bench.begin();
    bench.run();
    assert_eq!(bench.end(), Some(End::Completed));
    bench.assert_guarantees(&diamond_with_tail(OnUnknownOutcome::Retry), End::Completed);
}

#[test]
fn a_compensation_that_fails_once_is_retried_silently() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    bench.set_fates(3, DO, &[Fate::Refused]);
    for step in 0..3 {
        bench.set_fates(step, UNDO, &[Fate::Unanswered]);
    }
    bench.begin();
    bench.run();
    assert_eq!(bench.stuck(), []);
    bench.assert_guarantees(&diamond(OnUnknownOutcome::Retry), bench.end().expect("ended"));
}

#[test]
fn steps_that_never_began_are_not_undone() {
    let mut bench = Bench::new(diamond_with_tail(OnUnknownOutcome::Retry));
    bench.set_fates(0, DO, &[Fate::Refused]);
    bench.begin();
    bench.deliver_all();
    assert!(matches!(bench.end(), Some(End::Compensated { .. })));
    assert_eq!(bench.services.received, [(s(0), DO)]);
}

#[test]
fn a_refused_pivot_starts_compensation() {
    let plan = diamond_with_tail(OnUnknownOutcome::Retry);
    let mut bench = Bench::new(plan.clone());
    bench.set_fates(3, DO, &[Fate::Refused]);
    bench.begin();
    bench.deliver_all();
    let end = End::Compensated { cause: Cause::Refused(s(3)) };
    assert_eq!(bench.end(), Some(end));
    bench.assert_guarantees(&plan, end);
    assert!(!bench.services.received.iter().any(|(step, _)| *step > s(3)));
}

#[test]
fn an_input_that_is_too_large_is_refused() {
    let mut bench = Bench::with([diamond(OnUnknownOutcome::Retry)], |config| config.max_input_bytes = 3);
    let id = bench.begin();
    assert_eq!(
        bench.answers(id),
        [Notice::Refused { id, reason: quorate::saga::RequestRefusal::TooLarge { limit: 3 } }]
    );
}

#[test]
fn a_stuck_step_is_reported_after_a_crash_but_not_retried() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    bench.set_fates(3, Action::Do, &[Fate::Lost; 3]);
    bench.begin();
    bench.run();
    assert_eq!(bench.stuck(), [(s(3), Action::Do)]);
    bench.crash_caller_of(s(3));
    bench.run();
    assert_eq!(bench.stuck(), [(s(3), Action::Do); 2]);
    assert!(!bench.services.received.contains(&(s(3), Action::Do)));
}

#[test]
fn a_crash_neither_resets_nor_uses_up_attempts() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    bench.set_fates(0, Action::Do, &[Fate::Lost; 9]);
    bench.begin();
    for _ in 0..5 {
        bench.crash_caller_of(s(0));
    }
    assert_eq!(bench.end(), None);
    bench.fire_step(s(0)); // the first attempt failed
    bench.fire_step(s(0)); // the second attempt
    bench.crash_caller_of(s(0));
    bench.fire_step(s(0)); // failed
    bench.fire_step(s(0)); // the third attempt
    assert!(!bench.is_compensating());
    bench.fire_step(s(0)); // failed
    assert!(bench.is_compensating());
}
