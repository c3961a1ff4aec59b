//! Cancellation and deadlines: they succeed only before the pivot begins.

use quorate::machine::Input;
use quorate::saga::choreography::{Notice, Refusal, Request};
use quorate::saga::{Action, Cause, End, OnUnknownOutcome, SagaId};
use quorate_core::internal::hidden::choreography::Timer;

use crate::bench::{Bench, Fate, LONG, ME, SAGA, diamond, diamond_with_tail, n, s, two_parallel_steps};

#[test]
fn a_saga_cancelled_at_any_time_is_completed_or_compensated() {
    let mut ends = Vec::new();
    for plan in [
        diamond(OnUnknownOutcome::Retry),
        diamond_with_tail(OnUnknownOutcome::Probe),
        two_parallel_steps(OnUnknownOutcome::Retry),
    ] {
        for moves in 0..40 {
            let mut bench = Bench::new(plan.clone());
            bench.begin();
            for _ in 0..moves {
                let _ = bench.deliver_one() || bench.serve_one();
            }
            let id = bench.cancel();
            bench.run();
            let end = bench.end().expect("ended");
            bench.assert_guarantees(&plan, end);
            match bench.answers(id)[..] {
                [Notice::Accepted { .. }] => {}
                [Notice::Refused { reason: Refusal::TooLate, .. }] => assert_eq!(end, End::Completed),
                _ => panic!("more than one answer to a request: {:?}", bench.notices),
            }
            let cancelled = End::Compensated { cause: Cause::Cancelled };
            assert!(end == End::Completed || end == cancelled);
            ends.push(end == End::Completed);
        }
    }
    assert!(ends.contains(&true) && ends.contains(&false), "some requests must be too late, and some not");
}

#[test]
fn a_cancellation_reaches_participants_new_to_the_saga() {
    let plan = diamond_with_tail(OnUnknownOutcome::Retry);
    let mut bench = Bench::new(plan);
    bench.begin();
    bench.network.clear();
    bench.cancel();
    bench.run();
    let end = End::Compensated { cause: Cause::Cancelled };
    assert_eq!(bench.end(), Some(end));
    assert!(
        !bench.services.received.iter().any(|(_, action)| *action == Action::Do),
        "{:?}",
        bench.services.received
    );
}

#[test]
fn a_cancellation_does_not_stop_a_pivot_that_has_begun() {
    let plan = diamond(OnUnknownOutcome::Retry);
    let mut bench = Bench::new(plan);
    bench.set_fates(3, Action::Do, &[Fate::Lost]);
    bench.begin();
    bench.deliver_all();
    let id = bench.cancel();
    assert!(bench.accepted(id), "this node cannot know whether the pivot has begun");
    bench.run();
    assert_eq!(bench.end(), Some(End::Completed));
    let id = bench.cancel();
    assert_eq!(bench.answers(id), [Notice::Refused { id, reason: Refusal::TooLate }]);
}

#[test]
fn a_cancellation_undoes_a_step_in_flight() {
    let plan = diamond(OnUnknownOutcome::Retry);
    let mut bench = Bench::new(plan);
    bench.set_fates(0, Action::Do, &[Fate::Unanswered]);
    bench.begin();
    bench.deliver_all();
    let first = bench.cancel();
    let second = bench.cancel();
    assert!(bench.accepted(first) && bench.accepted(second), "a repeated request is accepted");
    bench.deliver_all();
    let end = End::Compensated { cause: Cause::Cancelled };
    assert_eq!(bench.end(), Some(end));
    assert_eq!(bench.services.effect_log(), [(s(0), Action::Do), (s(0), Action::Undo)]);
}

#[test]
fn only_the_initiator_cancels_a_saga_at_its_deadline() {
    let plan = || diamond(OnUnknownOutcome::Retry).with_deadline(LONG);
    let mut bench = Bench::new(plan());
    bench.begin();
    bench.deliver_all();
    assert_eq!(bench.end(), Some(End::Completed));

    let mut bench = Bench::new(plan());
    bench.set_fates(1, Action::Do, &[Fate::Lost]);
    bench.begin();
    bench.deliver_all();
    bench.step_any(n(1), Input::Timer(Timer::Deadline { saga: SAGA }));
    assert!(
        bench.machine(n(1)).sagas().all(|(_, saga)| saga.facts.cancel_requested.is_none()),
        "only the initiator cancels at the deadline"
    );
    bench.fire(ME, Timer::Deadline { saga: SAGA });
    bench.run();
    let end = End::Compensated { cause: Cause::DeadlineExceeded };
    assert_eq!(bench.end(), Some(end));
    bench.assert_guarantees(&plan(), end);
    let id = bench.cancel();
    assert!(bench.accepted(id), "the saga is already compensated");
}

#[test]
fn a_deadline_after_the_pivot_or_a_refusal_changes_nothing() {
    let wished =
        |bench: &Bench| bench.machine(ME).sagas().any(|(_, saga)| saga.facts.cancel_requested.is_some());
    let deadline = Timer::Deadline { saga: SAGA };
    let mut bench = Bench::new(diamond_with_tail(OnUnknownOutcome::Retry).with_deadline(LONG));
    bench.set_fates(5, Action::Do, &[Fate::Lost]);
    bench.begin();
    bench.deliver_all();
    assert_eq!(bench.end(), None, "a step after the pivot is open");
    bench.step_any(ME, Input::Timer(deadline));
    assert!(!wished(&bench), "after the pivot, the deadline has no effect");
    let id = bench.cancel();
    assert_eq!(bench.answers(id), [Notice::Refused { id, reason: Refusal::TooLate }]);
    bench.run();
    assert_eq!(bench.end(), Some(End::Completed));

    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry).with_deadline(LONG));
    bench.set_fates(1, Action::Do, &[Fate::Refused]);
    bench.set_fates(0, Action::Undo, &[Fate::Lost]);
    bench.begin();
    bench.deliver_all();
    assert_eq!(bench.end(), None, "the first step is not undone yet");
    bench.step_any(ME, Input::Timer(deadline));
    assert!(!wished(&bench), "the refusal remains the cause");
    bench.run();
    assert_eq!(bench.end(), Some(End::Compensated { cause: Cause::Refused(s(1)) }));
}

#[test]
fn the_deadline_starts_again_when_the_initiator_restarts() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry).with_deadline(LONG));
    bench.set_fates(0, Action::Do, &[Fate::Lost; 2]);
    bench.begin();
    bench.crash(ME);
    let deadline = Timer::Deadline { saga: SAGA };
    assert!(bench.node(ME).is_set(deadline));
    bench.fire(ME, deadline);
    bench.run();
    assert_eq!(bench.end(), Some(End::Compensated { cause: Cause::DeadlineExceeded }));
}

#[test]
fn only_the_initiator_is_asked_to_cancel() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    bench.begin();
    bench.deliver_all();
    let id = bench.request(n(1), |id| Request::Cancel { id, saga: SagaId(1) });
    assert_eq!(bench.answers(id), [Notice::Refused { id, reason: Refusal::UnknownSaga }]);
}
