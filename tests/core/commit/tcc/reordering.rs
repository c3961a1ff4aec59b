//! Reordered messages: a cancel before its try, a late try, and duplicates.

use quorate::commit::Outcome;
use quorate::commit::participant::Phase;
use quorate_core::internal::hidden::tcc::Message;
use quorate_core::internal::hidden::tcc_service::Timer;

use crate::application::{Reservation, Tries};
use crate::bench::{Bench, C, n, tx};

#[test]
fn a_cancel_without_a_try_succeeds_and_is_remembered() {
    let mut bench = Bench::new(2);
    let begun = bench.begin();
    bench.network.clear();
    bench.deadline();
    bench.deliver_all();
    assert!(bench.ended(begun), "the transaction must end");
    assert_eq!(bench.service(n(2)).phase(begun), Some(Phase::Finished(Some(Outcome::Abort))));
    assert_eq!(bench.command_count(n(2), begun), 0, "there was nothing to release");
    assert_eq!(bench.node(C).timers(), [], "the resend timer is not set");
    assert!(bench.network.is_empty());
}

#[test]
fn a_try_after_its_cancel_reserves_nothing() {
    for crashes in [false, true] {
        let mut bench = Bench::new(2);
        let begun = bench.begin();
        let tries = bench.intercept(n(2));
        bench.deadline();
        bench.deliver_all();
        if crashes {
            bench.restart(n(2));
        }
        for message in tries {
            bench.deliver_to(n(2), C, message);
        }
        assert_eq!(bench.try_count(n(2), begun), 0);
        assert_eq!(bench.intercept(C), [Message::Tried { tx: begun, reserved: false }]);
        assert_eq!(bench.service(n(2)).in_flight(), 0);
    }
}

#[test]
fn a_try_below_the_watermark_reserves_nothing() {
    let mut bench = Bench::with(1, |config| config.commit.max_tombstones = 2);
    let first = bench.begin();
    let tries = bench.intercept(n(2));
    bench.deadline();
    bench.deliver_all();
    for _ in 0..3 {
        bench.begin();
        bench.deliver_all();
    }
    assert_eq!(bench.service(n(2)).phase(first), Some(Phase::Forgotten));
    for message in tries {
        bench.deliver_to(n(2), C, message);
    }
    assert_eq!(bench.try_count(n(2), first), 0);
    bench.deliver_to(n(2), C, Message::Cancel { tx: first });
    assert_eq!(
        bench.intercept(C),
        [Message::Done { tx: first, heuristic_outcome: None }],
        "a cancel must still succeed"
    );
}

#[test]
fn duplicate_messages_have_one_effect() {
    let mut bench = Bench::new(2);
    let begun = bench.begin();
    for _ in 0..12 {
        for (from, to, message) in bench.network.next_round() {
            bench.deliver_to(to, from, message.clone());
            bench.deliver_to(to, from, message);
        }
    }
    for id in [2, 3] {
        assert_eq!(bench.try_count(n(id), begun), 1);
        assert_eq!(bench.command_count(n(id), begun), 1);
        assert_eq!(bench.reservation(n(id), begun), Some(Reservation::Confirmed));
    }
    assert!(bench.ended(begun));
    bench.deliver_to(n(2), C, Message::Confirm { tx: begun });
    assert_eq!(bench.intercept(C), [Message::Done { tx: begun, heuristic_outcome: None }]);
    bench.deliver_to(n(2), C, Message::Try { tx: begun, work: 9 });
    assert_eq!(bench.try_count(n(2), begun), 1, "a try after the confirmation has no effect");
}

#[test]
fn a_cancel_before_the_applications_answer_releases() {
    let mut bench = Bench::new(2);
    bench.tries(n(2), Tries::ReservesSilently);
    let begun = bench.begin();
    bench.deliver_all();
    bench.deadline();
    bench.deliver_all();
    assert_eq!(bench.reservation(n(2), begun), Some(Reservation::Released));
    bench.ask(n(2), quorate::commit::tcc::service::Request::Reserved { tx: begun });
    assert_eq!(bench.command_count(n(2), begun), 2, "a reservation that is reported late is cancelled again");
    assert_eq!(bench.service(n(2)).in_flight(), 0);
    assert!(bench.ended(begun));
}

#[test]
fn an_unanswered_try_is_refused_only_after_its_release() {
    let mut bench = Bench::new(2);
    bench.tries(n(2), Tries::ReservesSilently);
    bench.application(n(2)).works = false;
    let begun = bench.begin();
    bench.deliver_all();
    bench.expire(n(2), Timer::Try);
    bench.deliver_to(n(2), C, Message::Try { tx: begun, work: 9 });
    assert_eq!(bench.reservation(n(2), begun), Some(Reservation::Reserved));
    assert_eq!(bench.intercept(C), [], "no reply before the release, or the transaction would end too early");
    bench.works(n(2), true);
    bench.expire(n(2), Timer::Retry);
    assert_eq!(bench.reservation(n(2), begun), Some(Reservation::Released));
    bench.deliver_all();
    assert_eq!(bench.decided(), [(begun, Outcome::Abort)], "the transaction aborts without its deadline");
    assert!(bench.ended(begun));
}

#[test]
fn no_timer_releases_a_reservation_without_a_lapse() {
    let mut bench = Bench::new(2);
    let begun = bench.begin();
    bench.deliver_round();
    assert_eq!(bench.node(n(2)).timers(), []);
    assert_eq!(bench.reservation(n(2), begun), Some(Reservation::Reserved));
    assert_eq!(bench.service(n(2)).phase(tx(1)), Some(Phase::InDoubt { heuristic: None }));
}
