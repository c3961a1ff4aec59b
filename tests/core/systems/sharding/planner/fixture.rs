//! A map with data behind it. It applies plans, reports weights, and checks each move against the rules of placement.

use std::collections::BTreeMap;
use std::ops::Range;

use quorate::id::{GroupId, NodeId};
use quorate::sharding::{
    Change, Goals, GroupInfo, Key, KeyRange, Layout, Measure, MoveId, NodeInfo, Partitioning, Shortfall, plan,
};

/// More plans than this are a planner that does not come to rest.
const ROUNDS_MAX: usize = 5000;

#[derive(Default)]
pub(super) struct Fixture {
    pub(super) layout: Layout,
    /// The weight of each key. Keys are numbers.
    cells: Vec<u64>,
    pub(super) moved_weight: u64,
    pub(super) moves: usize,
    pub(super) plans: usize,
}

/// Goals for weights that are small numbers.
pub(super) fn goals(max_shard_weight: u64) -> Goals {
    let mut goals = Goals::default();
    (goals.min_shard_weight, goals.max_shard_weight) = (0, max_shard_weight);
    goals
}

fn key(cell: usize) -> Key {
    Key::ordered(cell.to_be_bytes())
}

/// Founding and events.
impl Fixture {
    /// An empty cluster with hash slots, and one group for each node.
    pub(super) fn slots(nodes: u32) -> Self {
        let mut fixture = Self::default();
        (1..=nodes).for_each(|node| fixture.join(node.into(), ""));
        let members =
            |first: u32| (first..first + nodes.min(3)).map(|node| (node % nodes + 1).into()).collect();
        let groups = (0..nodes).map(|first| fixture.create(members(first))).collect();
        fixture.apply(&Change::Found { partitioning: Partitioning::Slots, groups });
        fixture.finish_moves();
        fixture
    }

    /// Nodes from 1 on in these domains. Each group has `shards` consecutive shards, and all shards have equally many cells.
    pub(super) fn ordered(domains: &[String], groups: &[Vec<u64>], shards: usize, cells: Vec<u64>) -> Self {
        let step = cells.len() / (groups.len() * shards);
        let mut fixture = Self::default();
        domains.iter().zip(1..).for_each(|(domain, node)| fixture.join(node, domain));
        let ids: Vec<_> = groups.iter().map(|members| fixture.create(members.clone())).collect();
        fixture.apply(&Change::Found { partitioning: Partitioning::Order, groups: vec![ids[0]] });
        fixture.finish_moves();
        for (position, to) in ids.iter().enumerate().skip(1) {
            let start = key(position * shards * step);
            fixture.apply(&Change::Split { at: start.clone() });
            fixture.apply(&Change::Move {
                range: KeyRange { start, end: None },
                from: ids[position - 1],
                to: *to,
            });
            fixture.finish_moves();
        }
        for shard in (0..ids.len() * shards).filter(|shard| shard % shards != 0) {
            fixture.apply(&Change::Split { at: key(shard * step) });
        }
        (fixture.cells, fixture.moves) = (cells, 0);
        fixture.reweigh(|_, weight| weight);
        fixture
    }

    fn create(&mut self, members: Vec<u64>) -> GroupId {
        let id = self.layout.next_group();
        self.apply(&Change::CreateGroup { id, members: members.into_iter().map(NodeId).collect() });
        id
    }

    pub(super) fn join(&mut self, node: u64, domain: &str) {
        self.apply(&Change::AddNode {
            id: NodeId(node),
            node: NodeInfo::new(format!("node{node}:1")).domain(domain),
        });
    }

    pub(super) fn drain(&mut self, node: u64) {
        self.apply(&Change::SetDraining { node: NodeId(node), is_draining: true });
    }

    pub(super) fn kill(&mut self, node: u64) {
        self.apply(&Change::SetDown { node: NodeId(node), is_down: true });
    }

    /// Computes the weight of each cell from its number and its weight, and reports all shards.
    pub(super) fn reweigh(&mut self, mut weigh: impl FnMut(usize, u64) -> u64) {
        self.cells.iter_mut().enumerate().for_each(|(cell, weight)| *weight = weigh(cell, *weight));
        let starts: Vec<_> = self.layout.shards().map(|shard| shard.range.start.clone()).collect();
        starts.iter().for_each(|start| self.report(start));
    }

    fn cells_of(&self, range: &KeyRange) -> Range<usize> {
        let cell = |key: &Key| key.as_bytes().try_into().map_or(0, usize::from_be_bytes);
        cell(&range.start)..range.end.as_ref().map_or(self.cells.len(), cell)
    }

    fn report(&mut self, within: &Key) {
        if self.cells.is_empty() {
            return;
        }
        let shard = self.layout.shard(within).unwrap().clone();
        let cells = self.cells_of(&shard.range);
        let middle = (cells.len() > 1).then(|| key(cells.start.midpoint(cells.end)));
        let measure = Measure::new(cells.len() as u64, self.cells[cells].iter().sum(), middle);
        self.apply(&Change::Report { group: shard.group, shards: vec![(shard.range, measure)] });
    }
}

