//! The rebuild of a leaderless store over thin, lossy and broken links.

use std::cell::Cell;
use std::time::Duration;

use quorate::durable::Image;
use quorate::id::{NodeId, RequestId};
use quorate::leaderless::{Config, Launch, Registers, Request, Status};

use crate::fixture::MTU;
use crate::links::{CLUSTER, MILLISECOND, Path, SECOND, Sites};

type Stores = Sites<Registers<u32, String>>;

const KEYS: u32 = 400;
const VALUE_BYTES: u32 = 1000;
const DATA_BYTES: u32 = KEYS * VALUE_BYTES;
const EMPTIED: usize = 2;

fn config() -> Config {
    Config::new(CLUSTER, (0..3).map(NodeId))
}

/// Three stores with data, of which one is then emptied, and begins its rebuild over `path`.
fn rebuilding(path: Path) -> Stores {
    let entropy = Cell::new(0);
    let launch = move |me| Launch::new(me, config(), entropy.replace(entropy.get() + (1 << 48)));
    let mut sites = Stores::new(3, MTU, 1, launch);
    sites.run(SECOND);
    for key in 0..KEYS {
        let value = "x".repeat(VALUE_BYTES as usize);
        sites.request(0, Request::Put { id: RequestId(key.into()), key, value });
        sites.run(10 * MILLISECOND);
    }
    sites.crash(EMPTIED);
    sites.sites[EMPTIED].image = Image::default();
    sites.start(EMPTIED);
    sites.run(SECOND);
    sites.set_paths(path);
    sites.request(EMPTIED, Request::Rebuild);
    sites
}

#[track_caller]
fn assert_rebuilt_within(sites: &mut Stores, limit: Duration) {
    sites.run(limit);
    let store = sites.machine(EMPTIED);
    let copied = (0..KEYS).filter(|key| store.local(key).is_some()).count();
    assert_eq!((store.status(), copied), (Status::Counting, KEYS as usize));
}

/// A chunk takes from one to about twenty retry intervals, and less than half of the timeout.
#[test]
fn a_rebuild_uses_a_thin_link_for_its_data() {
    for bytes_per_second in [70_000, 20_000, 4_000] {
        let thin = Path { bottleneck: Some((bytes_per_second, usize::MAX)), ..Path::with_round_trip(20) };
        let needed = SECOND * DATA_BYTES / bytes_per_second;
        assert_rebuilt_within(&mut rebuilding(thin), needed * 3 / 2);
    }
}

/// About one chunk in ten loses a packet.
#[test]
fn losses_do_not_slow_down_a_rebuild_for_good() {
    let lossy = Path { loss_per_mille: 15, ..Path::with_round_trip(20) };
    assert_rebuilt_within(&mut rebuilding(lossy), 5 * SECOND);
}

#[test]
fn a_rebuild_continues_within_a_timeout_after_a_long_outage() {
    let mut sites = rebuilding(Path::with_round_trip(20));
    sites.run(300 * MILLISECOND);
    sites.set_paths(Path { loss_per_mille: 1000, ..Path::NEAR });
    sites.run(500 * SECOND);
    assert_eq!(sites.machine(EMPTIED).status(), Status::Rebuilding);
    sites.set_paths(Path::NEAR);
    assert_rebuilt_within(&mut sites, config().timeout + SECOND);
}
