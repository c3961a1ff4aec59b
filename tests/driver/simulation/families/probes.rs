//! One probe for liveness and readiness.

use quorate::driver::running::RunningNode;
use quorate::testing::simulation::{Fault, SimNode};

use super::fixture::{Family, HANGING, Program, SECOND, until_ready};

#[derive(Debug, PartialEq)]
enum State {
    Ready,
    Live,
    Dead,
}

/// The state of a node. Its page for monitors must agree.
fn probe(node: &dyn RunningNode) -> State {
    let page = node.to_prometheus();
    let gauge = |name| {
        let start = format!("quorate_{name}{{");
        page.lines().find(|line| line.starts_with(&start)).map(|line| line.ends_with(" 1"))
    };
    if let Some(is_ready) = gauge("sharding_ready") {
        assert_eq!(is_ready, node.is_ready(), "{page}");
    } else {
        assert_eq!(gauge("ready"), Some(node.is_ready()), "{page}");
        assert_eq!(gauge("live"), Some(node.is_live()), "{page}");
        assert!(gauge("steps_total").is_some(), "{page}");
    }
    match (node.is_live(), node.is_ready()) {
        (true, true) => State::Ready,
        (true, false) => State::Live,
        (false, false) => State::Dead,
        (false, true) => panic!("a ready node is live"),
    }
}

async fn state_of(node: &SimNode<Program>) -> State {
    node.call(async |program| probe(&*program.node)).await.unwrap()
}

#[test]
fn a_stopping_node_is_live_but_not_ready() {
    for stop in [<dyn RunningNode>::shutdown, <dyn RunningNode>::shutdown_gracefully] {
        Family::each(async move |sim, family| {
            let node = &family.cluster(sim, 1).await[0];
            sim.inject(Fault::SlowDisk(node.host(), SECOND / 10));
            let stopped = node.call(async |Program { node, add, .. }| {
                let mut write = add(1);
                assert!(sim.timeout(SECOND / 100, &mut write).await.is_none());
                assert_eq!(probe(&**node), State::Ready);
                stop(&**node);
                assert_eq!(probe(&**node), State::Live);
                sim.sleep(SECOND / 100).await;
                assert_eq!(probe(&**node), State::Live);
                write.await.unwrap();
                node.join().unwrap();
                assert!(node.metrics().steps > 0);
                probe(&**node)
            });
            assert_eq!(stopped.await, Ok(State::Dead));
        });
    }
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_node_without_its_quorum_is_live_but_not_ready() {
    Family::each(async |sim, family| {
        let nodes = family.cluster(sim, 2).await;
        sim.inject(Fault::Kill(nodes[1].host()));
        sim.sleep(5 * SECOND).await;
        let expected =
            if matches!(family, Family::Crdt | Family::Calls) { State::Ready } else { State::Live };
        assert_eq!(state_of(&nodes[0]).await, expected);
        sim.heal_all();
        until_ready(sim, &nodes[0]).await;
    });
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_hung_disk_ends_readiness_and_then_liveness() {
    Family::each(async |sim, family| {
        if !family.has_store() {
            return;
        }
        let node = &family.cluster(sim, 1).await[0];
        sim.inject(Fault::HungDisk(node.host()));
        node.call(async |program| sim.timeout(SECOND, (program.add)(1)).await).await.unwrap();
        sim.sleep(15 * SECOND).await;
        assert_eq!(state_of(node).await, State::Live);
        sim.sleep(50 * SECOND).await;
        assert_eq!(state_of(node).await, State::Dead);
    });
}

#[test]
fn a_node_is_not_ready_after_shutdown_now() {
    Family::each(async |sim, family| {
        let node = &family.cluster(sim, 1).await[0];
        let is_ready = node.call(async |Program { node, .. }| {
            node.shutdown_now();
            node.is_ready()
        });
        assert_eq!(is_ready.await, Ok(false));
    });
}

#[test]
fn a_stop_does_not_revive_a_hung_state_machine() {
    for family in [Family::Service, Family::Shards] {
        crate::scenario(0..2).run(async move |sim| {
            let node = &family.cluster(sim, 1).await[0];
            let states = node.call(async |Program { node, add, .. }| {
                assert!(sim.timeout(SECOND, add(HANGING)).await.is_none());
                sim.sleep(65 * SECOND).await;
                let before = probe(&**node);
                node.shutdown_gracefully();
                [before, probe(&**node)]
            });
            assert_eq!(states.await, Ok([State::Dead, State::Dead]), "{family:?}");
            sim.inject(Fault::Kill(node.host()));
        });
    }
}

/// The groups that a node leads.
fn leaderships(node: &dyn RunningNode) -> usize {
    node.to_prometheus()
        .lines()
        .filter(|line| line.starts_with("quorate_is_leader") && line.ends_with(" 1"))
        .count()
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_graceful_stop_hands_the_leadership_over() {
    Family::each(async |sim, family| {
        if matches!(family, Family::Leaderless | Family::Crdt | Family::Calls) {
            return;
        }
        let mut nodes = family.cluster(sim, 3).await;
        sim.sleep(5 * SECOND).await;
        let mut before = Vec::new();
        for node in &nodes {
            before.push(node.call(async |program| leaderships(&*program.node)).await.unwrap());
        }
        let leader = nodes.remove(before.iter().position(|count| *count > 0).unwrap());
        sim.inject(Fault::Stop(leader.host()));
        leader.stopped().await;
        // This is too short for an election timeout.
        sim.sleep(SECOND / 20).await;
        let mut after = 0;
        for node in &nodes {
            after += node.call(async |program| leaderships(&*program.node)).await.unwrap();
        }
        assert_eq!(after, before.iter().sum::<usize>());
    });
}
