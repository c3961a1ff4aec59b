//! Which source has the newest copy of each key. Surviving replicas and backups are of different ages, so several may claim a key.
//!
//! Suppose that A has given a key to B, directly or not, and an old replica of A still claims it. The key left A in the last move
//! that this replica has seen, or in a later one. B has seen that move, or a later one. So the higher move wins. If both have seen the
//! same move last, the replica of A is still its source. Two claims that agree in all this are of one group, and their positions decide.
//!
//! A deposed leader may have seen a move only by an entry that never committed. So a replica ranks below each backup of its own
//! group that has a later position, except for a shard that it has imported whole.

mod holders;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::vec::Vec;
use core::cmp::{Ordering, Reverse};

use crate::id::GroupId;
use crate::replicated::backup::{RecoveryPlan, RecoverySource, SourceVerdict};
use crate::sharding::member::Role;
use crate::sharding::ranges::Ranges;
use crate::sharding::step::{Cursor, Reply, Scan};
use crate::sharding::{Export, Group, KeyRange, Keyed, Layout, MoveId, Obstacle, ShardMove, StepReply};
use holders::Holder;
pub use holders::{SILENT_MEMBER, members_left};

/// The sources of a recovery of shards. The *place* of a source is the number of those that were listed before it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Claims {
    /// The keys in question.
    scope: Vec<KeyRange>,
    /// The keys that the replicas of each lost group may supply. Empty after the loss of the map.
    groups: BTreeMap<GroupId, Vec<KeyRange>>,
    saved: Layout,
    named: Vec<GroupId>,
    retired: BTreeSet<GroupId>,
    sources: Vec<RecoverySource>,
    claims: Vec<Claim>,
    /// The running groups that have given a shard to a lost one, by their places.
    previous_owners: BTreeMap<usize, (GroupId, MoveId)>,
    /// The lost group in question. `None` means all.
    only: Option<GroupId>,
    holders: BTreeSet<Holder>,
    /// The holders that have not answered, as a refusal describes them.
    silent: BTreeMap<Holder, RecoverySource>,
}

/// The command, which decides on the sources that are used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Remedy {
    /// All but a backup.
    Recover,
    /// All but the survivors.
    Restore,
    /// All.
    Salvage,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Claim {
    place: usize,
    ranges: Vec<KeyRange>,
    /// `None` for a backup of the cluster from which this one was restored.
    handover: Option<(MoveId, Handover)>,
    /// The replica takes part in that move, perhaps by an entry that never committed.
    is_in_move: bool,
    /// The same for all copies of one group. `None` if it is unknown.
    lineage: Option<u64>,
}

/// How far a copy has come in its last move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Handover {
    Offered,
    /// It has every write up to the stop of the source, even if the move was undone later.
    Whole,
    Settled,
}

impl Claims {
    /// For all keys, after the loss of the map. A replica claims no key that its group has given away according to the `saved`
    /// layout, unless the operator has `named` that group.
    pub fn of_all_keys(saved: Layout, named: Vec<GroupId>) -> Self {
        Self { scope: [KeyRange::all()].into(), saved, named, ..Self::default() }
    }

    /// For the keys of the lost group `only`, or of all lost groups. They include a shard that has just moved between two lost
    /// groups: the recovery of either group deletes what may be its last copy.
    pub fn of_lost_groups(layout: &Layout, only: Option<GroupId>) -> Self {
        let is_meant = |group| only.is_none_or(|only| only == group) && layout.is_lost(group);
        let mut claims = Self { only, ..Self::default() };
        for (group, _) in layout.groups().filter(|(group, _)| is_meant(*group)) {
            claims.groups.insert(group, layout.shards_of(group).map(|shard| shard.range.clone()).collect());
        }
        let arrivals = || layout.moves().filter(|task| layout.awaits_rescue(task));
        // Taking the shard from its destination ends a later move out of that group, which may lead to another lost one.
        let mut concerned: BTreeSet<_> = claims.groups.keys().copied().collect();
        for task in arrivals() {
            if task.from.is_some_and(|from| concerned.contains(&from)) {
                concerned.insert(task.to);
            }
        }
        // The shard may have left its destination, and returned from a third group. So all moves into that destination count.
        for task in arrivals().filter(|task| concerned.contains(&task.to)) {
            let Some(from) = task.from else { continue };
            let ranges: Vec<_> = layout.keys_at_destination(task).collect();
            if layout.is_lost(from) {
                for group in [from, task.to] {
                    claims.groups.entry(group).or_default().extend(ranges.iter().cloned());
                }
            } else {
                claims.add_previous_owner(task, from, ranges);
            }
        }
        claims.scope = claims.groups.values().flatten().cloned().collect();
        claims.add_holders(layout);
        claims
    }

