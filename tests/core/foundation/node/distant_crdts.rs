//! Three replicas of a map exchange datagrams with a round trip of 60 ms, while 100 entries a second are added.

use std::time::Duration;

use quorate::clock::Epoch;
use quorate::config::Member;
use quorate::crdt::sync::{AntiEntropy, Config, Incarnation, Request};
use quorate::crdt::{LwwRegister, MapOp, OrMap};
use quorate::id::{NodeId, RequestId};

use crate::fixture::MTU;
use crate::links::{CLUSTER, MILLISECOND, Path, SECOND, Sites};

const FAR: Path = Path::with_round_trip(60);
const LOSSY: Path = Path { loss_per_mille: 10, ..FAR };

struct Fixture {
    sites: Sites<AntiEntropy<OrMap<usize, LwwRegister<String>>>>,
    /// So many replicas take turns to write.
    writers: usize,
    entry_bytes: usize,
    entries: usize,
}

impl Fixture {
    fn new(path: Path, entry_bytes: usize) -> Self {
        let mut sites = Sites::new(3, MTU, 7, |me| Incarnation {
            member: Member { me, config: Config::new(CLUSTER, (0..3).map(NodeId)).into() },
            epoch: Epoch(me.0),
        });
        sites.set_paths(path);
        sites.run(3 * SECOND);
        Self { sites, writers: 1, entry_bytes, entries: 0 }
    }

    /// Returns the longest time by which a replica was behind.
    fn write_for(&mut self, seconds: u32) -> Duration {
        let mut longest = Duration::ZERO;
        for _ in 0..seconds {
            for _ in 0..100 {
                self.entries += 1;
                let op = MapOp::Update(self.entries, "x".repeat(self.entry_bytes));
                self.sites.request(
                    self.entries % self.writers,
                    Request::Change { id: RequestId(0), wall_ms: 0, op },
                );
                self.sites.run(10 * MILLISECOND);
            }
            self.sites.sites.iter_mut().for_each(|site| site.notices.clear());
            let least = (0..3).map(|at| self.sites.machine(at).state().len()).min().unwrap();
            longest = longest.max(10 * MILLISECOND * u32::try_from(self.entries - least).unwrap());
        }
        println!(
            "{longest:?} behind; {} bytes sent, {} written",
            self.sites.links[0][2].bytes,
            self.entries * self.entry_bytes
        );
        longest
    }
}

#[test]
fn a_comparison_does_not_repeat_the_pushes_on_their_way() {
    for writers in [1, 3] {
        let mut fixture = Fixture { writers, ..Fixture::new(FAR, 1000) };
        assert!(fixture.write_for(4) <= 50 * MILLISECOND, "{writers} writers");
        let sent_between_readers = fixture.sites.links[1][2].bytes;
        assert!(writers > 1 || sent_between_readers < 5000, "{sent_between_readers} bytes");
    }
}

#[test]
fn distance_makes_no_writer_repeat_its_pushes() {
    let [near, far] = [Path::NEAR, FAR].map(|path| {
        let mut fixture = Fixture { writers: 3, ..Fixture::new(path, 1000) };
        fixture.write_for(4);
        fixture.sites.links[0][2].bytes
    });
    // The margin is for the digests of further comparisons.
    assert!(far < near + 2000, "{far} bytes; between neighbours, {near}");
}

#[test]
fn a_replica_catches_up_under_load_after_a_partition() {
    let mut fixture = Fixture::new(FAR, 1000);
    fixture.sites.set_paths_of(2, Path { loss_per_mille: 1000, ..FAR });
    fixture.write_for(2);
    fixture.sites.set_paths(FAR);
    fixture.write_for(2);
    assert!(fixture.write_for(1) < SECOND);
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn replicas_keep_up_despite_losses_and_slow_disks() {
    let reordering = Path { jitter_micros: 15_000, ..FAR };
    let cases = [
        (FAR, 1000, 1, 1),
        (LOSSY, 500, 1, 1),
        (LOSSY, 1000, 1, 1),
        (LOSSY, 1000, 2, 30),
        (reordering, 400, 1, 1),
    ];
    for (path, entry_bytes, writers, sync_millis) in cases {
        let mut fixture = Fixture { writers, ..Fixture::new(path, entry_bytes) };
        fixture.sites.sites.iter_mut().for_each(|site| site.sync = sync_millis * MILLISECOND);
        assert!(fixture.write_for(60) < 10 * SECOND, "{entry_bytes} bytes, {writers} writers");
        fixture.sites.run(20 * SECOND);
        assert!((0..3).all(|at| fixture.sites.machine(at).is_in_sync()));
    }
}
