//! A follower that is down, behind a slow link, or on a tiny disk, beside a healthy majority.

use std::sync::atomic::Ordering;

use quorate::replicated::{Config, Request};

use crate::fixture::MTU;
use crate::links::{MILLISECOND, Path, SECOND};
use crate::service::{Load, ORDER, STREAM, Service};

const SLOW: usize = 2;

fn path(round_trip_ms: u64, bytes_per_second: u32, loss_per_mille: u32, most_waiting: usize) -> Path {
    Path {
        loss_per_mille,
        bottleneck: Some((bytes_per_second, most_waiting)),
        ..Path::with_round_trip(round_trip_ms)
    }
}

fn compact_early(config: &mut Config) {
    config.compact_after_bytes = 64 << 10;
    config.raft.trailing_bytes = 32 << 10;
}

#[test]
fn a_dead_follower_wastes_no_copy_and_delays_no_snapshot() {
    let mut service = Service::started(3, STREAM, 7, |config| {
        compact_early(config);
        // The leader soon runs out of appends to send, and so begins a transfer.
        config.raft.max_inflight_messages = 8;
    });
    service.crash(SLOW);
    assert_eq!(service.write(300, Load { per_second: 20, keys: 1, bytes: 4000 }), 0);
    service.run(SECOND);
    let [leader, follower] = [0, 1].map(|at| service.machine(at).status().snapshots_saved);
    assert_eq!(service.machine(0).state().copies.load(Ordering::Relaxed), leader);
    // The members' thresholds differ by an eighth.
    assert!(leader * 4 >= follower * 3 && leader > 10, "{leader} snapshots, and {follower} at the follower");
}

/// The slow node returns, and needs a snapshot of so many `keys`.
fn assert_sends_under_twice_the_state(packet_bytes: usize, keys: u32, path: Path, seed: u64) {
    let load = Load { per_second: 1000, keys, bytes: 4000 };
    let mut service = Service::started(3, packet_bytes, seed, compact_early);
    service.crash(SLOW);
    assert_eq!(service.write(2 * keys, load), 0);
    service.run(4 * SECOND);
    service.set_paths_of(SLOW, path);
    service.links[0][SLOW].bytes = 0;
    service.start(SLOW);
    let state = keys as usize * load.bytes;
    while service.machine(SLOW).status().snapshots_restored == 0 {
        service.write(1, Load { per_second: 1, keys: 1, bytes: 10 });
        let sent = service.links[0][SLOW].bytes;
        assert!(sent < 2 * state, "{sent} bytes for a state of {state}");
    }
    println!("{} bytes for a state of {state}", service.links[0][SLOW].bytes);
}