    /// Ends the claim of each previous owner that has dropped its shard, so that it hides no other source. `read` returns the reply of
    /// a group. An owner without a reply retains its claim, and remains [silent](Self::check_answers).
    pub fn ask_previous_owners(&mut self, mut read: impl FnMut(GroupId, Export) -> Option<StepReply>) {
        for (&place, &(owner, id)) in &self.previous_owners {
            // The cursor is beyond all keys and writes, so the reply has none.
            let cursor = Cursor { scan: Scan::Done, journal: u64::MAX };
            let Some(reply) = read(owner, Export { id, cursor, max_bytes: 0 }) else { continue };
            self.silent.remove(&Holder::Source(owner, id));
            if matches!(reply, StepReply(Reply::Ended)) {
                self.claims.retain(|claim| claim.place != place);
                self.sources[place].remark = Some(format!("it has dropped the shard of {id}"));
            }
        }
    }

    /// The lost groups whose survivors are sources.
    pub fn groups(&self) -> Vec<GroupId> {
        self.groups.keys().copied().collect()
    }

    /// Lists a source that claims no keys yet, and returns its place.
    pub fn list(&mut self, mut source: RecoverySource) -> usize {
        if source.last.is_some() {
            source.verdict = SourceVerdict::NotNewer;
        }
        let place = self.sources.len();
        self.sources.push(source);
        place
    }

    /// The place of the replica of `group` that has come furthest. Among equal ones, it is the first.
    pub fn best_replica(&self, group: GroupId) -> Option<usize> {
        let is_replica = |source: &RecoverySource| source.group == Some(group) && source.last.is_some();
        let replicas = self.sources.iter().enumerate().filter(|(_, source)| is_replica(source));
        replicas
            .reduce(|best, next| if next.1.is_ahead_of(best.1) { next } else { best })
            .map(|(place, _)| place)
    }

    /// Lets the replica at `place` claim its keys, if it is the best one of `group` so far. The error is why its shards could never be
    /// restored.
    pub fn add_replica<S: Keyed>(
        &mut self,
        place: usize,
        group: GroupId,
        state: &Group<S>,
    ) -> Result<(), Obstacle> {
        if self.best_replica(group) != Some(place) {
            return Ok(());
        }
        self.claims.retain(|claim| self.sources[claim.place].group != Some(group));
        let head = &state.member.head;
        let scope = self.scope_of(group, head.last_move);
        let owned = common(state.owned(), &scope);
        let imported = common(state.member.whole_import().into_iter(), &scope);
        let has_keys = !owned.is_empty() || !imported.is_empty();

        let mut retained = Ranges::default();
        owned.iter().for_each(|range| retained.add(range.clone()));
        self.retired.remove(&group);
        if self.groups.is_empty() && !state.owned().all(|range| retained.covers(range)) {
            self.retired.insert(group);
        }

        let is_in_move = matches!(head.role, Role::Source(_) | Role::Destination(_));
        let lineage = state.member.lineage;
        self.claims.extend([
            Claim { place, ranges: owned, handover: Some(handover(state)), is_in_move, lineage },
            Claim {
                place,
                ranges: imported,
                handover: Some((head.last_move, Handover::Whole)),
                is_in_move: false,
                lineage,
            },
        ]);
        head.obstacle.filter(|_| has_keys).map_or(Ok(()), Err)
    }

    /// The groups whose best replica has keys that it may not claim after the loss of the map.
    pub fn retired(&self) -> Vec<GroupId> {
        self.retired.iter().copied().collect()
    }

