//! Random events and faults: all reservations are confirmed or all cancelled, and none remains.

use std::time::Duration;

use quorate::commit::{Outcome, tcc::coordinator::Request};
use quorate::either::Either;
use quorate::id::{NodeId, RequestId};

use crate::application::{Reservation, Tries};
use crate::bench::{Bench, C};

const SERVICES: [NodeId; 3] = [NodeId(2), NodeId(3), NodeId(4)];

#[test]
fn a_transaction_is_confirmed_or_cancelled_as_a_whole() {
    let mut confirmed = 0;
    for seed in 0..crate::tier::cases(500) {
        println!("seed {seed}");
        let mut bench =
            Bench::with(3, |config| (config.commit.max_tombstones, config.max_attempts) = (3, 99));
        bench.reseed(seed);
        for _ in 0..15 {
            let branches = SERVICES[bench.choose(3)..].iter().map(|id| (*id, 1)).collect();
            bench.request(C, Either::Left(Request::Begin { id: RequestId(0), branches }));
            let tries =
                [Tries::Reserves, Tries::Refuses, Tries::Waits, Tries::ReservesSilently][bench.choose(4)];
            let (id, works, answers) =
                (SERVICES[bench.choose(3)], bench.choose(2) == 0, bench.choose(2) == 0);
            let application = bench.application(id);
            (application.tries, application.works, application.answers) = (tries, works, answers);
            bench.random_events(10);
        }
        bench.heal();
        for id in SERVICES {
            let application = bench.application(id);
            (application.tries, application.works, application.answers) = (Tries::Reserves, true, true);
            bench.restart(id);
        }
        bench.advance(Duration::from_secs(600));
        assert_eq!(bench.coordinator().in_flight(), 0);
        let decided = bench.decided();
        for (id, application) in &bench.application.0 {
            assert_eq!((bench.service(*id).in_flight(), &application.violations), (0, &Vec::new()), "{id}");
            for (tx, held) in &application.reservations {
                let is_confirmed = decided.contains(&(*tx, Outcome::Commit));
                let expected = if is_confirmed { Reservation::Confirmed } else { Reservation::Released };
                assert_eq!(*held, expected, "{tx} at {id}");
                confirmed += usize::from(is_confirmed);
            }
        }
    }
    assert!(confirmed > crate::tier::cases(500) as usize, "{confirmed} reservations are confirmed");
}
