//! The planner, whose changes pass through the map's own checks.

mod fixture;
mod properties;
mod simulation;

use quorate::id::{GroupId, NodeId};
use quorate::sharding::{Change, Goals, Layout, Shortfall, plan};

use fixture::{Fixture, goals};

/// Each of `nodes` nodes leads one group of three, with 60 shards of weight 40.
fn ring(nodes: u64) -> Fixture {
    let groups: Vec<_> =
        (0..nodes).map(|first| (first..first + 3).map(|node| node % nodes + 1).collect()).collect();
    Fixture::ordered(&vec![String::new(); groups.len()], &groups, 60, vec![10; groups.len() * 240])
}

#[test]
fn an_even_cluster_is_left_alone() {
    assert_eq!(plan(&ring(5).layout, &goals(100)), Default::default());
    assert_eq!(plan(&Layout::default(), &Goals::default()), Default::default());
}

#[test]
fn an_empty_cluster_spreads_its_slots_and_returns() {
    let (mut fixture, goals) = (Fixture::slots(3), Goals::default());
    let slots_led = |fixture: &Fixture, node| -> usize {
        let led = fixture.layout.shards().filter(|shard| fixture.group(shard.group).leader == NodeId(node));
        led.map(|shard| shard.range.slots().len()).sum()
    };
    (4..=6).for_each(|node| fixture.join(node, ""));
    assert_eq!(fixture.settle(&goals), []);
    assert_eq!(fixture.layout.groups().count(), 6);
    assert!((1..=6).all(|node| (2300..3200).contains(&slots_led(&fixture, node))), "{:?}", fixture.layout);

    (4..=6).for_each(|node| fixture.drain(node));
    assert_eq!(fixture.settle(&goals), []);
    assert_eq!(
        fixture.layout.groups().map(|(id, _)| id.0).collect::<Vec<_>>(),
        [1, 2, 3],
        "the first groups suffice"
    );
    assert!((1..=3).all(|node| (5000..6000).contains(&slots_led(&fixture, node))), "{:?}", fixture.layout);
}

#[test]
fn a_shard_changes_all_its_replicas_in_one_move() {
    let mut fixture = ring(3);
    let total = fixture.total_weight();
    (4..=6).for_each(|node| fixture.join(node, ""));
    fixture.settle(&goals(100));
    assert!(fixture.moved_weight <= total / 2, "{} of {total}", fixture.moved_weight);
    assert!(fixture.imbalance() <= 0.05);
}

#[test]
fn a_single_node_gets_replicas_as_nodes_join() {
    let mut fixture = Fixture::slots(1);
    fixture.join(2, "");
    assert_eq!(fixture.settle(&Goals::default()), [Shortfall::TooFewNodes { up: 2, needed: 3 }]);
    fixture.join(3, "");
    assert_eq!(fixture.settle(&Goals::default()), []);
    assert!(fixture.layout.groups().all(|(_, group)| group.members.len() == 3));
}

#[test]
fn without_balancing_a_node_still_drains() {
    let (mut fixture, goals) = (ring(4), goals(10));
    fixture.apply(&Change::SetBalancing(false));
    fixture.join(5, "");
    assert_eq!(plan(&fixture.layout, &goals), Default::default());
    fixture.drain(1);
    assert_eq!(fixture.settle(&goals), []);
    assert!(fixture.layout.groups().all(|(_, group)| !group.members.contains(&NodeId(1))));
}

#[test]
fn a_move_in_flight_counts_as_done() {
    let (mut fixture, goals) = (ring(3), goals(100));
    fixture.join(4, "");
    let mut waits = 0;
    while fixture.submit(&goals) > 0 {
        // Node 4 imports one shard at a time.
        let during = plan(&fixture.layout, &goals);
        assert!(!during.changes.iter().any(|change| matches!(change, Change::Move { .. })), "{during:?}");
        waits += fixture.finish_moves();
    }
    assert!(waits > 100 && fixture.imbalance() <= 0.05);

    // One move relieves node 1. Its other group, and four other nodes, would be free for a second one.
    let groups: Vec<_> = (0..12).map(|group| vec![group / 2 + 1]).collect();
    let mut cells = vec![10; 60];
    cells[..10].fill(12);
    let (mut fixture, mut goals) = (Fixture::ordered(&vec![String::new(); 6], &groups, 5, cells), goals);
    (goals.replicas, goals.tolerance_percent, goals.min_shard_weight) = (1, 12, 100);
    goals.max_shard_weight = 20;
    let shard = fixture.layout.shards().next().unwrap().clone();
    assert!(plan(&fixture.layout, &goals).changes.iter().any(|change| matches!(change, Change::Move { .. })));
    fixture.apply(&Change::Move { range: shard.range, from: shard.group, to: GroupId(3) });
    assert_eq!(plan(&fixture.layout, &goals), Default::default());
}

