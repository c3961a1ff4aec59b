//! Decides which shard moves to which group, which groups are created and retired, and who leads them.
//! `loads.rs` defines seat, load, share, potential and cost.

use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;
use core::cmp::Reverse;

use super::loads::{Loads, Seat};
use super::outlook::{Need, Outlook};
use super::{Goals, Scale, Shortfall, Weight, count};
use crate::id::{GroupId, NodeId};
use crate::sharding::{Change, Layout, MovePhase, Shard};

/// A plan stops after this many attempts that found no free destination, because each attempt may examine all
/// groups. This cannot stall the planner: while nothing is moving, the first attempt succeeds.
const FAILURES_MAX: usize = 32;

/// The layout as it will be after the moves in flight and the changes planned so far.
pub(super) struct Placement<'a> {
    goals: &'a Goals,
    outlook: &'a Outlook,
    scale: Scale,
    loads: Loads,
    /// In ascending order of ids.
    groups: Vec<Group<'a>>,
    next_group: GroupId,
    /// For each node, the total weight of the groups of which it is the preferred leader.
    led: Vec<Weight>,
    /// The mean of `led`.
    led_share: Weight,
    is_importing: Vec<bool>,
    /// The number of moves in flight or planned, not counting those that are stuck.
    moves: usize,
    /// How many attempts in this plan have found no free destination.
    failures: usize,
    shortfalls: Vec<Shortfall>,
    /// The groups whose shards must move out, but for which no set of nodes can take them.
    unplaced: Vec<GroupId>,
}

#[derive(Default)]
struct Group<'a> {
    id: GroupId,
    /// The members that are up, in ascending order.
    seats: Vec<Seat>,
    /// The preferred leader. `None` if it must be replaced: it is not up, or its disk is full while another
    /// member has space. That matters because clients are redirected to the preferred leader.
    leader: Option<Seat>,
    /// How many members a group must have to receive this group's shards.
    replicas: usize,
    down: usize,
    weight: Weight,
    has_shards: bool,
    /// Whether the group's shards must move out, because too few of its members are up or they are badly
    /// spread over failure domains.
    is_misplaced: bool,
    /// Whether the group takes part in a move, either in flight or in this plan.
    is_busy: bool,
    /// Whether the group cannot take part in a move for now, for example because it has no majority. We plan
    /// around it instead of waiting for it.
    is_stuck: bool,
    /// The shards that may move.
    shards: Vec<(Weight, &'a Shard)>,
    /// The size in bytes of the largest shard in `shards`. Unlike a weight, this has no term for hash slots.
    max_bytes: u64,
    /// A member with a full disk, which the destination of this group's next move must not include.
    relieved: Option<Seat>,
}

/// A position in [`Placement::groups`].
type Position = usize;

enum Destination {
    Existing(Position),
    New(Vec<Seat>),
}

/// Building the placement from the layout.
impl<'a> Placement<'a> {
    pub(super) fn new(layout: &'a Layout, goals: &'a Goals, outlook: &'a Outlook, scale: Scale) -> Self {
        let loads = Loads::new(layout);
        let mut placement = Self {
            goals,
            outlook,
            scale,
            groups: Vec::new(),
            next_group: layout.next_group(),
            led: vec![0; loads.len()],
            led_share: 0,
            is_importing: vec![false; loads.len()],
            moves: 0,
            failures: 0,
            shortfalls: Vec::new(),
            unplaced: Vec::new(),
            loads,
        };
        placement.read_groups(layout);
        placement.read_shards(layout);
        placement.read_loads();
        placement
    }

    /// The mean load that nodes will have once all groups are repaired.
    ///
    /// This determines the size at which shards are split, so it counts lost replicas too. Otherwise a
    /// cluster that waits for a restore would appear to have no load, and we would split it into shards of
    /// the minimum size.
    pub(super) fn mean_load(&self) -> Weight {
        let up = self.loads.len().max(1);
        let total: Weight =
            self.groups.iter().map(|group| group.weight * count(group.replicas.min(up))).sum();
        total / count(up)
    }

    pub(super) fn lightest_nodes(&self) -> Vec<NodeId> {
        let accepts = |seat| self.outlook.accepts(self.loads.id(seat), 0, Need::Repair);
        let mut sizes = (1..=self.goals.replicas.min(self.loads.len())).rev();
        let mut seats = sizes.find_map(|size| self.loads.lightest(size, accepts)).unwrap_or_default();
        seats.sort_by_key(|seat| self.led[*seat]);
        seats.into_iter().map(|seat| self.loads.id(seat)).collect()
    }

