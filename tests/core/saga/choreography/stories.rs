//! How choreographed sagas end: completed, compensated, or stuck and resolved.

use quorate::saga::choreography::Notice;
use quorate::saga::{Action, Cause, End, OnUnknownOutcome, Resolution};
use quorate_core::internal::hidden;

use crate::bench::{Bench, Fate, ME, SAGA, diamond, diamond_with_tail, n, s, two_parallel_steps};

const DO: Action = Action::Do;
const UNDO: Action = Action::Undo;

#[test]
fn every_participant_learns_that_the_saga_is_completed() {
    for plan in [
        diamond(OnUnknownOutcome::Retry),
        diamond_with_tail(OnUnknownOutcome::Probe),
        two_parallel_steps(OnUnknownOutcome::Retry),
    ] {
        let mut bench = Bench::new(plan.clone());
        let begun = bench.begin();
        assert_eq!(bench.answers(begun), [Notice::Accepted { id: begun }]);
        bench.deliver_all();
        assert_eq!(bench.end(), Some(End::Completed));
        bench.assert_guarantees(&plan, End::Completed);
        for node in 0..4 {
            assert_eq!(bench.timers(n(node)), [], "no timer outlives the saga");
        }
    }
}

#[test]
fn a_step_begins_only_after_its_dependencies_are_done() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    bench.begin();
    assert_eq!((bench.calls.len(), bench.network.len()), (1, 0), "only the first step begins");
    bench.serve_one();
    bench.deliver_one();
    bench.deliver_one();
    assert_eq!(bench.calls.len(), 2, "both branches begin");
    bench.serve_one();
    while bench.deliver_one() {}
    assert_eq!(bench.calls.len(), 1, "the last step waits for both branches");
    bench.deliver_all();
    assert_eq!(bench.end(), Some(End::Completed));
}

#[test]
fn two_branches_that_fail_at_once_agree_on_one_cause_everywhere() {
    let plan = diamond(OnUnknownOutcome::Retry);
    let mut bench = Bench::new(plan.clone());
    bench.set_fates(1, DO, &[Fate::Refused]);
    bench.set_fates(2, DO, &[Fate::Lost; 3]);
    bench.begin();
    while bench.calls.len() < 2 {
        assert!(bench.deliver_one() || bench.serve_one());
    }
    // Neither node learns of the other's failure before it has used up its own attempts.
    let network = std::mem::take(&mut bench.network);
    bench.serve_one();
    bench.serve_one();
    for _ in 0..5 {
        let timers = bench.timers(n(2));
        let step = timers.iter().find(|timer| matches!(timer, hidden::choreography::Timer::Step { .. }));
        if let Some(timer) = step {
            bench.fire(n(2), *timer);
        }
        bench.calls.clear();
    }
    assert!(network.is_empty() || bench.machine(n(2)).sagas().all(|(_, saga)| saga.facts.is_compensating()));
    bench.run();
    let end = End::Compensated { cause: Cause::Refused(s(1)) };
    assert_eq!(bench.end(), Some(end), "all nodes choose the least cause");
    bench.assert_guarantees(&plan, end);
}

#[test]
fn an_unknown_outcome_is_asked_for_again_and_never_guessed() {
    for doubt in [OnUnknownOutcome::Probe, OnUnknownOutcome::Retry] {
        let plan = diamond(doubt);
        let mut bench = Bench::new(plan.clone());
        bench.set_fates(0, DO, &[Fate::Unanswered]);
        bench.set_fates(3, DO, &[Fate::Lost]);
        bench.begin();
        bench.run();
        assert_eq!(bench.end(), Some(End::Completed));
        bench.assert_guarantees(&plan, End::Completed);
        let probed = bench.services.received.contains(&(s(0), Action::Probe));
        assert_eq!(probed, doubt == OnUnknownOutcome::Probe);
    }
}

#[test]
fn a_step_out_of_attempts_before_the_pivot_starts_compensation() {
    let plan = diamond(OnUnknownOutcome::Retry);
    let mut bench = Bench::new(plan.clone());
    bench.set_fates(1, DO, &[Fate::Unanswered, Fate::Lost, Fate::Lost]);
    bench.begin();
    bench.run();
    let end = End::Compensated { cause: Cause::Exhausted(s(1)) };
    assert_eq!(bench.end(), Some(end));
    assert!(bench.services.effect_log().contains(&(s(1), UNDO)), "the unacknowledged step had an effect");
    bench.assert_guarantees(&plan, end);
}

#[test]
fn past_the_pivot_a_step_only_goes_forward() {
    let plan = diamond_with_tail(OnUnknownOutcome::Retry);
    let mut bench = Bench::new(plan);
    bench.set_fates(4, DO, &[Fate::Later, Fate::Refused]);
    bench.set_fates(5, DO, &[Fate::Lost; 3]);
    bench.begin();
    bench.run();
    assert_eq!(bench.end(), None);
    let mut stuck = bench.stuck();
    stuck.sort_unstable();
    assert_eq!(stuck, [(s(4), DO), (s(5), DO)]);
    bench.resolve(4, Resolution::Succeeded);
    bench.resolve(5, Resolution::Retry);
    bench.run();
    assert_eq!(bench.end(), Some(End::Completed));
    assert!(!bench.services.received.iter().any(|(_, action)| *action == UNDO));
}

#[test]
fn a_late_answer_settles_a_stuck_step() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    bench.begin();
    while bench.services.effect_log().len() < 3 || bench.calls.is_empty() {
        assert!(bench.deliver_one() || bench.serve_one());
    }
    let late = bench.calls.pop_front().expect("the pivot is called");
    bench.set_fates(3, DO, &[Fate::Lost; 2]);
    bench.run();
    assert_eq!(bench.stuck(), [(s(3), DO)]);
    bench.calls.push_back(late);
    bench.run();
    assert_eq!(bench.end(), Some(End::Completed));
}

#[test]
fn parallel_steps_at_one_node_need_no_messages() {
    use quorate::saga::Kind::{Compensatable, Pivot};
    let plan = crate::bench::define(
        &[(0, Compensatable, &[]), (0, Compensatable, &[0]), (0, Pivot, &[1])],
        OnUnknownOutcome::Retry,
    );
    let mut bench = Bench::new(plan);
    bench.begin();
    bench.deliver_all();
    assert_eq!((bench.end(), bench.messages), (Some(End::Completed), 0));
    bench.forget(SAGA);
    assert_eq!(bench.machine(ME).sagas().len(), 0);
}

#[test]
fn a_diamond_takes_this_many_messages() {
    let mut bench = Bench::new(diamond(OnUnknownOutcome::Retry));
    bench.begin();
    bench.deliver_all();
    // 0 to 1 and 2, both to 3, 3 to 0, and the end from 0 to 1 and 2: seven events, each with an acknowledgement.
    assert_eq!(bench.messages, 14);
}
