//! The time that a cluster at distant sites needs to replace its leader. `--nocapture` prints it.

use std::time::Duration;

use quorate::replicated::Request;
use quorate::time::Delay;

use crate::links::{MILLISECOND, Path, SECOND};
use crate::service::{ORDER, STREAM, Service};
use crate::tier;

const FAR: Path = Path::with_round_trip(160);

/// Both survivors often ask for pre-votes within half a round trip.
#[test]
fn a_failover_at_160_ms_takes_at_most_one_and_a_half_seconds() {
    let outages = tier::seeds(0..1000).map(|seed| {
        let mut service = distant(3, seed);
        service.crash(0);
        let survivor = 1 + usize::from(seed % 2 == 1);
        time_of_a_write(&mut service, survivor)
    });
    assert!(percentile_99(outages.collect()) <= 1500 * MILLISECOND);
}

/// Only the hub can win. It has the highest id, and all others keep asking it for pre-votes.
#[test]
fn five_nodes_around_one_hub_elect_it() {
    const HUB: usize = 4;

    let outages = tier::seeds(0..400).map(|seed| {
        let mut service = distant(5, seed);
        service.set_paths(Path { loss_per_mille: 1000, ..FAR });
        service.set_paths_of(HUB, FAR);
        let began = service.now;
        while service.leader() != Some(HUB) {
            assert!(service.now.since(began) < 60 * SECOND, "seed {seed} elects no leader");
            service.run(10 * MILLISECOND);
        }
        service.now.since(began)
    });
    assert!(percentile_99(outages.collect()) <= 3 * SECOND);
}

/// A service with the timeouts that the manual advises for [`FAR`], at a random moment. Each node has written.
fn distant(voters: usize, seed: u64) -> Service {
    let mut service = Service::started(voters, STREAM, seed, |config| {
        config.raft.election_timeout = Delay::between(300 * MILLISECOND, 600 * MILLISECOND);
        config.raft.heartbeat_interval = 100 * MILLISECOND;
    });
    for at in 0..voters {
        time_of_a_write(&mut service, at);
    }
    service.set_paths(FAR);
    let pause = service.random.rand_range(500..1500);
    service.run(pause * MILLISECOND);
    service
}

/// Repeats a write until it succeeds.
fn time_of_a_write(service: &mut Service, at: usize) -> Duration {
    let began = service.now;
    let write = || Request::Write { id: ORDER, command: (0, String::new()), number: None };
    assert!((0..10).any(|_| service.order(at, write()).is_ok()), "node {at} cannot write");
    service.now.since(began)
}

fn percentile_99(mut times: Vec<Duration>) -> Duration {
    times.sort_unstable();
    let [least, median, high, most] =
        [0, 50, 99, 100].map(|percent| times[(times.len() - 1) * percent / 100]);
    println!("{} seeds: least {least:?}, median {median:?}, 99 % {high:?}, most {most:?}", times.len());
    high
}