    /// Records which shards this plan may move. In each group, shards whose move has failed before wait for
    /// the others (see `Outlook::turn`).
    pub(super) fn offer(&mut self, shards: &[&'a Shard]) {
        let scale = self.scale;
        for run in shards.chunk_by(|shard, next| shard.group == next.group) {
            if let Some(group) = self.group_mut(run[0].group) {
                group.shards.extend(run.iter().map(|shard| (scale.weigh(shard), *shard)));
                group.max_bytes = run.iter().map(|shard| shard.weight).fold(group.max_bytes, u64::max);
            }
        }
        for group in &mut self.groups {
            let first = group.shards.iter().map(|(_, shard)| self.outlook.turn(shard)).min();
            group.shards.retain(|(_, shard)| Some(self.outlook.turn(shard)) == first);
        }
    }

    fn read_groups(&mut self, layout: &Layout) {
        let (up, domains, mut needed) = (self.loads.len(), self.loads.domains(), self.goals.replicas);
        for (id, info) in layout.groups() {
            let mut seats: Vec<Seat> =
                info.members.iter().filter_map(|node| self.loads.seat(*node)).collect();
            seats.sort_unstable();
            let replicas = info.members.len().max(self.goals.replicas.min(up));
            let is_available = layout.is_available(id);
            if info.shards > 0 {
                needed = needed.max(replicas);
                self.shortfalls.extend((!is_available).then_some(Shortfall::NoMajority { group: id }));
            }
            let down = info.members.iter().filter_map(|node| layout.node(*node)).filter(|node| node.is_down);
            let has_room = seats.iter().any(|seat| !self.is_full(*seat));
            self.groups.push(Group {
                id,
                leader: self.loads.seat(info.leader).filter(|seat| !has_room || !self.is_full(*seat)),
                replicas,
                down: down.count(),
                weight: info.weight.into(),
                has_shards: info.shards > 0,
                is_misplaced: seats.len() < replicas || !self.loads.is_spread(&seats),
                is_busy: info.moving.is_some(),
                is_stuck: !is_available || replicas > up || self.outlook.blocked.contains(&id),
                seats,
                ..Group::default()
            });
        }
        if up < needed {
            self.shortfalls.push(Shortfall::TooFewNodes { up, needed });
        }
        if domains < needed.min(up) {
            self.shortfalls.push(Shortfall::TooFewDomains { domains, needed });
        }
    }

    fn read_shards(&mut self, layout: &Layout) {
        let scale = self.scale;
        let add = |placement: &mut Self, group, weight| {
            placement.group_mut(group).into_iter().for_each(|group| group.weight += weight);
        };
        if scale.slot_weight.is_some() {
            layout.shards().for_each(|shard| add(self, shard.group, scale.weigh_empty(shard)));
        }
        for shard_move in layout.moves() {
            let parties = || shard_move.from.into_iter().chain([shard_move.to]);
            if !parties().all(|group| layout.is_available(group) && !self.outlook.blocked.contains(&group)) {
                // This move cannot proceed, so its groups are stuck. The exception is a group that
                // `Change::Free` has already released from the move.
                parties()
                    .filter(|id| layout.takes_part(*id, shard_move.id))
                    .for_each(|id| self.group_mut(id).into_iter().for_each(|group| group.is_stuck = true));
                continue;
            }
            self.moves += 1;
            for seat in self.group_mut(shard_move.to).map(|group| group.seats.clone()).unwrap_or_default() {
                self.is_importing[seat] = true;
            }
            if let (MovePhase::Copying, Some(shard)) =
                (&shard_move.phase, layout.shard(&shard_move.range.start))
            {
                add(self, shard.group, -scale.weigh(shard));
                add(self, shard_move.to, scale.weigh(shard));
            }
        }
    }

    fn read_loads(&mut self) {
        let (mut loads, mut by_replicas) = (vec![0; self.loads.len()], BTreeMap::new());
        for group in &self.groups {
            group.seats.iter().for_each(|seat| loads[*seat] += group.weight);
            group.leader.into_iter().for_each(|seat| self.led[seat] += group.weight);
            let replicas = if group.is_stuck { group.seats.len() } else { group.replicas };
            *by_replicas.entry(replicas).or_insert(0) += group.weight;
        }
        self.led_share = by_replicas.values().sum::<Weight>() / count(loads.len().max(1));
        self.loads.distribute(&loads, &by_replicas, self.goals);
    }

    fn group_mut(&mut self, id: GroupId) -> Option<&mut Group<'a>> {
        let position = self.groups.binary_search_by_key(&id, |group| group.id).ok()?;
        self.groups.get_mut(position)
    }
}