    /// Whether any key of these shards is in question.
    pub fn concerns(&self, shards: &[KeyRange]) -> bool {
        !common(shards.iter(), &self.scope).is_empty()
    }

    /// Lets the section of a backup at `place` claim its `shards`.
    pub fn add_section<S: Keyed>(
        &mut self,
        place: usize,
        shards: &[KeyRange],
        state: &Group<S>,
        is_of_this_cluster: bool,
    ) {
        let handover = is_of_this_cluster.then(|| handover(state));
        self.claims.push(Claim {
            place,
            ranges: common(shards.iter(), &self.scope),
            handover,
            is_in_move: false,
            lineage: state.member.lineage.filter(|_| is_of_this_cluster),
        });
    }

    /// The keys that `remedy` takes from the source at each place.
    pub fn settle(&self, remedy: Remedy) -> BTreeMap<usize, Vec<KeyRange>> {
        let mut ranked = self.ranked(remedy);
        ranked.retain(|claim| self.is_used(claim, remedy));
        share_out(&ranked)
    }

    /// A replica that wins against the backup, although it may be older. A salvage must refuse it.
    pub fn incomparable(&self) -> Option<&RecoverySource> {
        let replica = self.claims.iter().find_map(|section| self.doubtful_rival(section))?;
        self.sources.get(replica.place)
    }

    pub fn plan(&self, remedy: Remedy) -> RecoveryPlan {
        let mut sources = self.sources.clone();
        let chosen = self.settle(remedy);
        let ranked = self.ranked(remedy);
        for source in
            sources.iter_mut().filter(|it| it.group.is_some_and(|group| self.retired.contains(&group)))
        {
            source.verdict = SourceVerdict::Retired;
            source.remark.get_or_insert_with(|| "the keys that its group has given away are skipped".into());
        }
        for (place, won) in share_out(&ranked) {
            let overlaps = |ranges: &[KeyRange]| !common(won.iter(), ranges).is_empty();
            let replaces_chosen = chosen.values().any(|ranges| overlaps(ranges));
            sources[place].verdict =
                if replaces_chosen { SourceVerdict::Newer } else { SourceVerdict::Complement };
            for older in ranked.iter().filter(|claim| overlaps(&claim.ranges)) {
                sources[older.place].precede(&self.sources[place]);
            }
        }
        for section in ranked.iter().filter(|claim| self.doubtful_rival(claim).is_some()) {
            let source = &mut sources[section.place];
            source.remark =
                Some("it may be newer than a replica of an earlier term that took part in a move".into());
            if source.verdict != SourceVerdict::Newer {
                source.verdict = SourceVerdict::Uncertain;
            }
        }
        for (place, _) in self.silent_sources() {
            sources[place].verdict = SourceVerdict::Uncertain;
        }
        for place in chosen.keys() {
            if sources[*place].verdict != SourceVerdict::Uncertain {
                sources[*place].verdict = SourceVerdict::Chosen;
            }
        }
        sources.sort_by_key(|source| (source.is_backup, source.group));
        RecoveryPlan { sources }
    }

    fn add_previous_owner(&mut self, task: &ShardMove, from: GroupId, ranges: Vec<KeyRange>) {
        let place = self.list(RecoverySource {
            name: format!("{from}"),
            remark: Some(format!(
                "it runs, and is asked for the shard that it gave to {} in {}",
                task.to, task.id
            )),
            verdict: SourceVerdict::NotNewer,
            ..RecoverySource::default()
        });
        self.previous_owners.insert(place, (from, task.id));
        self.claims.push(Claim {
            place,
            ranges,
            handover: Some((task.id, Handover::Whole)),
            is_in_move: false,
            lineage: None,
        });
    }

    /// The keys that a replica of `group` may claim.
    fn scope_of(&self, group: GroupId, last_move: MoveId) -> Vec<KeyRange> {
        if let Some(ranges) = self.groups.get(&group) {
            return ranges.clone();
        }
        if self.saved.epoch().0 < last_move.0 || self.named.contains(&group) {
            return self.scope.clone();
        }
        let moving = self.saved.moves().filter(|task| task.to == group || task.from == Some(group));
        let owned = self.saved.shards_of(group).map(|shard| &shard.range);
        let mut scope = Ranges::default();
        for range in owned.chain(moving.map(|task| &task.range)) {
            scope.gaps_in(range).into_iter().for_each(|gap| scope.add(gap));
        }
        scope.0.entries().map(|(_, range)| range).collect()
    }

