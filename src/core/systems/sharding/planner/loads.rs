//! The planner's view of the nodes that are up.
//!
//! A node's *load* is the weight of all shards that it stores. Its *share* is the load that it would have in
//! a perfectly balanced cluster, and its *surplus* is the load minus the share. The *potential* sums, over
//! all nodes, a penalty for being outside the tolerance. Balancing makes only moves that lower it, and the
//! *cost* of a move is the change of the potential.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec;
use alloc::vec::Vec;

use super::{Goals, Weight, count};
use crate::id::NodeId;
use crate::sharding::Layout;

/// The index of a node in `Loads::nodes`, which lists the nodes that are up by ascending id.
pub(super) type Seat = usize;

pub(super) struct Loads {
    nodes: Vec<Node>,
    /// The number of nodes in each failure domain.
    domains: Vec<usize>,
    /// All nodes, sorted by ascending surplus.
    order: BTreeSet<(Weight, Seat)>,
    mean: Weight,
    tolerance: Weight,
}

struct Node {
    id: NodeId,
    domain: usize,
    /// The load minus the even share.
    surplus: Weight,
}

impl Loads {
    /// Lists the nodes that are up, with no load yet. A node without a failure domain counts as a domain of
    /// its own.
    pub(super) fn new(layout: &Layout) -> Self {
        let (mut nodes, mut domains, mut named) = (Vec::new(), Vec::new(), BTreeMap::new());
        for (id, node) in layout.nodes().filter(|(_, node)| !node.is_down && !node.is_draining) {
            let new = domains.len();
            let domain = if node.domain.is_empty() { new } else { *named.entry(&node.domain).or_insert(new) };
            domains.resize(new.max(domain + 1), 0);
            domains[domain] += 1;
            nodes.push(Node { id, domain, surplus: 0 });
        }
        Self { nodes, domains, order: BTreeSet::new(), mean: 0, tolerance: 0 }
    }

    /// Computes each node's share and surplus. `loads` has the load of each node. `by_replicas` maps a number
    /// of replicas to the total weight of the shards that need so many.
    ///
    /// Shares are equal as far as spreading replicas over failure domains allows. For example, with three
    /// domains and three replicas, each domain holds a third of the total load however many nodes it has.
    pub(super) fn distribute(
        &mut self,
        loads: &[Weight],
        by_replicas: &BTreeMap<usize, Weight>,
        goals: &Goals,
    ) {
        let (mut total, mut bounds) = (0, vec![(0, 0); self.domains.len()]);
        for (&replicas, weight) in by_replicas {
            total += weight * count(replicas);
            let (level, left) = self.spread(replicas);
            for (&size, (least, most)) in self.domains.iter().zip(&mut bounds) {
                *least += weight * count(size.min(level));
                *most += weight * count(size.min(level + left.min(1)));
            }
        }
        let held = |domain: usize, share: Weight| {
            (share * count(self.domains[domain])).clamp(bounds[domain].0, bounds[domain].1)
        };
        // Binary search for the lowest per-node share at which all domains together hold the `total` load,
        // with each domain kept within its `bounds`.
        let (mut share, mut enough) = (0, total);
        while share < enough {
            let middle = share.midpoint(enough);
            let all: Weight = (0..bounds.len()).map(|domain| held(domain, middle)).sum();
            if all < total { share = middle + 1 } else { enough = middle }
        }
        for (node, load) in self.nodes.iter_mut().zip(loads) {
            node.surplus = load - held(node.domain, share) / count(self.domains[node.domain]);
        }
        self.order = self.nodes.iter().map(|node| node.surplus).zip(0..).collect();
        self.mean = total / count(self.nodes.len().max(1));
        self.tolerance = goals.tolerance(self.mean);
    }

    pub(super) const fn len(&self) -> usize {
        self.nodes.len()
    }

    pub(super) const fn domains(&self) -> usize {
        self.domains.len()
    }

    pub(super) fn seat(&self, id: NodeId) -> Option<Seat> {
        self.nodes.binary_search_by_key(&id, |node| node.id).ok()
    }

    pub(super) fn id(&self, seat: Seat) -> NodeId {
        self.nodes[seat].id
    }

