//! Log time and the deadlines of a state machine.

use std::time::Duration;

use quorate::id::NodeId;
use quorate::machine::Input;
use quorate::replicated::{Operation, Request, Timer};

use crate::bench::{Bench, ID, Item, item};

const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

fn grant(bench: &mut Bench, ttl_ms: u64) {
    assert_eq!(bench.write(bench.leader, Item::Lease { left: ms(ttl_ms), is_started: false }), Ok(1));
}

fn is_held(bench: &Bench, node: NodeId) -> bool {
    bench.cluster.machine(node).state().items.iter().any(|item| matches!(item, Item::Lease { .. }))
}

fn advances(bench: &Bench) -> usize {
    let entries = bench.cluster.machine(bench.leader).raft().cached();
    entries.filter(|(_, entry)| matches!(entry.command(), Some(Operation::Advance { .. }))).count()
}

#[test]
fn a_lease_ends_at_its_time_and_an_idle_state_appends_nothing() {
    for ttl in [7, 130, 4321] {
        let mut bench = Bench::new(|_| {});
        bench.cluster.advance(ms(700));
        assert_eq!(advances(&bench), 0);
        grant(&mut bench, ttl);
        bench.cluster.advance(ms(ttl - 1));
        assert!(is_held(&bench, bench.leader), "{ttl} ms");
        bench.cluster.advance(ms(3));
        assert!(!is_held(&bench, bench.leader), "{ttl} ms");
        let appended = advances(&bench);
        bench.wait(5);
        assert!(!is_held(&bench, bench.other) && advances(&bench) == appended && appended < 16);
    }
}

#[test]
fn one_advance_is_in_flight() {
    let mut bench = Bench::new(|config| config.raft.check_quorum = false);
    grant(&mut bench, 10);
    bench.cluster.advance(ms(1));
    let before = advances(&bench);
    bench.cluster.network.partition([bench.leader]);
    for _ in 0..100 {
        bench.cluster.advance(ms(1));
        let now = bench.cluster.now;
        let leader = bench.cluster.node_mut(bench.leader);
        leader.now = now;
        leader.feed_any(Input::Timer(Timer::Deadline));
    }
    assert_eq!(advances(&bench), before + 1);
}

#[test]
fn short_leaderships_neither_shorten_nor_preserve_a_lease() {
    let mut bench = Bench::new(|config| config.clock_interval = Duration::from_secs(100));
    grant(&mut bench, 3000);
    for round in 1..=24 {
        let leader = bench.leader_now();
        let to = if leader == bench.other { bench.follower } else { bench.other };
        bench.cluster.request(leader, Request::TransferLeadership { id: ID, to });
        bench.cluster.deliver_all();
        bench.cluster.advance(ms(260));
        assert_eq!(bench.leader_now(), to);
        assert!(round * 260 >= 3000 || is_held(&bench, to), "round {round}");
    }
    assert!(!is_held(&bench, bench.leader));
}

#[test]
fn a_stall_of_the_leader_counts_as_two_intervals() {
    let mut bench = Bench::new(|_| {});
    grant(&mut bench, 5000);
    bench.cluster.advance(ms(1));
    bench.cluster.now = bench.cluster.now.after(Duration::from_secs(60));
    bench.cluster.fire(bench.leader, Timer::Deadline);
    bench.cluster.deliver_all();
    let left = Item::Lease { left: ms(3000), is_started: true };
    assert_eq!(bench.cluster.machine(bench.leader).state().items, [left]);
}

#[test]
fn a_deadline_survives_snapshots_and_restarts() {
    let mut bench = Bench::new(crate::snapshots::compacting);
    grant(&mut bench, 5000);
    (2..=10).for_each(|expected| assert_eq!(bench.write(bench.leader, item()), Ok(expected)));
    bench.cluster.ids().into_iter().for_each(|node| bench.cluster.restart(node));
    bench.wait(4);
    assert!(
        is_held(&bench, bench.other) && bench.cluster.machine(bench.other).status().snapshots_restored > 0
    );
    bench.wait(4);
    assert!(!is_held(&bench, bench.other));
}
