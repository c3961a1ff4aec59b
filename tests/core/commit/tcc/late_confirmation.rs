//! A confirmation arrives after its reservation has lapsed. Random runs seldom reach this, so each variant is scripted.

use std::time::Duration;

use quorate::commit::Outcome;
use quorate::commit::tcc::coordinator;
use quorate::either::Either;
use quorate::id::NodeId;
use quorate::time::Delay;
use quorate_core::internal::hidden;

use crate::application::Reservation;
use crate::bench::{Bench, C};

const LATE: NodeId = NodeId(3);

/// How far the release of the reservation is when the confirmation arrives.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Release {
    Done,
    Unanswered,
    Failed,
    Stuck,
}

#[test]
fn damage_is_reported_in_each_state_of_the_release() {
    for release in [Release::Done, Release::Unanswered, Release::Failed, Release::Stuck] {
        for restarted in [None, Some(C), Some(LATE)] {
            for crash_after in [None, Some(0), Some(1), Some(2), Some(3)] {
                println!("{release:?}, {restarted:?} restarts, a crash after {crash_after:?} effects");
                confirm_late(release, restarted, crash_after);
            }
        }
    }
}

fn confirm_late(release: Release, restarted: Option<NodeId>, crash_after: Option<usize>) {
    let mut bench = Bench::with(2, |config| {
        config.reservation_timeout = Some(Delay::exactly(Duration::from_secs(600)));
        config.max_attempts = if release == Release::Stuck { 1 } else { 9 };
    });
    // The service misses both confirmations, and only the older reservation lapses.
    bench.works(LATE, release == Release::Done);
    bench.application(LATE).answers = release != Release::Unanswered;
    let [lapsed, younger] = [(); 2].map(|()| {
        let tx = bench.begin();
        bench.deliver_round();
        bench.deliver_except(|_, to, _| to == LATE);
        assert!(bench.expire_if_set(LATE, Either::Right(hidden::tcc_service::Timer::Expiry), 1));
        tx
    });
    restarted.inspect(|id| bench.restart(*id));
    bench.node_mut(LATE).crash_after = crash_after;
    bench.resend();
    bench.deliver_all();

    bench.heal();
    bench.works(LATE, true);
    bench.application(LATE).answers = true;
    bench.restart(LATE);
    bench.advance(Duration::from_secs(10));
    for (tx, expected) in [(lapsed, Reservation::Released), (younger, Reservation::Confirmed)] {
        let damage =
            coordinator::Notice::HeuristicDamage { tx, participant: LATE, heuristic_outcome: Outcome::Abort };
        assert_eq!(bench.coordinator_notified(&damage), tx == lapsed);
        assert_eq!(bench.reservation(LATE, tx), Some(expected));
        assert!(bench.ended(tx));
    }
    assert_eq!(bench.service(LATE).in_flight(), 0);
    assert_eq!(bench.application(LATE).violations, Vec::<String>::new());
}