/// Planning.
impl<'a> Placement<'a> {
    /// Plans moves, retirements and leader changes, and appends them to `changes`. Returns the goals that
    /// cannot be reached, and the groups whose shards have no possible destination.
    pub(super) fn run(
        mut self,
        is_balancing: bool,
        changes: &mut Vec<Change>,
    ) -> (Vec<Shortfall>, Vec<GroupId>) {
        let sources =
            (0..self.groups.len()).filter(|at| self.groups[*at].has_shards && !self.groups[*at].is_stuck);
        let (misplaced, placed): (Vec<_>, Vec<_>) = sources.partition(|at| self.groups[*at].is_misplaced);
        let crowded: Vec<_> =
            placed.iter().copied().filter(|at| is_balancing && self.find_relief(*at)).collect();
        // Repairs come first. They also shift load toward the lightest nodes, so we balance only in a later
        // plan, when we know what imbalance remains.
        if !misplaced.is_empty() || !crowded.is_empty() {
            self.repair(misplaced, changes);
            self.repair(crowded, changes);
        } else if is_balancing && self.loads.most_uneven().is_some() {
            self.balance(placed, changes);
        }
        let is_settled = is_balancing && self.moves == 0 && changes.is_empty();
        if is_settled && self.shortfalls.is_empty() && self.goals.max_moves > 0 {
            self.shortfalls.extend(self.loads.most_uneven().map(|node| Shortfall::Uneven { node }));
        }
        for at in 0..self.groups.len() {
            let group = &self.groups[at];
            if !group.has_shards && !group.is_busy {
                changes.push(Change::RetireGroup(group.id));
            } else if is_settled || group.leader.is_none() {
                changes.extend(self.change_leader(at));
            }
        }
        (self.shortfalls, self.unplaced)
    }

    /// Looks for a member of `source` whose disk is full, and without which the group's largest shard could
    /// be placed. Records that member in `relieved`, and returns whether there is one.
    fn find_relief(&mut self, source: Position) -> bool {
        let Group { ref seats, max_bytes, .. } = self.groups[source];
        let is_full = |seat: &Seat| max_bytes > 0 && self.is_full(*seat);
        let mut full: Vec<_> = seats.iter().copied().filter(is_full).collect();
        full.sort_by_key(|seat| Reverse(self.loads.surplus(&[*seat])));
        for seat in full {
            self.groups[source].relieved = Some(seat);
            if self.least_cost(source, max_bytes.into()).is_some() {
                return true;
            }
        }
        self.groups[source].relieved = None;
        false
    }

    /// Whether the node `seat` may receive a shard of this `weight` from `source`, ignoring any import that
    /// it is busy with now.
    fn accepts(&self, seat: Seat, source: Position, weight: Weight) -> bool {
        let group = &self.groups[source];
        let need = if group.seats.contains(&seat) {
            Need::Rewrite
        } else if group.is_misplaced {
            Need::Repair
        } else {
            Need::Balance
        };
        let bytes = u64::try_from(weight).unwrap_or(u64::MAX).min(group.max_bytes);
        group.relieved != Some(seat) && self.outlook.accepts(self.loads.id(seat), bytes, need)
    }

    /// Plans one move out of each group in `sources`. Groups with the most members down go first. From each
    /// we move the heaviest shard first, because it is the hardest to place once nodes fill up.
    fn repair(&mut self, mut sources: Vec<Position>, changes: &mut Vec<Change>) {
        sources.retain(|at| !self.groups[*at].is_busy);
        sources.sort_by_key(|at| Reverse((self.groups[*at].down, self.groups[*at].weight)));
        for source in sources {
            if !self.may_try() {
                break;
            }
            let heaviest = self.groups[source].shards.iter().max_by_key(|(weight, _)| *weight);
            // Skip a group that has become busy since the filter above: a group with a full member can be
            // chosen as the destination of an earlier move in this plan.
            let Some(&(weight, shard)) = heaviest.filter(|_| !self.groups[source].is_busy) else { continue };
            match self.least_cost(source, weight) {
                Some(least) => self.try_move(source, shard, least + self.margin(weight), changes),
                None => self.unplaced.push(shard.group),
            }
        }
    }

