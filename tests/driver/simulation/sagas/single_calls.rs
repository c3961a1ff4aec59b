//! Steps that must not be repeated: with one attempt, or at most once.

use quorate::driver::sagas::{Failure, Saga, Sagas, Setup, Status, Step};

use super::children::pass;
use super::cluster::slow;
use super::fixture::{Log, needs_operator, ok, stop};
use super::{DIRECTORY, SECOND, crash, once};

#[test]
fn one_attempt_is_one_call_across_a_crash_or_a_stop() {
    once(|sim| {
        let log = Log::default();
        let wire = slow(sim, &log).policy(|policy| policy.max_attempts = 1);
        let open = || Setup::new().with(&wire).open(DIRECTORY).unwrap();
        let mut sagas = open();
        for (key, end) in [("crashed", crash as fn(Sagas)), ("stopped", stop)] {
            ok(sagas.start(&wire, key, &50));
            pass(sim, SECOND);
            end(sagas);
            sagas = open();
            assert_eq!(needs_operator(sagas.wait(key)).stuck(), ["a"]);
        }
        assert_eq!(log.lines().len(), 2);
    });
}

#[test]
fn a_call_that_was_not_sent_is_repeated_after_its_backoff() {
    once(|sim| {
        let charge = move |_: Step<()>| {
            if sim.now() < 20 * SECOND { Err(Failure::not_sent("the breaker is open")) } else { Ok(()) }
        };
        let order = Saga::new("order").blocking_pivot("charge", charge).at_most_once();
        let sagas = Setup::new().with(&order).open(DIRECTORY).unwrap();
        ok(sagas.start(&order, "paid", &()));
        ok(sagas.start(&order, "cancelled", &()));
        pass(sim, 10 * SECOND);
        assert_eq!(ok(sagas.get("paid")).error("charge"), Some("the breaker is open"));
        assert_eq!(ok(sagas.cancel("cancelled")).status(), Status::Compensated);
        let report = ok(sagas.wait("paid"));
        assert_eq!(report.status(), Status::Completed);
        assert!((8..12).contains(&report.steps()[0].calls), "the backoff doubles: {:?}", report.steps());
    });
}
