//! Reservations that expire at a service, and what happens if the transaction is confirmed afterwards.

use std::time::Duration;

use quorate::commit::Outcome;
use quorate::commit::participant::Phase;
use quorate::commit::tcc::Config;
use quorate::commit::tcc::coordinator;
use quorate::commit::tcc::service::{Notice, Request};
use quorate::either::Either;
use quorate::either::Notice::{Left, Right};
use quorate::id::{ClusterId, RequestId};
use quorate::time::Delay;
use quorate_core::internal::hidden::tcc::Message;
use quorate_core::internal::hidden::tcc_service::Timer;

use crate::application::Reservation;
use crate::bench::{Bench, C, n, tx};

fn lapsing() -> Bench {
    Bench::with(2, |config| config.reservation_timeout = Some(Delay::exactly(Duration::from_secs(60))))
}

/// Both services have reserved. The reservation of n3 has expired before the decision arrived.
fn lapsed() -> Bench {
    let mut bench = lapsing();
    bench.begin();
    bench.deliver_round();
    bench.expire(n(3), Timer::Expiry);
    bench
}

#[test]
fn a_reservation_lapses_after_a_whole_period_and_is_released() {
    let mut bench = lapsing();
    bench.begin();
    bench.deliver_round();
    bench.fire(n(3), Either::Right(Timer::Expiry));
    assert_eq!(
        bench.reservation(n(3), tx(1)),
        Some(Reservation::Reserved),
        "the reservation may be less than a period old"
    );
    bench.fire(n(3), Either::Right(Timer::Expiry));
    assert_eq!(bench.reservation(n(3), tx(1)), Some(Reservation::Released));
    assert_eq!(bench.service(n(3)).phase(tx(1)), Some(Phase::InDoubt { heuristic: Some(Outcome::Abort) }));
    let tried = |tx| Message::Tried { tx, reserved: true };
    assert_eq!(
        bench.intercept(C),
        [tried(tx(1)), tried(tx(1))],
        "the release is reported once the outcome is known"
    );
}

#[test]
fn a_confirmation_after_the_lapse_is_reported_as_damage() {
    let mut bench = lapsed();
    bench.application(n(3)).acknowledges_damage = false;
    bench.deliver_all();
    assert_eq!(bench.decided(), [(tx(1), Outcome::Commit)]);
    assert_eq!(
        bench.reservation(n(3), tx(1)),
        Some(Reservation::Released),
        "the service must not reserve again"
    );
    let damage = coordinator::Notice::HeuristicDamage {
        tx: tx(1),
        participant: n(3),
        heuristic_outcome: Outcome::Abort,
    };
    assert!(bench.coordinator_notified(&damage));
    assert!(bench.ended(tx(1)), "the coordinator no longer waits for n3");
    let told =
        Notice::HeuristicDamage { tx: tx(1), heuristic_outcome: Outcome::Abort, outcome: Outcome::Commit };
    assert!(bench.service_notified(n(3), &told));
    bench.restart(n(3));
    assert!(bench.service_notified(n(3), &told), "repeated until acknowledged");
    bench.ask(n(3), Request::Done { tx: tx(1) });
    assert_eq!(bench.service(n(3)).in_flight(), 0);
}

#[test]
fn the_coordinator_reports_damage_before_the_end_is_durable() {
    let mut bench = lapsed();
    bench.deliver_round();
    bench.deliver_round();
    // The replies arrive while the first record of another transaction is being written.
    bench.node_mut(C).disk_works = false;
    let begin = coordinator::Request::Begin { id: RequestId(9), branches: vec![(n(2), 9)] };
    bench.request(C, Either::Left(begin));
    bench.deliver_all();
    bench.crash(C, 2);
    bench.restart(C);
    assert_eq!(bench.coordinator().phase(tx(1)), None);
    let heuristic_outcome = Outcome::Abort;
    let damage = coordinator::Notice::HeuristicDamage { tx: tx(1), participant: n(3), heuristic_outcome };
    assert!(bench.coordinator_notified(&damage));
}

#[test]
fn a_service_reports_damage_whose_notice_a_crash_lost() {
    let mut bench = lapsing();
    bench.application(n(3)).answers = false;
    bench.begin();
    bench.deliver_round();
    bench.expire(n(3), Timer::Expiry);
    // The confirmation arrives just before the application confirms the release, and one fsync covers both.
    bench.node_mut(n(3)).disk_works = false;
    bench.deliver_all();
    bench.ask(n(3), Request::Done { tx: tx(1) });
    bench.crash(n(3), 2);
    let damage =
        Notice::HeuristicDamage { tx: tx(1), heuristic_outcome: Outcome::Abort, outcome: Outcome::Commit };
    assert!(!bench.service_notified(n(3), &damage));

    bench.node_mut(n(3)).disk_works = true;
    bench.restart(n(3));
    assert!(bench.service_notified(n(3), &damage));
    bench.ask(n(3), Request::Forget { tx: tx(1) });
    bench.restart(n(3));
    assert!(!bench.service_notified(n(3), &damage));
}

