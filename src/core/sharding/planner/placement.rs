//! The groups: which shard moves where, which groups are created and retired, and who leads them.

use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;
use core::cmp::Reverse;

use super::loads::{Loads, Seat};
use super::outlook::{Need, Outlook};
use super::{Goals, Scale, Shortfall, Weight, count};
use crate::id::{GroupId, NodeId};
use crate::sharding::{Change, Layout, MovePhase, Shard};

/// Bounds the work of one plan: each attempt to move may examine all groups. While nothing moves, the first one succeeds.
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
    /// The weight that each node leads.
    led: Vec<Weight>,
    /// The mean of `led`.
    led_share: Weight,
    is_importing: Vec<bool>,
    /// The moves in flight that can end.
    moves: usize,
    /// The moves for which no destination was free.
    failures: usize,
    shortfalls: Vec<Shortfall>,
    /// The misplaced groups whose shards fit nowhere.
    unplaced: Vec<GroupId>,
}

#[derive(Default)]
struct Group<'a> {
    id: GroupId,
    /// The members that are up, in ascending order.
    seats: Vec<Seat>,
    /// `None` if the preferred leader is not up, or is full beside a member with room. Redirects name it.
    leader: Option<Seat>,
    /// The size of any group that its shards move to.
    replicas: usize,
    down: usize,
    weight: Weight,
    has_shards: bool,
    /// Its shards must leave.
    is_misplaced: bool,
    /// It is part of a move.
    is_busy: bool,
    /// It cannot be part of another move until a node returns or joins. Nothing waits for it.
    is_stuck: bool,
    /// The shards that may move.
    shards: Vec<(Weight, &'a Shard)>,
    /// The bytes of the largest of them. Unlike a weight, this counts no empty slots.
    max_bytes: u64,
    /// The full member that its next shard should leave.
    relieved: Option<Seat>,
}

/// A position in [`Placement::groups`].
type Position = usize;

enum Destination {
    Existing(Position),
    New(Vec<Seat>),
}

/// Reading the layout.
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

    /// The mean load once all groups are repaired. It determines the size of a shard, so it counts lost replicas too: otherwise a
    /// cluster that waits for a restore would have no load, and would be split into shards of the least weight.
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

    /// Names the shards that may move.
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
                // The group that retains the shard may have been freed.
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
    /// Appends its changes, and returns what it cannot achieve.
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
        // Repairs also balance, so what remains to be balanced is known only after them.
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

    /// Chooses a full member of the group that other nodes can relieve. Returns whether there is one.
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

    /// Whether a node may receive a shard of `source` with this weight, once it imports no other one.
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

    /// The groups that have lost the most replicas come first. Heavy shards come first, while there is the most room for them.
    fn repair(&mut self, mut sources: Vec<Position>, changes: &mut Vec<Change>) {
        sources.retain(|at| !self.groups[*at].is_busy);
        sources.sort_by_key(|at| Reverse((self.groups[*at].down, self.groups[*at].weight)));
        for source in sources {
            if !self.may_try() {
                break;
            }
            let heaviest = self.groups[source].shards.iter().max_by_key(|(weight, _)| *weight);
            // A group with a full member may have become a destination in this plan.
            let Some(&(weight, shard)) = heaviest.filter(|_| !self.groups[source].is_busy) else { continue };
            match self.least_cost(source, weight) {
                Some(least) => self.try_move(source, shard, least + self.margin(weight), changes),
                None => self.unplaced.push(shard.group),
            }
        }
    }

    /// Makes the moves that gain nearly as much for each byte as the best one. The others wait, even if the best one must wait
    /// too: it may make them needless.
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
                // `least` is negative, and so is this limit: the move lowers the potential.
                self.try_move(source, shard, least + self.margin(weight).min(-least / 4), changes);
            }
        }
    }

    /// The gain for each byte of the lightest shard, rounded up, if it is positive. No heavier shard gains more for each byte.
    fn best_rate(&mut self, source: Position) -> Option<Weight> {
        let weight = self.groups[source]
            .shards
            .iter()
            .map(|(weight, _)| *weight)
            .filter(|weight| *weight > 0)
            .min()?;
        self.least_cost(source, weight).filter(|cost| *cost < 0).map(|cost| rate(cost, weight))
    }

    /// A heavy shard that gains at least `wanted` for each byte, with its weight and its least cost.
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

    /// The change of the potential if `weight` moved to the best nodes, whether they are free or not.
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
        // A group has one leader. So nodes that share much weight need a group for each of them.
        let leader = self.least_leading(&best.seats);
        let is_one_sided = self.led_by(best.leader) - self.led_by(leader) > self.led_share / 2;
        if is_one_sided
            && !self.groups.iter().any(|group| group.seats == best.seats && group.leader == leader)
        {
            return Some(Destination::New(best.seats.clone()));
        }
        // Waiting for a group is cheaper than running another one.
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

    /// Replaces a leader that is not up, or that would still lead more than its successor.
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

    /// Decides between groups of equal cost: shards leave a high pressure, and go to a low one.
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

    /// How much more than the least cost a move may have, in order to use an existing group or to start now.
    const fn margin(&self, weight: Weight) -> Weight {
        self.loads.unit() * weight / 8
    }

    const fn may_try(&self) -> bool {
        self.moves < self.goals.max_moves && self.failures < FAILURES_MAX
    }
}

/// The gain for each byte of a negative cost, rounded up.
const fn rate(cost: Weight, weight: Weight) -> Weight {
    (weight - 1 - cost) / weight
}
