//! Crashes at any point, and recovery.

use quorate::commit::Outcome;
use quorate::commit::coordinator::{Entry, Phase};
use quorate::commit::participant;
use quorate::commit::tcc::{Config, Member};
use quorate::commit::{JOURNAL, Mode};
use quorate::durable::{Image, Recover, RecoverError};
use quorate::either::Either;
use quorate_core::internal::hidden::tcc::Message;

use crate::application::{Reservation, Tries};
use crate::bench::{Bench, C, Site, n, tx};

#[test]
fn tries_wait_until_the_services_are_durable() {
    let mut bench = Bench::new(2);
    bench.node_mut(C).disk_works = false;
    let id = quorate::id::RequestId(9);
    let branches = vec![(n(2), 1), (n(3), 1)];
    bench.request(C, Either::Left(quorate::commit::tcc::coordinator::Request::Begin { id, branches }));
    assert!(bench.network.is_empty());
    bench.node_mut(C).disk_works = true;
    bench.carry_out(C);
    assert_eq!(bench.network.len(), 2);
    let entries: Vec<_> = bench.disk(C).log(JOURNAL).map(|(_, entry)| entry.clone()).collect();
    let participants = [n(2), n(3)].into_iter().collect();
    let collecting = Entry::Collecting { tx: tx(1), mode: Mode::PresumedNothing, participants };
    assert_eq!(entries, [Either::Left(collecting)]);
}

#[test]
fn a_coordinator_that_crashes_during_tries_cancels_them() {
    let mut bench = Bench::new(3);
    bench.begin();
    bench.deliver_round();
    bench.network.clear();
    bench.restart(C);
    assert_eq!(bench.coordinator().phase(tx(1)), Some(Phase::Decided(Outcome::Abort)));
    bench.deliver_all();
    for id in [2, 3, 4] {
        assert_eq!(bench.reservation(n(id), tx(1)), Some(Reservation::Released));
    }
    assert!(bench.ended(tx(1)));
}

#[test]
fn confirmations_wait_until_the_decision_is_durable() {
    let mut bench = Bench::new(2);
    bench.begin();
    bench.deliver_round();
    bench.node_mut(C).disk_works = false;
    bench.deliver_round();
    assert!(bench.network.is_empty());
    assert_eq!(bench.decided(), []);
    bench.restart(C);
    bench.deliver_all();
    assert_eq!(bench.decided().last(), Some(&(tx(1), Outcome::Abort)), "the first decision was never sent");
    assert_eq!(bench.reservation(n(2), tx(1)), Some(Reservation::Released));
}

#[test]
fn a_coordinator_that_crashes_after_its_decision_confirms_all() {
    let mut bench = Bench::new(3);
    bench.begin();
    bench.deliver_round();
    bench.deliver_round();
    bench.network.clear();
    bench.restart(C);
    bench.deliver_all();
    for id in [2, 3, 4] {
        assert_eq!(bench.reservation(n(id), tx(1)), Some(Reservation::Confirmed));
    }
    assert!(bench.ended(tx(1)));
}

#[test]
fn a_reservation_survives_a_crash_without_an_inquiry() {
    let mut bench = Bench::new(2);
    bench.begin();
    bench.deliver_round();
    bench.network.clear();
    bench.restart(n(2));
    assert!(bench.network.is_empty());
    assert_eq!(bench.reservation(n(2), tx(1)), Some(Reservation::Reserved), "it survives the crash");
    bench.resend();
    bench.deliver_all();
    assert_eq!(bench.reservation(n(2), tx(1)), Some(Reservation::Confirmed));
}

#[test]
fn an_unreported_reservation_is_released_after_a_crash() {
    let mut bench = Bench::new(2);
    bench.tries(n(2), Tries::ReservesSilently);
    bench.application(n(2)).asks_after_crash = false;
    bench.begin();
    bench.deliver_round();
    bench.restart(n(2));
    assert_eq!(bench.reservation(n(2), tx(1)), Some(Reservation::Released));
    bench.tries(n(2), Tries::Reserves);
    bench.resend();
    bench.deliver_all();
    assert_eq!(bench.try_count(n(2), tx(1)), 1, "no second try");
    assert_eq!(bench.decided(), [(tx(1), Outcome::Abort)]);
    assert!(bench.ended(tx(1)));
}