    /// Plans balancing moves. We only make moves whose gain per copied byte is close to the best one. The
    /// others wait even if the best move cannot start yet, because it may make them unnecessary.
    fn balance(&mut self, sources: Vec<Position>, changes: &mut Vec<Change>) {
        let mut ranked: Vec<_> =
            sources.into_iter().filter_map(|at| Some((self.best_rate(at)?, at))).collect();
        let best = ranked.iter().map(|(rate, _)| *rate).max().unwrap_or(0);
        let least_rate = best - (best / 4).min(self.margin(2));
        let is_good = |rate: Weight| rate >= least_rate;
        ranked.retain(|(rate, at)| is_good(*rate) && !self.groups[*at].is_busy);
        ranked.sort_by_cached_key(|&(rate, at)| {
            Reverse(((rate - best) / self.margin(1).max(1), self.pressure(&self.groups[at])))
        });
        for (_, source) in ranked {
            if !self.may_try() {
                break;
            }
            if !self.groups[source].is_busy
                && let Some(rate) = self.best_rate(source).filter(|rate| is_good(*rate))
                && let Some((weight, shard, least)) =
                    self.heaviest_at(source, rate - (rate / 8).min(self.margin(1) / 2))
            {
                // Accept a destination that is slightly worse than the best one, whose cost is `least`. The
                // limit stays negative, so the move still reduces the imbalance and balancing terminates.
                self.try_move(source, shard, least + self.margin(weight).min(-least / 4), changes);
            }
        }
    }

    /// The best gain per copied byte that a move out of `source` can achieve, or `None` if no move reduces
    /// the imbalance. We only try the lightest shard, because the cost is convex, so a heavier one cannot
    /// gain more per byte.
    fn best_rate(&mut self, source: Position) -> Option<Weight> {
        let weight = self.groups[source]
            .shards
            .iter()
            .map(|(weight, _)| *weight)
            .filter(|weight| *weight > 0)
            .min()?;
        self.least_cost(source, weight).filter(|cost| *cost < 0).map(|cost| rate(cost, weight))
    }

    /// The heaviest shard of `source` whose move gains at least `wanted` per byte, found by binary search.
    /// Returns its weight, the shard, and the cost of moving it to the best nodes.
    fn heaviest_at(&mut self, source: Position, wanted: Weight) -> Option<(Weight, &'a Shard, Weight)> {
        let mut shards = self.groups[source].shards.clone();
        shards.retain(|(weight, _)| *weight > 0);
        shards.sort_by_key(|(weight, _)| *weight);
        let good = shards.partition_point(|&(weight, _)| {
            self.least_cost(source, weight).is_some_and(|cost| cost < 0 && rate(cost, weight) >= wanted)
        });
        let (weight, shard) = shards[good.checked_sub(1)?];
        self.least_cost(source, weight).filter(|cost| *cost < 0).map(|cost| (weight, shard, cost))
    }

    /// The change in imbalance (the potential) if `weight` moved from `source` to the best nodes that accept
    /// it, even if they are busy with another import. `None` if there are too few such nodes.
    fn least_cost(&mut self, source: Position, weight: Weight) -> Option<Weight> {
        let Group { seats, replicas, .. } = &self.groups[source];
        let release = self.loads.cost(seats, -weight);
        self.loads.add(seats, -weight);
        let best = self.loads.lightest(*replicas, |seat| self.accepts(seat, source, weight));
        let cost = best.map(|best| release + self.loads.cost(&best, weight));
        self.loads.add(seats, weight);
        cost
    }

    /// Plans a move, if there is a destination that is free and costs at most `limit`.
    fn try_move(&mut self, source: Position, shard: &Shard, limit: Weight, changes: &mut Vec<Change>) {
        let weight = self.scale.weigh(shard);
        let limit = limit - self.loads.cost(&self.groups[source].seats, -weight);
        self.add(source, -weight);
        let destination = match self.destination(source, weight, limit) {
            Some(Destination::Existing(at)) => at,
            Some(Destination::New(seats)) => self.create(seats, changes),
            None => {
                self.failures += 1;
                return self.add(source, weight);
            }
        };
        self.add(destination, weight);
        self.groups[destination].seats.iter().for_each(|seat| self.is_importing[*seat] = true);
        [source, destination].into_iter().for_each(|at| self.groups[at].is_busy = true);
        self.moves += 1;
        changes.push(Change::Move {
            range: shard.range.clone(),
            from: shard.group,
            to: self.groups[destination].id,
        });
    }