#[test]
fn a_cancellation_after_the_lapse_changes_nothing() {
    let mut bench = lapsed();
    bench.network.clear();
    bench.deadline();
    bench.deliver_all();
    assert_eq!(bench.reservation(n(3), tx(1)), Some(Reservation::Released));
    assert_eq!(bench.command_count(n(3), tx(1)), 1, "one release only");
    assert!(bench.ended(tx(1)));
    let damage = |it: &_| matches!(it, Left(coordinator::Notice::HeuristicDamage { .. }));
    assert_eq!(bench.node_mut(C).take_notice(damage), None);
}

#[test]
fn a_failed_release_is_retried_despite_a_later_decision() {
    let mut bench = lapsing();
    bench.works(n(3), false);
    bench.begin();
    bench.deliver_round();
    bench.expire(n(3), Timer::Expiry);
    assert_eq!(bench.reservation(n(3), tx(1)), Some(Reservation::Reserved));
    bench.deliver_all();
    assert!(bench.ended(tx(1)), "the damage is reported immediately");
    bench.works(n(3), true);
    bench.expire(n(3), Timer::Retry);
    assert_eq!(bench.reservation(n(3), tx(1)), Some(Reservation::Released));
    assert_eq!(bench.service(n(3)).in_flight(), 0);
}

#[test]
fn a_confirmed_reservation_does_not_lapse() {
    let mut bench = lapsing();
    bench.application(n(3)).answers = false;
    bench.begin();
    bench.deliver_all();
    bench.expire(n(3), Timer::Expiry);
    assert_eq!(bench.reservation(n(3), tx(1)), Some(Reservation::Confirmed));
    assert_eq!(bench.command_count(n(3), tx(1)), 1);
}

#[test]
fn a_crash_restarts_the_lapse_timer() {
    let mut bench = lapsing();
    bench.application(n(3)).asks_after_crash = false;
    bench.begin();
    bench.deliver_round();
    bench.fire(n(3), Either::Right(Timer::Expiry));
    bench.restart(n(3));
    bench.fire(n(3), Either::Right(Timer::Expiry));
    assert_eq!(bench.reservation(n(3), tx(1)), Some(Reservation::Reserved));
    bench.fire(n(3), Either::Right(Timer::Expiry));
    assert_eq!(bench.reservation(n(3), tx(1)), Some(Reservation::Released));
}

#[test]
fn an_operator_releases_a_reservation_as_if_it_had_lapsed() {
    let mut bench = Bench::new(2);
    bench.begin();
    bench.deliver_round();
    bench.ask(n(3), Request::Release { tx: tx(1) });
    bench.expect_notice(n(3), |it| matches!(it, Right(Notice::Cancel { heuristic: true, .. })));
    bench.deliver_all();
    let damage = coordinator::Notice::HeuristicDamage {
        tx: tx(1),
        participant: n(3),
        heuristic_outcome: Outcome::Abort,
    };
    assert!(bench.coordinator_notified(&damage));
}

#[test]
fn a_release_at_a_written_off_service_can_be_forgotten() {
    let mut bench = Bench::new(2);
    bench.begin();
    bench.deliver_round();
    bench.intercept(C);
    bench.deadline();
    bench.intercept(n(3));
    assert!(bench.write_off(tx(1), n(3)));
    bench.deliver_all();
    assert!(bench.ended(tx(1)), "n3 will not learn the outcome");
    bench.ask(n(3), Request::Release { tx: tx(1) });
    assert_eq!(bench.reservation(n(3), tx(1)), Some(Reservation::Released));
    assert_eq!(bench.service(n(3)).in_flight(), 1, "n3 still waits for the outcome");
    bench.ask(n(3), Request::Forget { tx: tx(1) });
    assert_eq!(bench.service(n(3)).in_flight(), 0);
    bench.restart(n(3));
    assert_eq!(bench.service(n(3)).in_flight(), 0);
}

#[test]
fn a_lapse_shorter_than_the_try_phase_is_refused() {
    let mut config = Config::new(ClusterId(7), [C, n(2)]);
    config.reservation_timeout = Some(Delay::exactly(config.commit.vote_timeout.max * 2));
    assert_eq!(config.validate(C).unwrap_err().field, "reservation_timeout");
    config.reservation_timeout = Some(Delay::exactly(config.commit.vote_timeout.max * 3));
    assert_eq!(config.validate(C), Ok(()));
    config.max_attempts = 0;
    assert_eq!(config.validate(C).unwrap_err().field, "max_attempts");
    config.commit.max_tombstones = 0;
    assert_eq!(config.validate(C).unwrap_err().field, "max_tombstones");
}
