//! Decides which source has the newest copy of each key in a disaster recovery. A *source* is a surviving
//! replica, a section of a backup, or a running previous owner. It *claims* the keys that it holds. Sources
//! are of different ages, so several may claim the same key.
//!
//! Log positions of different groups cannot be compared, so we rank claims by the last move that each copy
//! has seen. Suppose that group A has given a key to B, directly or not, and an old replica of A still claims
//! it. The key left A in the last move that this replica has seen, or in a later one. B has seen that move,
//! or a later one. So the higher move id wins. If the ids are equal, the replica of A is still the source of
//! that move, and ranks lower for that reason. Claims that tie on both counts come from the same group, so
//! their log positions decide.
//!
//! There is one exception. A deposed leader may have seen a move only through an entry that never committed.
//! So a replica ranks below any backup that has a later log position and is known to come from the same
//! group, except for a shard that the replica has imported completely.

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

/// The sources of a recovery, and the keys that each one claims. A source is identified by its *place*, which
/// is its index in `sources`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Claims {
    /// The keys that are being recovered.
    scope: Vec<KeyRange>,
    /// For each lost group, the keys that its replicas may supply. Empty in a salvage after the loss of the
    /// map.
    groups: BTreeMap<GroupId, Vec<KeyRange>>,
    saved: Layout,
    named: Vec<GroupId>,
    retired: BTreeSet<GroupId>,
    sources: Vec<RecoverySource>,
    claims: Vec<Claim>,
    /// The groups that are not lost and have moved a shard into a lost group, with that move, keyed by their
    /// index in `sources`.
    previous_owners: BTreeMap<usize, (GroupId, MoveId)>,
    /// The lost group that is being recovered. `None` means all lost groups.
    only: Option<GroupId>,
    holders: BTreeSet<Holder>,
    /// The holders (see `holders.rs`) that have not answered, each with its description for the error
    /// message.
    silent: BTreeMap<Holder, RecoverySource>,
}

/// The recovery command that the operator runs. It determines which sources may supply keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Remedy {
    /// Uses survivors and previous owners, but no backup.
    Recover,
    /// Uses the backup and previous owners, but no survivors.
    Restore,
    /// Uses every source.
    Salvage,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Claim {
    place: usize,
    ranges: Vec<KeyRange>,
    /// The last move that this copy has seen, and how far it got in it. Claims are ranked by this. `None` for
    /// a backup of another cluster, whose move ids cannot be compared with ours, so it ranks lowest.
    handover: Option<(MoveId, Handover)>,
    /// Whether the replica is still the source or the destination of that move. The entry that made it so may
    /// never have committed.
    is_in_move: bool,
    /// Identifies the group: all copies of one group have the same value. `None` if it is unknown.
    lineage: Option<u64>,
}

/// How far a copy has come in its last move. For the same move, a later variant has the newer data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Handover {
    Offered,
    /// The copy has every write up to the moment when the source stopped serving, even if the move was undone
    /// later.
    Whole,
    Settled,
}

impl Claims {
    /// Starts a salvage of all keys after the loss of the map. A replica may not claim keys that its group
    /// has given away according to the `saved` layout, unless the operator has `named` that group as a
    /// source.
    pub fn of_all_keys(saved: Layout, named: Vec<GroupId>) -> Self {
        Self { scope: [KeyRange::all()].into(), saved, named, ..Self::default() }
    }