    /// The handover of `claim`, but at most that of a later copy of its group.
    fn rank(&self, claim: &Claim) -> Option<(MoveId, Handover)> {
        // A whole import has the writes of its source, even if its last entry never committed.
        if matches!(claim.handover, Some((_, Handover::Whole))) {
            return claim.handover;
        }
        let is_later_copy = |other: &&Claim| {
            claim.lineage.is_some()
                && other.lineage == claim.lineage
                && self.sources[other.place].is_ahead_of(&self.sources[claim.place])
        };
        let mut later = self.claims.iter().filter(is_later_copy);
        if self.sources[claim.place].is_backup {
            // It must still outrank the source of its last move. The first claim of a replica is for the keys that it owns.
            return later.next().map_or(claim.handover, |owned| claim.handover.min(owned.handover));
        }
        later
            .map(|other| other.handover.map(|(id, _)| (id, Handover::Offered)))
            .fold(claim.handover, Ord::min)
    }

    /// A replica that may be a deposed leader of the group of `section`, which only seems to have seen a later move.
    fn doubtful_rival(&self, section: &Claim) -> Option<&Claim> {
        if !self.sources[section.place].is_backup || section.handover.is_none() {
            return None;
        }
        let term = |claim: &Claim| self.sources[claim.place].last.map(|last| last.term);
        let unknown = self.claims.iter().filter(|claim| claim.lineage.is_none() || section.lineage.is_none());
        unknown
            .filter(|claim| {
                claim.is_in_move && claim.handover > section.handover && term(claim) < term(section)
            })
            .find(|replica| !common(replica.ranges.iter(), &section.ranges).is_empty())
    }

    fn is_used(&self, claim: &Claim, remedy: Remedy) -> bool {
        let source = &self.sources[claim.place];
        match remedy {
            Remedy::Recover => !source.is_backup,
            Remedy::Restore => source.group.is_none(),
            Remedy::Salvage => true,
        }
    }

    /// The newest claim is first. Among equal ones, it is one that `remedy` uses.
    fn ranked(&self, remedy: Remedy) -> Vec<&Claim> {
        let is_ahead =
            |one: &Claim, other: &Claim| self.sources[one.place].is_ahead_of(&self.sources[other.place]);
        let by_position =
            |one: &Claim, other: &Claim| -> Ordering { is_ahead(other, one).cmp(&is_ahead(one, other)) };
        let mut claims: Vec<_> = self.claims.iter().map(|claim| (self.rank(claim), claim)).collect();
        claims.sort_by_key(|(_, claim)| Reverse(self.is_used(claim, remedy)));
        claims.sort_by(|(rank, one), (other_rank, other)| {
            other_rank.cmp(rank).then_with(|| by_position(one, other))
        });
        claims.into_iter().map(|(_, claim)| claim).collect()
    }
}

const fn handover<S>(state: &Group<S>) -> (MoveId, Handover) {
    let head = &state.member.head;
    (head.last_move, if matches!(head.role, Role::Source(_)) { Handover::Offered } else { Handover::Settled })
}

fn common<'a>(ranges: impl Iterator<Item = &'a KeyRange>, others: &[KeyRange]) -> Vec<KeyRange> {
    ranges.flat_map(|range| others.iter().filter_map(|other| other.intersection(range))).collect()
}

/// Gives each key to the first claim that has it.
fn share_out(claims: &[&Claim]) -> BTreeMap<usize, Vec<KeyRange>> {
    let mut taken = Ranges::default();
    let mut won = BTreeMap::<_, Vec<_>>::new();
    for claim in claims {
        for range in &claim.ranges {
            for gap in taken.gaps_in(range) {
                taken.add(gap.clone());
                won.entry(claim.place).or_default().push(gap);
            }
        }
    }
    won
}
