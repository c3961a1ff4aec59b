//! Reports of damage: a replica repairs it from memory, or halts.

use std::sync::Arc;

use quorate::id::NodeId;
use quorate::raft::{self, Cell, Index, LOG, SNAPSHOT};
use quorate::replicated::{Halt, Request, Timer};

use crate::bench::{Bench, ID, item};

fn report_snapshot(bench: &mut Bench, node: NodeId) {
    let Some(&Cell::Snapshot { chunks, .. }) = bench.cluster.disk(node).get(SNAPSHOT) else {
        panic!("no snapshot")
    };
    bench.cluster.request(node, Request::Damaged { log: chunks, index: 1 });
}

/// The leader has lost its quorum, so it commits nothing until the transfer ends. The same state gets fewer chunks than before.
#[test]
fn a_transfer_survives_a_repair_at_the_same_index() {
    let mut most_received = 0;
    for rounds in 0..24 {
        let mut bench = Bench::new(|config| {
            config.raft.max_chunk_bytes = 7;
            // With a wider window, the transfer would end before the repair.
            config.raft.max_inflight_messages = 2;
            config.raft.check_quorum = false;
        });
        let Bench { leader, follower, other, .. } = bench;
        bench.cluster.crash(other, 0);
        (1..=10).for_each(|expected| assert_eq!(bench.write(leader, item()), Ok(expected)));
        bench.cluster.request(leader, Request::Damaged { log: LOG, index: 1 });
        let old = *bench.cluster.machine(leader).raft().snapshot().unwrap();

        bench.cluster.crash(follower, 0);
        Arc::make_mut(&mut bench.cluster.node_mut(leader).config.config).raft.max_chunk_bytes = 40;
        bench.cluster.restart(leader);
        bench.cluster.restart(other);
        bench.cluster.fire(leader, Timer::Raft(raft::Timer::Election));
        (0..rounds).for_each(|_| bench.cluster.deliver_round());
        let received = bench.cluster.machine(other).raft().received_chunks();
        most_received = most_received.max(received.map_or(0, |(chunks, _)| chunks));

        // In every other case, a load from the old snapshot ends only after the repair.
        bench.cluster.node_mut(leader).loads_wait = rounds % 2 == 0;
        (0..2).for_each(|_| bench.cluster.deliver_round());
        report_snapshot(&mut bench, leader);
        let node = bench.cluster.node_mut(leader);
        node.loads_wait = false;
        for (log, from, upto) in std::mem::take(&mut node.loads) {
            node.load(log, from, upto, 1);
        }
        let new = *bench.cluster.machine(leader).raft().snapshot().unwrap();
        assert!(new.last == old.last && new.chunks < old.chunks, "{old:?}, then {new:?}");
        assert_eq!(bench.write(other, item()), Ok(11), "after {rounds} rounds");
    }
    assert!(most_received > 4, "no repair has interrupted a transfer");
}

#[test]
fn a_damaged_entry_is_covered_only_once_it_is_applied() {
    let mut bench = Bench::new(|_| {});
    let leader = bench.leader;
    bench.submit(leader);
    let last = bench.cluster.machine(leader).raft().last().index;
    bench.cluster.request(leader, Request::Damaged { log: LOG, index: last.0 });
    assert_eq!(bench.cluster.machine(leader).status().snapshot, Index(0));
    assert_eq!(bench.result(leader), Ok(1));
    bench.wait(1);
    assert_eq!(bench.cluster.disk(leader).entry(LOG, last.0), None);
    bench.cluster.restart(leader);
    assert_eq!(bench.read(leader), Ok(1));
}

#[test]
fn a_node_that_has_lost_an_entry_no_longer_votes() {
    let mut bench = Bench::new(|config| config.raft.max_cached_entries = 1);
    let Bench { leader, follower, other, .. } = bench;
    (1..=3).for_each(|expected| assert_eq!(bench.write(leader, item()), Ok(expected)));
    bench.cluster.crash(leader, 0);
    bench.cluster.restart(follower);
    bench.cluster.request(follower, Request::Damaged { log: LOG, index: 2 });
    assert_eq!(bench.cluster.machine(follower).halt(), Some(Halt::Damaged(Index(2))));
    bench.cluster.request(other, Request::Read { id: ID, query: () });
    assert!(bench.result(other).is_err());
    assert_eq!(bench.cluster.machine(other).status().leader, None);
}
