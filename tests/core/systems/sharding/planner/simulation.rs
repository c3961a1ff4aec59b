//! A large cluster in racks goes through joins, drains, deaths and changes of weights. After each event the planner must bring
//! every load within 5 % of the mean, and move at most 1.2 times a lower bound of what any planner must move.
//!
//! ```sh
//! cargo test --release -p quorate-system-tests --test sharding -- --ignored --nocapture a_thousand_nodes
//! ```

use std::collections::BTreeMap;

use proptest::prelude::Rng;
use proptest::test_runner::{RngAlgorithm, TestRng};
use quorate::id::NodeId;

use super::fixture::{Fixture, deviation, goals};

const RACKS: u64 = 20;
const REPLICAS: u64 = 3;
const SHARDS_PER_NODE: usize = 100;
const CELLS_PER_SHARD: usize = 4;
const TOLERANCE: f64 = 0.05;

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn sixty_nodes_become_even_with_little_movement() {
    simulate(60);
}

#[test]
#[ignore = "a long run: the module's header has its command"]
fn a_thousand_nodes_become_even_with_little_movement() {
    simulate(1000);
}

fn rack(node: u64) -> String {
    format!("rack-{}", node % RACKS)
}

fn simulate(nodes: u64) {
    let mut random = TestRng::from_seed(RngAlgorithm::ChaCha, &[38; 32]);
    let domains: Vec<_> = (1..=nodes).map(rack).collect();
    let members = |first: u64| (first..first + REPLICAS).map(|node| node % nodes + 1).collect();
    let groups: Vec<_> = (0..nodes).map(members).collect();
    // The heaviest shards weigh a hundred times as much as the lightest.
    let shard_weights = (0..groups.len() * SHARDS_PER_NODE).map(|_| (10 + random.next_u64() % 91).pow(2));
    let cells = shard_weights.flat_map(|weight| [weight; CELLS_PER_SHARD]).collect();
    let mut fixture = Fixture::ordered(&domains, &groups, SHARDS_PER_NODE, cells);
    let mut goals = goals(32_000);
    goals.max_moves = 256;

    println!("{nodes} nodes in {RACKS} racks, {} shards", fixture.layout.shard_count());
    println!("event                      nodes  shards  groups  plans  moves  moved/least  load  leaders");
    let mut missed = Vec::new();
    let mut step = |name: &str, event: &mut dyn FnMut(&mut Fixture)| {
        event(&mut fixture);
        let least = least_movement(&fixture);
        (fixture.moved_weight, fixture.moves, fixture.plans) = (0, 0, 0);
        let shortfalls = fixture.settle(&goals);
        let Fixture { layout, moved_weight, moves, plans, .. } = &fixture;
        let (ratio, imbalance) = (*moved_weight as f64 / least, fixture.imbalance());
        println!(
            "{name:26} {:5} {:7} {:7} {plans:6} {moves:6} {ratio:12.3} {:4.1}% {:7.0}%",
            fixture.up().len(),
            layout.shard_count(),
            layout.groups().count(),
            100.0 * imbalance,
            100.0 * deviation(&fixture.weights(|group, node| group.leader == node)),
        );
        assert_eq!(shortfalls, []);
        assert!(layout.groups().all(|(_, group)| group.members.iter().all(|node| fixture.is_up(*node))));
        // Shares are rounded to whole weights.
        let is_met = imbalance <= TOLERANCE + 1e-5 && (0.999..=1.2).contains(&ratio);
        missed.extend((!is_met).then(|| name.to_owned()));
    };
    let join = |fixture: &mut Fixture, count: u64, rack: &dyn Fn(u64) -> String| {
        let first = fixture.layout.nodes().count() as u64 + 1;
        (first..first + count).for_each(|node| fixture.join(node, &rack(node)));
    };
    step("the first weights", &mut |_| {});
    step("a node joins", &mut |fixture| join(fixture, 1, &rack));
    step("a node drains", &mut |fixture| fixture.drain(5));
    step("a node dies", &mut |fixture| fixture.kill(17));
    step("a tenth more join", &mut |fixture| join(fixture, nodes / 10, &rack));
    step("a rack dies", &mut |fixture| (RACKS..=nodes).step_by(20).for_each(|node| fixture.kill(node)));
    step("a rack joins", &mut |fixture| join(fixture, nodes / RACKS, &|_| "new".to_owned()));
    step("a twentieth drain", &mut |fixture| (1..=nodes / 20).for_each(|nth| fixture.drain(nth * 19)));
    step("a node is replaced", &mut |fixture| {
        fixture.drain(2);
        join(fixture, 1, &rack);
    });
    let run = SHARDS_PER_NODE * CELLS_PER_SHARD;
    step("a tenth of the keys double", &mut |fixture| {
        fixture.reweigh(|cell, weight| if cell / run % 10 == 3 { 2 * weight } else { weight });
    });
    assert!(missed.is_empty(), "the goals are missed after {missed:?}");
}

