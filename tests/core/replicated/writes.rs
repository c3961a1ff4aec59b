//! How writes and reads without a session end.

use std::time::Duration;

use quorate::raft::Refusal;
use quorate::replicated::Error::{NotApplied, Unknown};
use quorate::replicated::{Cause, Message, Operation, Request, Timer};

use crate::bench::{Bench, ID, Item, item};

#[test]
fn every_node_reads_without_an_entry() {
    let mut bench = Bench::new(|_| {});
    assert_eq!(bench.write(bench.follower, item()), Ok(1));
    let last = bench.cluster.machine(bench.leader).raft().last();
    for node in bench.cluster.ids() {
        assert_eq!(bench.read(node), Ok(1));
    }
    assert_eq!(bench.cluster.machine(bench.leader).raft().last(), last);
}

#[test]
fn duplicated_forwards_run_once() {
    let mut bench = Bench::new(|_| {});
    assert_eq!(bench.write(bench.follower, item()), Ok(1));
    assert_eq!(bench.write(bench.follower, item()), Ok(2));
    let duplicates = bench.cluster.delivered.clone();
    bench.cluster.network.extend(duplicates);
    bench.wait(1);
    assert_eq!(bench.read(bench.other), Ok(2));
    assert_eq!(bench.cluster.machine(bench.leader).status().sessions, 1, "the second session is closed");
}

#[test]
fn a_lost_forward_is_repeated() {
    let mut bench = Bench::new(|_| {});
    for expected in 1..=2 {
        bench.submit(bench.follower);
        bench.cluster.deliver_except(|_, _, message| matches!(message, Message::Forward(_)));
        assert_eq!(bench.result(bench.follower), Ok(expected));
    }
    bench.submit(bench.follower);
    bench.cluster.crash(bench.leader, 0);
    assert_eq!(bench.result(bench.follower), Ok(3));
}

#[test]
fn only_a_write_that_never_left_is_not_applied() {
    let mut bench = Bench::new(|_| {});
    assert_eq!(bench.write(bench.follower, item()), Ok(1));
    for node in [bench.follower, bench.leader] {
        bench.cluster.network.partition([node]);
        assert_eq!(bench.write(node, item()), Err(Unknown(Cause::TimedOut)));
        assert_eq!(bench.write(node, item()), Err(NotApplied(Cause::TimedOut)));
        assert_eq!(bench.read(node), Err(NotApplied(Cause::TimedOut)));
    }
}

#[test]
fn the_writes_of_a_deposed_leader_are_replaced() {
    let mut bench = Bench::new(|_| {});
    bench.cluster.network.partition([bench.leader]);
    (0..3).for_each(|_| bench.submit(bench.leader));
    bench.wait(2);
    bench.cluster.network.heal();
    (0..3).for_each(|_| assert_eq!(bench.result(bench.leader), Err(NotApplied(Cause::Replaced))));
    assert_eq!(bench.read(bench.leader), Ok(0));
}

#[test]
fn forwards_wait_for_room_in_their_session() {
    let mut bench = Bench::new(|config| config.sessions.max_responses = 2);
    let began = bench.cluster.now;
    (0..30).for_each(|_| bench.submit(bench.follower));
    (1..=30).for_each(|expected| assert_eq!(bench.result(bench.follower), Ok(expected)));
    assert_eq!(bench.cluster.now, began, "no write needs a timer");
}

#[test]
fn bad_and_surplus_commands_are_refused() {
    let mut bench =
        Bench::new(|config| (config.raft.max_command_bytes, config.max_pending_requests) = (10, 1));
    let node = bench.follower;
    assert_eq!(bench.write(node, Item::Undecodable), Err(NotApplied(Cause::NotEncodable)));
    let too_large = Cause::Refused(Refusal::TooLarge { limit: 10 });
    assert_eq!(bench.write(node, Item::Text("x".repeat(10))), Err(NotApplied(too_large)));
    bench.submit(node);
    assert_eq!(bench.write(node, item()), Err(NotApplied(Cause::Full)));
    assert_eq!(bench.result(node), Ok(1));
}

#[test]
fn a_forward_from_another_cluster_is_dropped() {
    let [mut ours, mut theirs] = [1, 2].map(|seed| Bench::seeded(seed, |config| config.max_level = 1));
    let is_shared = |node: &_| *node != ours.leader && *node != theirs.leader;
    let node = ours.cluster.ids().into_iter().find(is_shared).unwrap();
    // Without an id offset, both clusters now have a session with the same id.
    assert_eq!((ours.write(node, item()), theirs.write(node, item())), (Ok(1), Ok(1)));
    theirs.submit(node);
    let (.., forward) = theirs.cluster.network.pop_back().unwrap();
    assert!(matches!(forward, Message::Forward(_)));
    std::mem::swap(ours.cluster.node_mut(node), theirs.cluster.node_mut(node));
    ours.cluster.network.push_back((node, ours.leader, forward.clone()));
    ours.cluster.deliver_all();
    assert_eq!(ours.read(ours.leader), Ok(1));
    // The same message runs if our own member sends it.
    std::mem::swap(ours.cluster.node_mut(node), theirs.cluster.node_mut(node));
    ours.cluster.network.push_back((node, ours.leader, forward));
    ours.cluster.deliver_all();
    assert_eq!(ours.read(ours.leader), Ok(2));
}

/// The first attempt arrives late, while its session is fresh, half expired or gone.
#[test]
fn a_late_forward_runs_once_at_any_age_of_its_session() {
    for seconds in 1..=8 {
        let mut bench = Bench::new(|config| {
            config.sessions.timeout_ms = 6000;
            config.request_timeout = Duration::from_secs(30);
        });
        let node = bench.follower;
        assert_eq!(bench.write(node, item()), Ok(1));
        bench.submit(node);
        let late = bench.cluster.network.next_round();
        let end = bench.cluster.now.after(Duration::from_secs(seconds));
        while bench.cluster.now < end {
            bench.cluster.expire_next();
            bench
                .cluster
                .deliver_except(|_, _, message| matches!(message, Message::Forward(Operation::Write { .. })));
        }

        // A new leader causes another attempt.
        bench.cluster.request(bench.leader, Request::TransferLeadership { id: ID, to: bench.other });
        bench.cluster.deliver_all();
        bench.cluster.expire_if_set(node, Timer::Retry, 64);
        bench.cluster.network.extend(late.into_iter().map(|(from, _, message)| (from, bench.other, message)));
        let result = bench.result(node);
        assert!(matches!(result, Ok(2) | Err(Unknown(Cause::SessionExpired))), "{result:?}");
        assert_eq!(bench.read(node), result.or(Ok(1)), "after {seconds} s");
    }
}