    fn destination(&self, source: Position, weight: Weight, limit: Weight) -> Option<Destination> {
        let replicas = self.groups[source].replicas;
        let is_free = |seat: Seat| !self.is_importing[seat] && self.accepts(seat, source, weight);
        let is_cheap = |seats: &[Seat]| self.loads.cost(seats, weight) <= limit;
        let lightest = self.loads.lightest(replicas, is_free).filter(|seats| is_cheap(seats))?;
        let suitable = self.groups.iter().zip(0..).filter(|(group, _)| {
            !(group.is_misplaced || group.is_stuck || group.seats.iter().any(|seat| !is_free(*seat)))
                && group.replicas == replicas
                && is_cheap(&group.seats)
        });
        let Some((best, at)) = suitable.min_by_key(|(group, _)| (group.is_busy, self.pressure(group))) else {
            return Some(Destination::New(lightest));
        };
        // A group has only one leader, so nodes that share a lot of weight need several groups to spread the
        // leading. If the leader of `best` already leads much more than another member, create a second group
        // on the same nodes with that member as its leader.
        let leader = self.least_leading(&best.seats);
        let is_one_sided = self.led_by(best.leader) - self.led_by(leader) > self.led_share / 2;
        if is_one_sided
            && !self.groups.iter().any(|group| group.seats == best.seats && group.leader == leader)
        {
            return Some(Destination::New(best.seats.clone()));
        }
        // If the best group is busy with another move, wait for it. That is cheaper than running one more
        // Raft group.
        (!best.is_busy).then_some(Destination::Existing(at))
    }

    fn create(&mut self, seats: Vec<Seat>, changes: &mut Vec<Change>) -> Position {
        let (id, leader) = (self.next_group, self.least_leading(&seats));
        self.next_group = GroupId(id.0.saturating_add(1));
        let members = leader.into_iter().chain(seats.iter().copied().filter(|seat| Some(*seat) != leader));
        changes.push(Change::CreateGroup { id, members: members.map(|seat| self.loads.id(seat)).collect() });
        self.groups.push(Group { id, leader, replicas: seats.len(), seats, ..Group::default() });
        self.groups.len() - 1
    }

    /// Gives the group a new preferred leader if it lacks a usable one, or if its leader would still lead
    /// more weight than the new one after the change, by more than the tolerance.
    fn change_leader(&mut self, at: Position) -> Option<Change> {
        let Group { id, ref seats, leader: old, weight, .. } = self.groups[at];
        let new = self.least_leading(seats)?;
        if let Some(old) = old {
            if weight == 0 || self.led[old] - self.led[new] <= weight + self.goals.tolerance(self.led_share) {
                return None;
            }
            self.led[old] -= weight;
        }
        self.led[new] += weight;
        self.groups[at].leader = Some(new);
        Some(Change::SetLeader { group: id, leader: self.loads.id(new) })
    }

    fn add(&mut self, at: Position, weight: Weight) {
        let group = &mut self.groups[at];
        group.weight += weight;
        group.leader.into_iter().for_each(|seat| self.led[seat] += weight);
        self.loads.add(&group.seats, weight);
    }

    /// A tie-breaker between groups of equal cost, which grows with the surplus of the members and the weight
    /// that the leader leads. Shards move from high pressure to low pressure.
    fn pressure(&self, group: &Group<'_>) -> Weight {
        self.loads.surplus(&group.seats) + self.led_by(group.leader) * count(group.replicas)
    }

    fn least_leading(&self, seats: &[Seat]) -> Option<Seat> {
        seats.iter().copied().min_by_key(|seat| (self.is_full(*seat), self.led[*seat]))
    }

    fn is_full(&self, seat: Seat) -> bool {
        self.outlook.is_full(self.loads.id(seat))
    }

    fn led_by(&self, leader: Option<Seat>) -> Weight {
        leader.map_or(0, |seat| self.led[seat])
    }

    /// By how much a move of `weight` may cost more than the best possible one. This slack lets us reuse an
    /// existing group, or start now instead of waiting for the best nodes.
    const fn margin(&self, weight: Weight) -> Weight {
        self.loads.unit() * weight / 8
    }

    const fn may_try(&self) -> bool {
        self.moves < self.goals.max_moves && self.failures < FAILURES_MAX
    }
}

/// Converts the negative `cost` of moving `weight` into a positive gain per byte, rounded up.
const fn rate(cost: Weight, weight: Weight) -> Weight {
    (weight - 1 - cost) / weight
}