/// Running the planner.
impl Fixture {
    /// Applies a change, which the map must accept.
    pub(super) fn apply(&mut self, change: &Change) {
        let before = if let Change::Split { at } = change { self.layout.shard(at).cloned() } else { None };
        self.layout.apply(change).unwrap_or_else(|error| panic!("{change:?}: {error}"));
        if let Change::Split { at } | Change::Merge { at } = change {
            before.iter().for_each(|shard| self.report(&shard.range.start));
            self.report(at);
        }
    }

    /// Applies one plan, and returns the number of its changes.
    pub(super) fn submit(&mut self, goals: &Goals) -> usize {
        self.plans += 1;
        let changes = plan(&self.layout, goals).changes;
        changes.iter().for_each(|change| self.apply_planned(change));
        assert!(self.layout.moves().count() <= goals.max_moves.max(1) || changes.is_empty());
        changes.len()
    }

    pub(super) fn apply_planned(&mut self, change: &Change) {
        if let Change::Move { from, to, .. } = change {
            let (from, to) = (&self.group(*from).members, &self.group(*to).members);
            assert!(to.len() >= from.len(), "{change:?} lowers the replicas");
            assert!(to.iter().all(|node| self.is_up(*node)), "{change:?} uses a node that is not up");
            assert!(self.is_spread(to), "{change:?} crowds a domain");
        }
        self.apply(change);
    }

    pub(super) fn finish(&mut self, id: MoveId, completes: bool) {
        let start = &self.layout.shard_move(id).unwrap().range.start;
        self.moved_weight = self.moved_weight.saturating_add(self.layout.shard(start).unwrap().weight);
        self.moves += 1;
        if self.layout.shard_move(id).unwrap().from.is_some() {
            self.apply(&if completes { Change::Complete(id) } else { Change::Undo(id) });
        }
        self.apply(&Change::Forget(id));
    }

    pub(super) fn finish_moves(&mut self) -> usize {
        let moves: Vec<_> = self.layout.moves().map(|shard_move| shard_move.id).collect();
        moves.iter().for_each(|id| self.finish(*id, true));
        moves.len()
    }

    /// Plans until the cluster is at rest.
    pub(super) fn settle(&mut self, goals: &Goals) -> Vec<Shortfall> {
        let is_at_rest = (0..ROUNDS_MAX).any(|_| self.finish_moves() + self.submit(goals) == 0);
        assert!(is_at_rest, "the planner goes on with {:?}", plan(&self.layout, goals));
        plan(&self.layout, goals).shortfalls
    }
}

/// Observations, which share no code with the planner.
impl Fixture {
    pub(super) fn group(&self, id: GroupId) -> &GroupInfo {
        self.layout.group(id).unwrap()
    }

    pub(super) fn is_up(&self, node: NodeId) -> bool {
        self.layout.node(node).is_some_and(|node| !node.is_down && !node.is_draining)
    }

    pub(super) fn up(&self) -> Vec<NodeId> {
        self.layout.nodes().map(|(id, _)| id).filter(|node| self.is_up(*node)).collect()
    }

    pub(super) fn domain(&self, node: NodeId) -> String {
        let domain = &self.layout.node(node).unwrap().domain;
        if domain.is_empty() { node.0.to_string() } else { domain.to_string() }
    }

    /// Whether no exchange of one member for another node would relieve a domain.
    pub(super) fn is_spread(&self, members: &[NodeId]) -> bool {
        let sharing =
            |node| members.iter().filter(|member| self.domain(**member) == self.domain(node)).count();
        let most = members.iter().map(|member| sharing(*member)).max().unwrap_or(0);
        most == 1 || self.up().into_iter().all(|node| members.contains(&node) || sharing(node) + 1 >= most)
    }

    pub(super) fn total_weight(&self) -> u64 {
        self.cells.iter().sum()
    }

    /// For each node that is up, the weight of the groups in which `counts` holds for it.
    pub(super) fn weights(&self, counts: impl Fn(&GroupInfo, NodeId) -> bool) -> BTreeMap<NodeId, f64> {
        let mut weights: BTreeMap<_, _> = self.up().into_iter().map(|node| (node, 0.0)).collect();
        for (_, group) in self.layout.groups() {
            for node in group.members.iter().filter(|node| counts(group, **node)) {
                weights.entry(*node).and_modify(|weight| *weight += group.weight as f64);
            }
        }
        weights
    }

    /// The largest distance of a load from the mean, as a fraction of the mean.
    pub(super) fn imbalance(&self) -> f64 {
        deviation(&self.weights(|_, _| true))
    }
}

pub(super) fn deviation(weights: &BTreeMap<NodeId, f64>) -> f64 {
    let mean = weights.values().sum::<f64>() / weights.len() as f64;
    weights.values().map(|weight| (weight / mean - 1.0).abs()).fold(0.0, f64::max)
}