    pub(super) fn surplus(&self, seats: &[Seat]) -> Weight {
        seats.iter().map(|seat| self.nodes[*seat].surplus).sum()
    }

    /// The node that is farthest from its share, if it is outside the tolerance.
    pub(super) fn most_uneven(&self) -> Option<NodeId> {
        let ends = [self.order.first()?, self.order.last()?];
        let (surplus, seat) = ends.into_iter().max_by_key(|(surplus, _)| surplus.abs())?;
        (surplus.abs() > self.tolerance).then(|| self.id(*seat))
    }

    /// Adds `weight`, which may be negative, to the load of each node.
    pub(super) fn add(&mut self, seats: &[Seat], weight: Weight) {
        for &seat in seats {
            let surplus = &mut self.nodes[seat].surplus;
            self.order.remove(&(*surplus, seat));
            *surplus += weight;
            self.order.insert((*surplus, seat));
        }
    }

    /// How much [`add`](Self::add) with these arguments would raise the potential, which measures the
    /// imbalance of the cluster. A negative result is an improvement.
    ///
    /// A load within the tolerance has no penalty, so no shard moves on its account. Outside the tolerance
    /// the penalty is quadratic: the first byte costs one [`unit`](Self::unit), and a byte at a distance of
    /// the mean load costs two. So the nodes that are farthest from their share are helped first.
    pub(super) fn cost(&self, seats: &[Seat], weight: Weight) -> Weight {
        let potential = |surplus: Weight| {
            let distance = (surplus.abs() - self.tolerance).max(0);
            distance * (self.unit() + distance)
        };
        let surpluses = seats.iter().map(|seat| self.nodes[*seat].surplus);
        surpluses.map(|surplus| potential(surplus + weight) - potential(surplus)).sum()
    }

    pub(super) const fn unit(&self) -> Weight {
        2 * self.mean
    }

    /// Picks the `replicas` nodes with the lowest surplus that satisfy `is_free` and are spread over failure
    /// domains as well as possible. Returns their seats in ascending order. The cost is convex, so no other
    /// such set is a cheaper destination.
    pub(super) fn lightest(&self, replicas: usize, is_free: impl Fn(Seat) -> bool) -> Option<Vec<Seat>> {
        let mut seats = Vec::with_capacity(replicas);
        for level in 1..=self.spread(replicas).0 + 1 {
            for &(_, seat) in &self.order {
                if seats.len() == replicas {
                    break;
                }
                if self.in_domain_of(seat, &seats) < level && !seats.contains(&seat) && is_free(seat) {
                    seats.push(seat);
                }
            }
        }
        seats.sort_unstable();
        (seats.len() == replicas && self.is_spread(&seats)).then_some(seats)
    }

    /// Whether `seats` are spread over failure domains as well as possible: no other set of as many nodes has
    /// fewer pairs that share a domain.
    pub(super) fn is_spread(&self, seats: &[Seat]) -> bool {
        let pairs: usize =
            seats.iter().zip(0..).map(|(seat, at)| self.in_domain_of(*seat, &seats[..at])).sum();
        pairs == 0 || {
            let (level, left) = self.spread(seats.len());
            let within = |size: &usize| (0..level.min(*size)).sum::<usize>();
            pairs <= self.domains.iter().map(within).sum::<usize>() + left * level
        }
    }

    fn in_domain_of(&self, seat: Seat, seats: &[Seat]) -> usize {
        seats.iter().filter(|other| self.nodes[**other].domain == self.nodes[seat].domain).count()
    }

    /// The best way to spread `replicas` over the failure domains, as `(level, left)`. Each domain gets
    /// `level` replicas, or one per node if it has fewer nodes than that, and `left` domains get one more.
    fn spread(&self, replicas: usize) -> (usize, usize) {
        if replicas < self.domains.len() {
            return (0, replicas);
        }
        let placed = |level: usize| self.domains.iter().map(|size| level.min(*size)).sum::<usize>();
        let level = (1..=replicas).take_while(|level| placed(*level) <= replicas).last().unwrap_or(0);
        (level, replicas - placed(level))
    }
}