#[test]
fn a_lossy_transfer_sends_under_twice_its_bytes() {
    assert_sends_under_twice_the_state(MTU, 150, path(40, 125_000, 10, 100), 7);
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn long_lossy_transfers_send_under_twice_their_bytes() {
    for seed in 0..3 {
        assert_sends_under_twice_the_state(MTU, 500, path(40, 125_000, 10, 100), seed);
        assert_sends_under_twice_the_state(MTU, 500, path(20, 30_000, 10, 100), seed);
    }
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn probes_do_not_overflow_the_queue_of_a_stream() {
    assert_sends_under_twice_the_state(STREAM, 2500, path(20, 1_250_000, 0, 64), 7);
}

/// The slow node returns behind a link of 40 kB a second. It needs a snapshot of 400 kB.
fn with_returning_follower(capacity: Option<u64>, configure: fn(&mut Config)) -> Service {
    let mut service = Service::started(3, MTU, 7, configure);
    service.sites.iter_mut().for_each(|site| site.capacity = capacity);
    service.crash(SLOW);
    assert_eq!(service.write(250, Load { per_second: 100, keys: 100, bytes: 4000 }), 0);
    service.run(4 * SECOND);
    service.set_paths_of(SLOW, path(40, 40_000, 0, 1000));
    service.start(SLOW);
    service
}

#[test]
fn a_slow_follower_does_not_fill_the_disks_of_the_others() {
    let mut service = with_returning_follower(Some(2 << 20), |config| config.raft.trailing_entries = 8);
    let term = service.machine(0).raft().term();
    assert_eq!(service.write(300, Load { per_second: 30, keys: 100, bytes: 4000 }), 0);
    assert_eq!(service.machine(0).raft().term(), term);
}

#[test]
fn a_roomy_disk_waits_for_a_follower_that_can_catch_up() {
    let mut service = with_returning_follower(Some(100 << 20), compact_early);
    let load = Load { per_second: 6, keys: 100, bytes: 4000 };
    assert_eq!(service.write(300, load), 0);
    assert_eq!((service.machine(SLOW).status().snapshots_restored, service.lag(SLOW) < 3), (1, true));
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn disks_of_64_mib_serve_beside_a_follower_at_1_mbit() {
    let mut service = Service::started(3, MTU, 7, |_| {});
    service.sites.iter_mut().for_each(|site| site.capacity = Some(64 << 20));
    service.crash(SLOW);
    service.write(8000, Load { per_second: 500, keys: 3000, bytes: 4000 });
    service.run(10 * SECOND);
    service.sites[0].notices.clear();
    service.set_paths_of(SLOW, path(40, 125_000, 0, usize::MAX));
    service.start(SLOW);
    let term = service.machine(0).raft().term();
    assert_eq!(service.write(6000, Load { per_second: 50, keys: 3000, bytes: 4000 }), 0);
    assert_eq!(service.machine(0).raft().term(), term);
}

/// The backlog arrives within one write to the disk. The fixture checks that no disk overflows.
#[test]
fn a_needed_follower_on_a_tiny_disk_survives_its_backlog() {
    let mut service = Service::started(3, STREAM, 7, |config| {
        config.raft.max_command_bytes = 10_000;
        config.raft.max_append_bytes = 10_000;
        // No snapshot competes with the log.
        config.raft.max_chunk_bytes = 4 << 20;
    });
    service.sites[SLOW].capacity = Some(200_000);
    service.sites[SLOW].sync = 20 * MILLISECOND;
    service.run(2 * SECOND);
    assert_eq!(service.write(100, Load { per_second: 20, keys: 100, bytes: 4000 }), 0);
    service.run(4 * SECOND);
    let lag = service.lag(SLOW);
    service.crash(1);
    service.run(12 * SECOND);
    assert!((1..lag).contains(&service.lag(SLOW)), "it has used its reserve, and is still behind");
    assert_eq!(service.order(0, Request::Read { id: ORDER, query: () }), Ok(()));
}

/// The follower applies a part of its backlog, and begins a snapshot while the rest arrives. The fixture checks that no disk overflows.
fn compete_for_a_tiny_disk(capacity: u64, sync_millis: u32) {
    let mut service = Service::started(3, STREAM, 7, |config| {
        config.raft.max_command_bytes = 20_000;
        config.raft.max_append_bytes = 20_000;
        config.raft.max_chunk_bytes = 10_000;
    });
    service.sites[SLOW].capacity = Some(capacity);
    service.sites[SLOW].sync = sync_millis * MILLISECOND;
    service.run(2 * SECOND);
    assert_eq!(service.write(100, Load { per_second: 50, keys: 100, bytes: 3000 }), 0);
    service.run(4 * SECOND);
    service.crash(1);
    service.run(12 * SECOND);
    assert_eq!(service.order(0, Request::Read { id: ORDER, query: () }), Ok(()));
}

#[test]
fn a_backlog_and_a_snapshot_share_a_tiny_disk() {
    for (capacity, sync_millis) in [(217_000, 1), (251_000, 5), (285_000, 20)] {
        compete_for_a_tiny_disk(capacity, sync_millis);
    }
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_backlog_and_a_snapshot_share_tiny_disks_of_any_size() {
    for sync_millis in [1, 5, 20] {
        (200_000..300_000)
            .step_by(17_000)
            .for_each(|capacity| compete_for_a_tiny_disk(capacity, sync_millis));
    }
}
