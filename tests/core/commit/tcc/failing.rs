//! Failing confirmations and cancellations: retried, then stuck, then resolved by an operator.

use std::time::Duration;

use quorate::commit::Outcome;
use quorate::commit::participant::{Phase, Refusal};
use quorate::commit::tcc::service::{Notice, Request};
use quorate::commit::tcc::{Config, coordinator};
use quorate::either::Either;
use quorate::either::Notice::{Left, Right};
use quorate::id::ClusterId;
use quorate_core::internal::hidden::tcc_service::Timer;

use crate::application::Reservation;
use crate::bench::{Bench, C, n, tx};

/// Two services. n3 cannot confirm.
fn failing_to_confirm() -> Bench {
    let mut bench = Bench::new(2);
    bench.works(n(3), false);
    bench.begin();
    bench.deliver_all();
    bench
}

/// n3 has used up its attempts.
fn stuck() -> Bench {
    let mut bench = failing_to_confirm();
    bench.expire(n(3), Timer::Retry);
    bench.deliver_all();
    bench
}

#[test]
fn a_failed_confirmation_is_retried_until_it_succeeds() {
    let mut bench = failing_to_confirm();
    assert_eq!(bench.command_count(n(3), tx(1)), 1);
    assert_eq!(bench.reservation(n(3), tx(1)), Some(Reservation::Reserved));
    assert!(!bench.ended(tx(1)));
    bench.works(n(3), true);
    bench.fire(n(3), Either::Right(Timer::Retry));
    assert_eq!(bench.command_count(n(3), tx(1)), 1, "no retry before a full period");
    bench.fire(n(3), Either::Right(Timer::Retry));
    bench.deliver_all();
    assert_eq!(bench.reservation(n(3), tx(1)), Some(Reservation::Confirmed));
    assert!(bench.ended(tx(1)));
}

#[test]
fn the_default_attempts_outlast_an_outage_of_an_hour() {
    let defaults = Config::new(ClusterId(7), [C]);
    let mut bench = Bench::with(2, |config| config.max_attempts = defaults.max_attempts);
    bench.works(n(3), false);
    bench.begin();
    bench.deliver_all();
    let mut outage = Duration::ZERO;
    while outage < Duration::from_secs(60 * 60) {
        assert!(bench.node(n(3)).is_set(Either::Right(Timer::Retry)), "stuck after {outage:?}");
        bench.fire(n(3), Either::Right(Timer::Retry));
        outage += defaults.retry_interval.min;
    }
    bench.works(n(3), true);
    bench.expire(n(3), Timer::Retry);
    bench.deliver_all();
    assert_eq!(bench.reservation(n(3), tx(1)), Some(Reservation::Confirmed));
}

#[test]
fn a_failed_cancellation_is_retried() {
    let mut bench = Bench::new(2);
    bench.works(n(3), false);
    bench.begin();
    bench.deliver_round();
    bench.network.clear();
    bench.deadline();
    bench.deliver_all();
    assert_eq!(bench.reservation(n(3), tx(1)), Some(Reservation::Reserved));
    bench.works(n(3), true);
    bench.expire(n(3), Timer::Retry);
    bench.deliver_all();
    assert_eq!(bench.reservation(n(3), tx(1)), Some(Reservation::Released));
    assert!(bench.ended(tx(1)));
}

#[test]
fn a_confirmation_out_of_attempts_is_reported_as_stuck() {
    let mut bench = stuck();
    assert!(bench.service_notified(n(3), &Notice::Stuck { tx: tx(1), attempts: 2 }));
    assert!(bench.coordinator_notified(&coordinator::Notice::Stuck { tx: tx(1), participant: n(3) }));
    assert!(!bench.node(n(3)).is_set(Either::Right(Timer::Retry)), "no more retries without an operator");
    assert_eq!(bench.command_count(n(3), tx(1)), 2);
    bench.take_notices(C);
    bench.resend();
    bench.deliver_all();
    let stuck = bench
        .take_notices(C)
        .iter()
        .filter(|it| matches!(it, Left(coordinator::Notice::Stuck { .. })))
        .count();
    assert_eq!(stuck, 1, "each resend is answered with `Stuck`");
}