#[test]
fn only_unfinished_commands_are_repeated_after_a_crash() {
    let mut bench = Bench::new(2);
    bench.application(n(2)).answers = false;
    bench.begin();
    bench.deliver_all();
    bench.application(n(2)).answers = true;
    bench.restart(n(2));
    bench.restart(n(3));
    assert_eq!(bench.command_count(n(2), tx(1)), 2);
    assert_eq!(bench.command_count(n(3), tx(1)), 1);
    bench.deliver_all();
    assert!(bench.ended(tx(1)));
}

#[test]
fn a_service_reports_a_result_only_once_it_is_durable() {
    let mut bench = Bench::new(1);
    bench.begin();
    bench.deliver_round();
    bench.deliver_round();
    bench.node_mut(n(2)).disk_works = false;
    bench.deliver_round();
    assert!(bench.network.is_empty());
    assert!(!bench.ended(tx(1)));
}

#[test]
fn a_difference_between_a_node_and_its_disk_is_detected() {
    let mut bench = Bench::new(2);
    bench.begin();
    bench.deliver_round();
    for id in [C, n(2)] {
        assert_eq!(bench.machine(id).check_durable_state(bench.disk(id)), Ok(()));
        assert!(bench.machine(id).check_durable_state(&Image::default()).is_err());
    }
}

#[test]
fn foreign_records_and_invalid_configurations_are_refused() {
    let mut bench = Bench::new(2);
    bench.begin();
    bench.deliver_all();
    let mut config = Config::new(quorate::id::ClusterId(7), [C, n(2), n(3)]);
    let member = |me, config: &Config| Member { me, config: std::sync::Arc::new(config.clone()) };
    let recover = |role, disk| Site::recover(role, bench.disk(disk), 0);
    let found = recover(Either::Left(member(n(2), &config)), C);
    assert!(matches!(found, Err(RecoverError::Foreign { .. })));
    let found = recover(Either::Right(member(n(2), &config)), n(3));
    assert!(matches!(found, Err(RecoverError::Foreign { .. })));
    config.max_attempts = 0;
    for (role, disk) in [(Either::Right(member(n(3), &config)), n(3)), (Either::Left(member(C, &config)), C)]
    {
        assert!(matches!(recover(role, disk), Err(RecoverError::Config(_))));
    }
}

#[test]
fn a_late_answer_after_the_end_changes_nothing() {
    let mut bench = Bench::new(2);
    bench.begin();
    bench.deliver_round();
    let answers = bench.network.clone();
    bench.deliver_all();
    assert!(bench.ended(tx(1)));
    for (from, to, message) in answers {
        bench.deliver_to(to, from, message);
    }
    bench.deliver_to(C, n(2), Message::Stuck { tx: tx(1) });
    bench.deliver_to(C, n(2), Message::Done { tx: tx(1), heuristic_outcome: None });
    assert!(bench.network.is_empty());
    assert_eq!(bench.coordinator().in_flight(), 0);
    assert_eq!(bench.service(n(2)).phase(tx(1)), Some(participant::Phase::Finished(Some(Outcome::Commit))));
}

#[test]
fn a_try_that_died_half_done_is_cancelled_before_the_end() {
    let mut bench = Bench::new(2);
    // The application has no reservation to find, so it does not ask.
    bench.tries(n(2), Tries::Waits);
    bench.begin();
    bench.deliver_all();
    bench.application(n(2)).answers = false;
    for cancels in 1..=2 {
        bench.restart(n(2));
        bench.resend();
        bench.deliver_all();
        assert_eq!((bench.try_count(n(2), tx(1)), bench.command_count(n(2), tx(1))), (1, cancels));
        assert!(!bench.ended(tx(1)));
    }
    bench.ask(n(2), quorate::commit::tcc::service::Request::Done { tx: tx(1) });
    bench.deliver_all();
    assert_eq!(bench.decided(), [(tx(1), Outcome::Abort)]);
    assert!(bench.ended(tx(1)));
}

#[test]
fn a_lost_service_is_written_off_for_all_transactions() {
    let mut bench = Bench::new(2);
    bench.application(n(3)).answers = false;
    let begun = [bench.begin(), bench.begin()];
    bench.deliver_all();
    let id = quorate::id::RequestId(0);
    bench
        .request(C, Either::Left(quorate::commit::tcc::coordinator::Request::WriteOff { id, service: n(3) }));
    assert!(begun.iter().all(|tx| bench.ended(*tx)));
}