#[test]
fn a_drain_without_a_spare_node_waits_and_reports_it() {
    let mut fixture = ring(3);
    fixture.drain(3);
    assert_eq!(fixture.settle(&goals(100)), [Shortfall::TooFewNodes { up: 2, needed: 3 }]);
    assert_eq!(fixture.moved_weight, 0);
    assert!(fixture.layout.groups().all(|(_, group)| group.leader != NodeId(3)));
}

#[test]
fn a_group_without_a_majority_delays_no_other_repair() {
    let mut fixture = ring(8);
    [1, 2].into_iter().for_each(|node| fixture.kill(node));
    let lost = [GroupId(1), GroupId(8)];
    assert_eq!(fixture.settle(&goals(100)), lost.map(|group| Shortfall::NoMajority { group }));
    let affected = fixture.layout.groups().filter(|(_, group)| group.members.iter().any(|node| node.0 <= 2));
    assert_eq!(affected.map(|(id, _)| id).collect::<Vec<_>>(), lost);
}

/// A recovery takes one move for each shard. The loss of all nodes is the layout that waits for a restore.
#[test]
fn the_loss_of_any_replicas_splits_no_shard() {
    for nodes in 3..=6 {
        for lost in 1..=u64::from(nodes) {
            let (mut fixture, goals) = (Fixture::slots(nodes), Goals::default());
            fixture.settle(&goals);
            let before = fixture.layout.shard_count();
            for node in 1..=lost {
                fixture.kill(node);
                fixture.join(node + u64::from(nodes), "");
            }
            fixture.settle(&goals);
            assert_eq!(fixture.layout.shard_count(), before, "{lost} of {nodes} nodes are replaced");
        }
    }
}

#[test]
fn replicas_share_a_rack_only_until_another_one_exists() {
    let racks = ["a", "a", "b", "b"].map(String::from);
    let mut fixture = Fixture::ordered(&racks, &[vec![1, 2, 3]], 100, vec![10; 400]);
    assert_eq!(fixture.settle(&goals(100)), [Shortfall::TooFewDomains { domains: 2, needed: 3 }]);
    assert!(fixture.imbalance() <= 0.05);
    fixture.join(5, "c");
    assert_eq!(
        fixture.settle(&goals(100)),
        [],
        "the only node of a rack holds everything, and that is its share"
    );
    assert!(fixture.layout.groups().all(|(_, group)| group.members.contains(&NodeId(5))));
}

#[test]
fn weights_that_swing_do_not_split_and_merge_in_turn() {
    let (mut fixture, goals) = (ring(3), goals(100));
    let mut shards_at = |cell_weight| {
        fixture.reweigh(|_, _| cell_weight);
        fixture.settle(&goals);
        fixture.layout.shard_count()
    };
    assert_eq!([26, 24, 26, 8, 26].map(&mut shards_at), [360; 5]);
    assert!(shards_at(1) < 100);
}

#[test]
fn a_key_that_outweighs_a_node_is_reported() {
    let mut fixture = ring(6);
    fixture.reweigh(|cell, weight| if cell == 7 { 100_000 } else { weight });
    assert!(matches!(fixture.settle(&goals(100))[..], [Shortfall::Uneven { .. }]));
    assert_eq!(
        fixture.layout.shards().map(|shard| shard.weight).max(),
        Some(100_000),
        "it has a shard of its own"
    );
}

#[test]
fn extreme_weights_and_goals_do_not_overflow() {
    let mut fixture = Fixture::ordered(&vec![String::new(); 5], &[vec![1, 2, 3]], 4, vec![u64::MAX / 8; 4]);
    for number in [0, 1, u32::MAX] {
        let mut goals = goals(u64::from(number) << 32);
        (goals.replicas, goals.max_moves, goals.tolerance_percent) =
            (number as usize, number as usize, number);
        fixture.settle(&goals);
    }
    assert!(fixture.layout.groups().all(|(_, group)| group.members.len() == 5));
}