#[test]
fn an_operator_can_request_another_attempt() {
    let mut bench = stuck();
    bench.works(n(3), true);
    bench.ask(n(3), Request::Retry { tx: tx(1) });
    bench.deliver_all();
    assert_eq!(bench.reservation(n(3), tx(1)), Some(Reservation::Confirmed));
    assert!(bench.ended(tx(1)));
}

#[test]
fn an_operator_can_confirm_by_hand() {
    let mut bench = stuck();
    bench.ask(n(3), Request::Done { tx: tx(1) });
    bench.deliver_all();
    assert!(bench.ended(tx(1)));
    let damage = |it: &_| matches!(it, Left(coordinator::Notice::HeuristicDamage { .. }));
    assert_eq!(bench.node_mut(C).take_notice(damage), None);
}

#[test]
fn giving_up_on_a_confirmation_is_reported_as_damage() {
    let mut bench = stuck();
    bench.ask(n(3), Request::Abandon { tx: tx(1) });
    let answers = bench.network.clone();
    bench.network.clear();
    bench.restart(n(3));
    bench.resend();
    bench.deliver_all();
    let damage = coordinator::Notice::HeuristicDamage {
        tx: tx(1),
        participant: n(3),
        heuristic_outcome: Outcome::Abort,
    };
    assert!(bench.coordinator_notified(&damage), "the first reply was lost: {answers:?}");
    assert!(bench.ended(tx(1)));
    assert_eq!(bench.service(n(3)).in_flight(), 0);
}

#[test]
fn requests_that_do_not_fit_the_transactions_phase_are_refused() {
    let mut bench = failing_to_confirm();
    let refused = Right(Notice::Refused { tx: tx(1), reason: Refusal::NotDecided });
    for request in
        [Request::Retry { tx: tx(1) }, Request::Abandon { tx: tx(1) }, Request::Failed { tx: tx(1) }]
    {
        bench.take_notices(n(3));
        bench.ask(n(3), request);
        assert_eq!(bench.take_notices(n(3)), std::slice::from_ref(&refused), "{request:?}");
    }
    for request in [Request::Done { tx: tx(1) }, Request::Failed { tx: tx(1) }] {
        bench.ask(n(2), request);
        assert_eq!(bench.take_notices(n(2)).last(), Some(&refused), "n2 has already confirmed");
    }
}

#[test]
fn a_restart_retries_a_stuck_confirmation() {
    let mut bench = stuck();
    bench.application(n(3)).asks_after_crash = false;
    bench.works(n(3), true);
    bench.restart(n(3));
    bench.resend();
    bench.deliver_all();
    assert_eq!(bench.reservation(n(3), tx(1)), Some(Reservation::Confirmed));
    assert!(bench.ended(tx(1)));
}

#[test]
fn an_operator_can_durably_write_off_a_lost_service() {
    let mut bench = Bench::new(3);
    bench.begin();
    bench.deliver_round();
    bench.deliver_round();
    bench.network.cut_off = vec![n(3), n(4)];
    bench.deliver_all();
    assert!(!bench.write_off(tx(1), n(2)), "n2 has already confirmed");
    assert!(bench.write_off(tx(1), n(4)));
    bench.restart(C);
    assert_eq!(bench.coordinator().awaited(tx(1)).collect::<Vec<_>>(), [n(3)]);
    bench.deliver_all();
    assert!(bench.write_off(tx(1), n(3)));
    assert!(bench.ended(tx(1)));
    assert!(!bench.write_off(tx(1), n(3)), "no service is awaited any more");
    assert_eq!(
        bench.service(n(3)).phase(tx(1)),
        Some(Phase::InDoubt { heuristic: None }),
        "a written-off service may stay in doubt"
    );
}