/// A lower bound of the weight that must move until each load is within the tolerance, even if shards could be cut at will.
fn least_movement(fixture: &Fixture) -> f64 {
    let loads = fixture.weights(|_, _| true);
    let mean = (REPLICAS * fixture.total_weight()) as f64 / loads.len() as f64;

    // A moved byte arrives at three nodes, and at only one of each rack.
    let mut lacking = BTreeMap::new();
    for (node, load) in &loads {
        *lacking.entry(fixture.domain(*node)).or_insert(0.0) += ((1.0 - TOLERANCE) * mean - load).max(0.0);
    }
    let to_fill = lacking.values().copied().fold(lacking.values().sum::<f64>() / REPLICAS as f64, f64::max);

    // Groups with a node that leaves must move entirely. Other groups must give what their members then still have too much.
    let stays = |members: &[NodeId]| members.iter().all(|node| fixture.is_up(*node));
    let groups = || fixture.layout.groups().map(|(_, group)| (&group.members[..], group.weight as f64));
    let forced: f64 = groups().filter(|(members, _)| !stays(members)).map(|(_, weight)| weight).sum();
    let mut excess = fixture.weights(|group, _| stays(&group.members));
    excess.values_mut().for_each(|load| *load -= (1.0 + TOLERANCE) * mean);
    excess.retain(|_, excess| *excess > 0.0);
    to_fill.max(forced + to_relieve(&excess, groups().filter(|(members, _)| stays(members))))
}

/// A lower bound of the linear program: take as little as possible from the groups, so that each node loses its excess.
///
/// By weak duality, any prices for the nodes give a bound: the priced excess, minus the profit of the groups whose members cost
/// more than 1 together. Subgradient ascent finds good prices.
fn to_relieve<'a>(excess: &BTreeMap<NodeId, f64>, groups: impl Iterator<Item = (&'a [NodeId], f64)>) -> f64 {
    let (nodes, excess): (Vec<NodeId>, Vec<f64>) = excess.iter().unzip();
    let positions =
        |members: &[NodeId]| members.iter().filter_map(|node| nodes.binary_search(node).ok()).collect();
    let mut groups: Vec<(Vec<usize>, f64)> =
        groups.map(|(members, weight)| (positions(members), weight)).collect();
    groups.retain(|(members, _)| !members.is_empty());
    let (mut prices, mut best) = (vec![0.0; nodes.len()], 0.0_f64);
    for round in 0..3000 {
        let (mut bound, mut slopes) = (0.0, excess.clone());
        prices.iter().zip(&excess).for_each(|(price, excess)| bound += price * excess);
        for (members, weight) in &groups {
            let profit = members.iter().map(|at| prices[*at]).sum::<f64>() - 1.0;
            if profit > 0.0 {
                bound -= weight * profit;
                members.iter().for_each(|at| slopes[*at] -= weight);
            }
        }
        best = best.max(bound);
        let step = 0.998_f64.powi(round) / 30.0;
        for ((price, slope), excess) in prices.iter_mut().zip(slopes).zip(&excess) {
            *price = (*price + step * slope / (excess + slope.abs())).max(0.0);
        }
    }
    best
}
