//! How orchestrated sagas end: completed, compensated, or stuck and resolved.

use quorate::machine::Input;
use quorate::saga::{Action, Cause, End, Kind, Notice, OnUnknownOutcome, Policy, Resolution};
use quorate::time::Delay;
use quorate_core::internal::hidden::saga::Timer;

use crate::bench::{Bench, Fate, LONG, SAGA, define, diamond, diamond_with_tail, forward_diamond, s};

const DO: Action = Action::Do;
const UNDO: Action = Action::Undo;

#[test]
fn all_steps_succeed_and_the_saga_is_completed() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    let begun = bench.begin();
    assert_eq!(bench.answers(begun), [Notice::Accepted { id: begun }]);
    bench.deliver_all();
    assert_eq!(bench.end(), Some(End::Completed));
    assert_eq!(bench.services.effect_log(), [(s(0), DO), (s(1), DO), (s(2), DO), (s(3), DO)]);
    bench.assert_guarantees(&diamond(OnUnknownOutcome::Retry), End::Completed);
    assert!(!bench.fire_one(), "no timer outlives the saga");
}

#[test]
fn parallel_branches_are_called_together() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    bench.begin();
    bench.deliver_one();
    bench.deliver_one();
    assert_eq!(bench.network.len(), 2, "both branches are called once the first step is done");
}

#[test]
fn a_refusal_after_the_pivot_needs_an_operator() {
    let mut bench = Bench::new(forward_diamond(OnUnknownOutcome::Retry));
    bench.set_fates(3, DO, &[Fate::Refused]);
    bench.begin();
    bench.run();
    assert_eq!((bench.stuck(), bench.end()), (vec![(s(3), DO)], None));
    bench.resolve(3, Resolution::Succeeded);
    assert_eq!(bench.end(), Some(End::Completed), "the operator completed the step");
    assert!(!bench.services.received.iter().any(|(_, action)| *action == UNDO));
}

#[test]
fn a_late_answer_settles_a_stuck_step() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    bench.begin();
    for _ in 0..6 {
        bench.deliver_one();
    }
    assert_eq!(bench.network.len(), 1, "only the call of the pivot is in flight");
    while bench.fire_one() {}
    assert_eq!(bench.stuck(), [(s(3), DO)]);
    bench.deliver_all();
    assert_eq!(bench.end(), Some(End::Completed));
}

#[test]
fn a_cancelled_saga_undoes_what_may_have_an_effect() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    bench.begin();
    bench.deliver_one();
    bench.deliver_one();
    let cancelled = bench.cancel();
    bench.run();
    assert_eq!(bench.answers(cancelled), [Notice::Accepted { id: cancelled }]);
    let end = End::Compensated { cause: Cause::Cancelled };
    assert_eq!(bench.end(), Some(end));
    assert!(!bench.services.received.contains(&(s(3), UNDO)), "a step that was never called is not undone");
    bench.assert_guarantees(&diamond(OnUnknownOutcome::Retry), end);
}

#[test]
fn an_overdue_saga_is_compensated_only_before_its_pivot() {
    let plan = || diamond(OnUnknownOutcome::Retry).with_deadline(LONG);
    let mut bench = Bench::new(plan());
    bench.begin();
    bench.deliver_one();
    bench.step(Input::Timer(Timer::Deadline { saga: SAGA }));
    bench.run();
    let end = End::Compensated { cause: Cause::DeadlineExceeded };
    assert_eq!(bench.end(), Some(end));
    bench.assert_guarantees(&plan(), end);

    let mut bench = Bench::new(plan());
    bench.begin();
    for _ in 0..6 {
        bench.deliver_one();
    }
    bench.step(Input::Timer(Timer::Deadline { saga: SAGA }));
    bench.run();
    assert_eq!(bench.end(), Some(End::Completed), "the pivot had already begun");
}

#[test]
fn a_saga_without_a_pivot_can_be_cancelled_until_it_ends() {
    let plan =
        || define(&[(0, Kind::Compensatable, &[]), (1, Kind::Compensatable, &[0])], OnUnknownOutcome::Retry);
    let mut bench = Bench::new(plan());
    bench.begin();
    for _ in 0..3 {
        bench.deliver_one();
    }
    bench.cancel();
    bench.deliver_all();
    let end = End::Compensated { cause: Cause::Cancelled };
    assert_eq!(bench.end(), Some(end));
    bench.assert_guarantees(&plan(), end);
}

#[test]
fn waits_between_attempts_double_up_to_a_limit() {
    use std::time::Duration;
    let ms = Duration::from_millis;
    let policy = Policy { backoff: ms(100), max_backoff: ms(350), ..Policy::default() };
    let waits: Vec<_> = [1, 2, 3, u16::MAX].map(|tries| policy.backoff_after(tries)).into();
    assert_eq!(waits[0], Delay::between(ms(50), ms(100)));
    assert_eq!(waits[1], Delay::between(ms(100), ms(200)));
    assert_eq!(waits[2], Delay::between(ms(175), ms(350)));
    assert_eq!(waits[3], waits[2]);
}

#[test]
fn a_step_past_the_pivot_that_is_refused_waits_for_an_operator() {
    let mut bench = Bench::new(diamond_with_tail(OnUnknownOutcome::Retry));
    bench.set_fates(4, Action::Do, &[Fate::Refused]);
    bench.begin();
    bench.deliver_all();
    assert_eq!((bench.stuck(), bench.end()), (vec![(s(4), Action::Do)], None), "the pivot was passed");
    bench.resolve(4, Resolution::Succeeded);
    bench.run();
    assert_eq!(bench.end(), Some(End::Completed));
}