    /// Starts a recovery of the lost group `only`, or of all lost groups. This also covers any shard that has
    /// just moved between two lost groups, because recovering either group deletes what may be the last copy
    /// of that shard.
    pub fn of_lost_groups(layout: &Layout, only: Option<GroupId>) -> Self {
        let is_meant = |group| only.is_none_or(|only| only == group) && layout.is_lost(group);
        let mut claims = Self { only, ..Self::default() };
        for (group, _) in layout.groups().filter(|(group, _)| is_meant(*group)) {
            claims.groups.insert(group, layout.shards_of(group).map(|shard| shard.range.clone()).collect());
        }
        let arrivals = || layout.moves().filter(|task| layout.awaits_rescue(task));
        // To rescue a shard from a group, we must first end that group's move to another lost group, if it
        // has one. So the recovery also affects that destination, and so on along the chain.
        let mut concerned: BTreeSet<_> = claims.groups.keys().copied().collect();
        for task in arrivals() {
            if task.from.is_some_and(|from| concerned.contains(&from)) {
                concerned.insert(task.to);
            }
        }
        // Consider every unfinished move into an affected group. A shard may have left that group and come
        // back from a third one, so it can have several previous owners.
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

    /// Asks each previous owner, through `read`, whether it still has the shard that it gave away. If it has
    /// dropped the shard, we remove its claim, which would otherwise outrank sources that do have the keys.
    /// An owner that does not reply keeps its claim, and remains [silent](Self::check_answers).
    pub fn ask_previous_owners(&mut self, mut read: impl FnMut(GroupId, Export) -> Option<StepReply>) {
        for (&place, &(owner, id)) in &self.previous_owners {
            // We only want to know whether the group is still the source of this move. A cursor past the end
            // of the scan and the journal gets a reply without any data.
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

    /// Adds a source that claims no keys yet, and returns its index in `sources` (its place).
    pub fn list(&mut self, mut source: RecoverySource) -> usize {
        if source.last.is_some() {
            source.verdict = SourceVerdict::NotNewer;
        }
        let place = self.sources.len();
        self.sources.push(source);
        place
    }

    /// The place of the replica of `group` with the most advanced log. On a tie, the one listed first wins.
    pub fn best_replica(&self, group: GroupId) -> Option<usize> {
        let is_replica = |source: &RecoverySource| source.group == Some(group) && source.last.is_some();
        let replicas = self.sources.iter().enumerate().filter(|(_, source)| is_replica(source));
        replicas
            .reduce(|best, next| if next.1.is_ahead_of(best.1) { next } else { best })
            .map(|(place, _)| place)
    }

    /// Lets the replica at `place` claim its keys, if it is the best replica of `group` so far. Fails if it
    /// has keys to recover but its application cannot move shards.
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

    /// In a salvage: the groups whose best replica holds keys that we skip, because the saved layout shows
    /// that the group has given them away.
    pub fn retired(&self) -> Vec<GroupId> {
        self.retired.iter().copied().collect()
    }

    /// Whether these shards contain any key that is being recovered.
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

    /// Assigns each key to the newest source that `remedy` may use. Returns the assigned ranges by place.
    pub fn settle(&self, remedy: Remedy) -> BTreeMap<usize, Vec<KeyRange>> {
        let mut ranked = self.ranked(remedy);
        ranked.retain(|claim| self.is_used(claim, remedy));
        share_out(&ranked)
    }

    /// Returns a replica that outranks the backup although it may really be older (see `doubtful_rival`). A
    /// salvage must fail in that case instead of guessing.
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

    /// The keys that a replica of `group` may claim. In a salvage, these are the keys that the saved layout
    /// links to the group, unless the replica's `last_move` shows that it is newer than that layout.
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

    /// The rank of `claim`, which is normally its `handover`. But a replica may have seen its last move only
    /// through an entry that never committed. So if a copy of the same group has a later log position, we
    /// lower the replica to at most `Offered` in that copy's last move, and the later copy wins.
    fn rank(&self, claim: &Claim) -> Option<(MoveId, Handover)> {
        // A complete import keeps its rank. It holds all writes of the move's source, whether or not its last
        // entry committed.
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
            // Don't lower a backup to `Offered`, or an old replica of the source of its last move could beat
            // it. Only cap it at the rank of the later replica, which then wins by log position. `next` finds
            // the claim for the keys that this replica owns, because `add_replica` lists that one first.
            return later.next().map_or(claim.handover, |owned| claim.handover.min(owned.handover));
        }
        later
            .map(|other| other.handover.map(|(id, _)| (id, Handover::Offered)))
            .fold(claim.handover, Ord::min)
    }

    /// Finds a replica that outranks the backup's `section` only by a move that may never have committed. It
    /// has an earlier term, so it may be a deposed leader of the same group, but without a `lineage` on both
    /// sides we cannot tell.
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

    /// All claims, newest first. Among equally new claims, those that `remedy` may use come first.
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

/// Assigns each key to the first of `claims` that contains it. Returns the assigned ranges by place.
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
