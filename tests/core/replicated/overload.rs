//! Under overload a service serves its capacity, and healthy programs do not pay for that.

#[path = "../../../benches/overload/cluster.rs"]
mod cluster;
#[path = "../../../benches/overload/load.rs"]
mod load;

use std::ops::Range;
use std::time::Duration;

use quorate::id::NodeId;

use cluster::{Cluster, Costs, NODES};
use load::{Bottleneck, FAST};

const SECOND: Duration = Duration::from_secs(1);
const DISTANT: Costs = Costs { round_trip: Duration::from_millis(300), ..FAST };

#[test]
fn a_thin_link_serves_its_capacity_and_recovers() {
    assert_holds(&Bottleneck::link(1, 30_000));
}

#[test]
fn a_slow_state_machine_serves_its_capacity() {
    let goodput = Bottleneck::apply(Duration::from_millis(8)).goodput(2.0);
    assert!(goodput >= 0.75, "{goodput}");
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn each_bottleneck_serves_its_capacity_and_recovers() {
    Bottleneck::all().iter().for_each(assert_holds);
}

fn assert_holds(bottleneck: &Bottleneck) {
    for load in [2.0, 10.0] {
        let goodput = bottleneck.goodput(load);
        assert!(goodput >= 0.75, "{}: {goodput} at a load of {load}", bottleneck.name);
    }
    let recovery = bottleneck.recovery();
    assert!(recovery.is_some_and(|time| time <= 15 * SECOND), "{}: {recovery:?}", bottleneck.name);
}

/// Three such commands take longer than a timeout. If each timeout freed a place, the backlog would grow for ever.
#[test]
fn a_write_that_has_timed_out_retains_its_place() {
    let mut cluster = Cluster::new(Costs { sent_byte: Duration::from_micros(8), ..FAST });
    for node in NODES.into_iter().cycle().take(100) {
        cluster.write(node, 500_000);
        cluster.run_for(SECOND);
    }
    cluster.run_for(20 * SECOND);
    assert!(batch_succeeds(&mut cluster, NODES[0], 1));
}

/// Each batch has 24 s of work, and its callers have been silent for longer than a timeout when the next one comes.
#[test]
fn periodic_batches_leave_the_backlog_of_only_one() {
    for node in NODES {
        let mut cluster = Cluster::new(Costs { sent_byte: Duration::from_micros(8), ..FAST });
        for _ in 0..10 {
            for _ in 0..100 {
                cluster.write(node, 30_000);
            }
            cluster.run_for(12 * SECOND);
        }
        cluster.run_for(24 * SECOND);
        assert!(batch_succeeds(&mut cluster, node, 1), "at {node}");
    }
}

#[test]
fn a_timeout_does_not_delay_a_batch_after_a_pause() {
    for node in NODES {
        let mut cluster = after_a_slow_write(node, 6 * SECOND);
        assert!(cluster.answers[0].result.is_err());
        cluster.run_for(10 * SECOND);
        assert!(batch_succeeds(&mut cluster, node, 500), "at {node}");
    }
}

#[test]
fn a_sudden_batch_at_a_distance_succeeds_in_its_order() {
    let mut cluster = Cluster::new(DISTANT);
    for node in NODES {
        assert!(batch_succeeds(&mut cluster, node, 500), "at {node}");
    }
}

#[test]
fn one_slow_write_does_not_delay_the_next_batch() {
    for node in NODES {
        let mut cluster = after_a_slow_write(node, 3 * SECOND);
        assert!(cluster.answers[0].result.is_ok());
        assert!(batch_succeeds(&mut cluster, node, 500), "at {node}");
    }
}

/// The limit delays the first batch. That delay must not renew the limit for each later one.
#[test]
fn periodic_batches_recover_from_one_timeout() {
    for node in NODES {
        let mut cluster = after_a_slow_write(node, 6 * SECOND);
        assert!(cluster.answers[0].result.is_err());
        batch_succeeds(&mut cluster, node, 500);
        batch_succeeds(&mut cluster, node, 500);
        assert!(batch_succeeds(&mut cluster, node, 500), "at {node}");
    }
}

#[test]
fn syncs_of_a_second_fail_no_write_of_a_light_load() {
    let mut cluster = Cluster::new(FAST);
    cluster.costs.sync = SECOND;
    for node in NODES.into_iter().cycle().take(144) {
        cluster.write(node, 30_000);
        cluster.run_for(SECOND / 4);
    }
    cluster.run_for(6 * SECOND);
    assert_eq!(cluster.answers.iter().filter(|answer| answer.result.is_ok()).count(), 144);
}

/// With such fsyncs a write takes about 2 s even without a queue. The hang makes the node hurry, and if it
/// shrank its window then, it would serve less than the load and keep timing out.
#[test]
fn slow_disks_recover_from_a_long_hang_under_load() {
    const PER_SECOND: u32 = 50;
    const HANG: Range<u32> = 2..14;

    let mut cluster = Cluster::new(FAST);
    let mut later_writes = Vec::new();
    for second in (0..35 * PER_SECOND).map(|at| at / PER_SECOND) {
        cluster.costs.sync =
            if HANG.contains(&second) { (HANG.end - second) * SECOND } else { SECOND * 9 / 10 };
        let id = cluster.write(NODES[1], 100);
        later_writes.extend((second >= HANG.end + 7).then_some(id));
        cluster.run_for(SECOND / PER_SECOND);
    }
    cluster.run_for(6 * SECOND);
    assert!(cluster.answers.iter().any(|answer| answer.result.is_err()), "the hang has no effect");
    cluster.answers.retain(|answer| answer.result.is_ok() && answer.id >= later_writes[0]);
    assert_eq!(cluster.answers.len(), later_writes.len());
}

/// A distant cluster, shortly after one write has occupied a link for `duration`.
fn after_a_slow_write(node: NodeId, duration: Duration) -> Cluster {
    const BYTES: u32 = 500_000;

    let mut cluster = Cluster::new(Costs { sent_byte: duration / BYTES, ..DISTANT });
    cluster.write(node, BYTES as usize);
    cluster.run_for(SECOND);
    cluster.costs = DISTANT;
    cluster.run_for(duration);
    cluster
}

/// Whether `count` writes of 30 kB at once all succeed, in their order, and in a third of their timeout. Takes 8 s.
fn batch_succeeds(cluster: &mut Cluster, node: NodeId, count: usize) -> bool {
    cluster.answers.clear();
    let deadline = cluster.now.after(5 * SECOND / 3);
    let ids: Vec<_> = (0..count).map(|_| cluster.write(node, 30_000)).collect();
    cluster.run_for(8 * SECOND);
    cluster.answers.retain(|answer| answer.result.is_ok() && answer.ended <= deadline);
    cluster.answers.sort_by_key(|answer| answer.result.ok());
    cluster.answers.iter().map(|answer| answer.id).eq(ids)
}
