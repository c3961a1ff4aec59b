//! Some groups are lost. An operator recovers, restores or gives up their shards, while calls fail and the rescue crashes.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::id::{GroupId, NodeId};
use quorate::replicated::StateMachine;
use quorate::replicated::backup::SourceVerdict;
use quorate::sharding::{
    Change, GroupAnswer, GroupQuery, Layout, MovePhase, Mover, MoverCall, NodeInfo, ShardMove,
};
use quorate_core::internal::sharding::{Claims, Remedy, Rescue, RescueStep};

use super::history::{ACKNOWLEDGED, Backup, GROUPS, History, NAMES, Replica, recent, writes_in};
use super::{after_each_step, furthest};
use crate::dice::Dice;
use crate::pure::{SHOW_INDEX, Shards, Texts, key, number};

const NOW: Duration = Duration::from_secs(1_800_000_000);
/// The node of all new groups.
const SPARE: NodeId = NodeId(9);
const CALLS_MAX: usize = 100;

// Seeds for cases that few histories reach. After a change of the generator, their reverts show whether they still do.
/// Only a deposed leader has imported the whole shard, and the backup has a later state of its group.
const UNCOMMITTED_IMPORT: u64 = 3215;
/// A lost group is the destination of one unfinished move, and the source of the next.
const CHAIN_OF_LOST_GROUPS: u64 = 624;
/// The same, and the order of the two shards decides whether both are rescued.
const ORDER_IN_A_CHAIN: u64 = 8410;
/// A shard has left the lost group and returned. Only the source of its first arrival still has a copy.
const RETURNED_SHARD: u64 = 3912;
/// The latest previous owner has dropped the shard, and the survivor of an earlier one has it.
const DROPPED_SHARD: u64 = 467;

#[test]
fn a_plan_names_a_source_with_more_writes() {
    after_each_step(200, &[UNCOMMITTED_IMPORT], |history, dice, case| {
        let loss = Loss::new(history, dice);
        let group = loss.groups[0];
        let mut claims = claims_of(&history.shards, &loss.layout, Some(group));
        loss.add_survivors(&mut claims);
        assert_eq!(claims.plan(Remedy::Recover).check(), Ok(()), "{case}");
        loss.backup.add_to(&mut claims);
        let recovery = claims.plan(Remedy::Recover);

        let mut claims = claims_of(&history.shards, &loss.layout, None);
        loss.backup.add_to(&mut claims);
        assert_eq!(claims.plan(Remedy::Restore).check(), Ok(()), "{case}");
        loss.add_survivors(&mut claims);
        let restore = claims.plan(Remedy::Restore);

        let lost = || NAMES.into_iter().filter(|name| loss.has_key(name));
        for name in lost().filter(|name| loss.recoverable(name).is_some()) {
            if loss.recoverable(name) > loss.restorable(name) {
                assert!(restore.check().is_err(), "{case}, key {name}: {restore}");
            } else if loss.recoverable(name) < loss.restorable(name) && history.owner(name) == group {
                assert!(recovery.check().is_err(), "{case}, key {name}: {recovery}");
            }
        }
        if lost().all(|name| loss.recoverable(name) > loss.backup.writes(name)) {
            assert_eq!(recovery.check(), Ok(()), "{case}: {recovery}");
        }
        if lost().all(|name| loss.recoverable(name) < loss.backup.writes(name)) {
            assert_eq!(restore.check(), Ok(()), "{case}: {restore}");
        }
    });
}

/// The recovery may refuse too: after an uncommitted import, the survivor and the backup are each newer for some keys.
#[test]
fn a_refused_restore_names_a_survivor_that_a_recovery_uses() {
    after_each_step(100, &[UNCOMMITTED_IMPORT, CHAIN_OF_LOST_GROUPS], |history, dice, case| {
        let loss = Loss::new(history, dice);
        let plan = |only, remedy| {
            let mut claims = claims_of(&history.shards, &loss.layout, only);
            loss.add_survivors(&mut claims);
            loss.backup.add_to(&mut claims);
            claims.plan(remedy)
        };
        let Err(refusal) = plan(None, Remedy::Restore).check() else { return };
        let recovery = plan(refusal.source.group, Remedy::Recover);
        let mut chosen = recovery.sources.iter().filter(|source| source.verdict == SourceVerdict::Chosen);
        assert!(chosen.any(|source| source.group == refusal.source.group), "{case}: {refusal}: {recovery}");
    });
}

#[test]
fn a_rescue_ends_with_the_newest_copy_of_each_key() {
    let rare = [CHAIN_OF_LOST_GROUPS, ORDER_IN_A_CHAIN, RETURNED_SHARD, DROPPED_SHARD];
    after_each_step(200, &rare, |history, dice, case| {
        let has_handover = history.shards.layout().moves().any(|task| task.phase != MovePhase::Copying);
        if !dice.one_in(if has_handover { 4 } else { 24 }) {
            return;
        }
        let loss = Loss::new(history, dice);
        let recovers = !dice.one_in(3);
        let restores = !dice.one_in(4);
        // With dice of its own, a rescue that takes other steps does not change the history.
        let mut fault_dice = Dice::new(dice.index(1 << 30) as u64);
        let mut site = Site::new(&loss, &mut fault_dice, case);
        if recovers {
            loss.groups.iter().for_each(|group| site.repeat(|shards| loss.recovery(shards, *group)));
        }
        if restores {
            site.repeat(|_| loss.restore());
        }
        for group in &loss.groups {
            site.repeat(|_| vec![Rescue::giving_up(*group, Texts::default(), NOW)]);
        }
        site.faults_left = 0;
        site.tidy(CALLS_MAX);

        for name in NAMES {
            let recovered = loss.recoverable(name).filter(|_| recovers);
            let rescued = recovered.or(loss.restorable(name).filter(|_| restores)).unwrap_or(0);
            let sessions = &history.sessions[name];
            site.assert_serves(name, if loss.has_key(name) { &sessions[..rescued] } else { sessions });
            assert_eq!(site.index(name) > NOW.as_micros(), loss.has_key(name), "{case}, key {name}");
        }
    });
}

/// The claims after the previous owners have replied.
fn claims_of(shards: &Shards, layout: &Layout, only: Option<GroupId>) -> Claims {
    let mut claims = Claims::of_lost_groups(layout, only);
    claims.ask_previous_owners(|owner, export| {
        match shards.clone().group(owner).query(GroupQuery::Export(export)) {
            GroupAnswer::Step(reply) => Some(reply),
            other => panic!("{other:?}"),
        }
    });
    claims
}

/// The lost groups, and the remaining copies.
struct Loss<'a> {
    history: &'a History,
    /// In the order of their recovery.
    groups: Vec<GroupId>,
    changes: Vec<Change>,
    layout: Layout,
    survivors: Vec<Replica>,
    backup: &'a Backup,
}

impl<'a> Loss<'a> {
    fn new(history: &'a History, dice: &mut Dice) -> Self {
        let mut groups = GROUPS.to_vec();
        dice.shuffle(&mut groups);
        groups.truncate(dice.pick(&[1, 2, 2, 3]));
        let mut changes = vec![Change::AddNode { id: SPARE, node: NodeInfo::new("spare") }];
        for node in groups.iter().map(|group| NodeId(group.0.into())) {
            changes.push(Change::SetDown { node, is_down: true });
            changes.push(Change::SetDraining { node, is_draining: true });
        }
        let mut layout = history.shards.layout().clone();
        changes.iter().for_each(|change| _ = layout.apply(change).unwrap());
        let survivors = history.survivors(dice);
        Self { history, groups, changes, layout, survivors, backup: recent(dice, &history.backups) }
    }

    fn has_key(&self, name: &str) -> bool {
        self.groups.contains(&self.history.owner(name))
    }

    /// The groups that have given the key to its owner, in a move that has not ended.
    fn previous_owners(&self, name: &str) -> impl Iterator<Item = GroupId> {
        let complete = self.layout.moves().filter(|task| matches!(task.phase, MovePhase::Complete(_)));
        let given =
            complete.filter(|task| task.to == self.history.owner(name) && task.range.contains(&key(name)));
        given.filter_map(|task| task.from)
    }

    fn writes_at_live_groups(&self, name: &str) -> Option<usize> {
        let live = self.previous_owners(name).filter(|group| !self.groups.contains(group));
        live.filter_map(|group| self.history.current(group).writes(name)).max()
    }

    /// The most writes to a lost key that a recovery can reach.
    fn recoverable(&self, name: &str) -> Option<usize> {
        let owners = self.previous_owners(name).chain([self.history.owner(name)]);
        let lost = owners.filter(|group| self.groups.contains(group));
        let survived = lost.filter_map(|group| furthest(&self.survivors, group)?.writes(name)).max();
        survived.max(self.writes_at_live_groups(name))
    }

    /// The most writes to a lost key that a restore can reach.
    fn restorable(&self, name: &str) -> Option<usize> {
        self.backup.writes(name).max(self.writes_at_live_groups(name))
    }

    /// Returns the survivors that `claims` has chosen, with their places.
    fn add_survivors(&self, claims: &mut Claims) -> Vec<(usize, &Replica)> {
        let mut chosen = Vec::new();
        for group in claims.groups() {
            let members = self.survivors.iter().filter(|it| it.group == group);
            let places: BTreeMap<_, _> = members.map(|it| (claims.list(it.source()), it)).collect();
            if let Some(place) = claims.best_replica(group) {
                claims.add_replica(place, group, &places[&place].state).unwrap();
                chosen.push((place, places[&place]));
            }
        }
        chosen
    }

    fn recovery(&self, shards: &Shards, group: GroupId) -> Vec<Rescue<Texts>> {
        let layout = shards.layout();
        let mut claims = claims_of(shards, layout, Some(group));
        let chosen = self.add_survivors(&mut claims);
        let copies = chosen.into_iter().map(|(place, it)| (it.group, (place, it.state.clone()))).collect();
        vec![Rescue::of_survivors(group, copies, Texts::default(), &claims, layout, NOW)]
    }

    fn restore(&self) -> Vec<Rescue<Texts>> {
        let is_of_this_cluster = true;
        let sections = self.backup.0.iter().cloned();
        sections
            .map(|(shards, it)| Rescue::from_backup(shards, it.state, is_of_this_cluster, NOW).unwrap())
            .collect()
    }
}

/// The cluster after the loss.
struct Site<'a> {
    shards: Shards,
    dice: &'a mut Dice,
    case: &'a str,
    faults_left: usize,
}

impl<'a> Site<'a> {
    fn new(loss: &Loss<'_>, dice: &'a mut Dice, case: &'a str) -> Self {
        let mut shards = loss.history.shards.clone();
        loss.changes.iter().for_each(|change| _ = shards.change(change.clone()).unwrap());
        Self { shards, faults_left: dice.pick(&[0, 2, 4]), dice, case }
    }

    fn has_fault(&mut self, period: u32) -> bool {
        let has_fault = self.faults_left > 0 && self.dice.one_in(period);
        self.faults_left -= usize::from(has_fault);
        has_fault
    }

    /// Repeats a command of the operator until none of its rescues crashes.
    fn repeat(&mut self, command: impl Fn(&Shards) -> Vec<Rescue<Texts>>) {
        while !command(&self.shards).into_iter().all(|rescue| self.carry_out(rescue)) {
            let calls = self.dice.index(6);
            self.tidy(calls);
        }
    }

    /// Returns false if the rescue crashes or gives up.
    fn carry_out(&mut self, mut rescue: Rescue<Texts>) -> bool {
        let faults_before = self.faults_left;
        while !self.has_fault(12) {
            let Ok(step) = rescue.next(self.shards.layout(), &[SPARE]) else {
                assert!(faults_before - self.faults_left > 1, "{}: the rescue gives up early", self.case);
                return false;
            };
            match step {
                RescueStep::Change(change) => {
                    if let Ok(epoch) = self.shards.change(change.clone())
                        && !self.has_fault(12)
                    {
                        rescue.on_changed(change, epoch);
                    }
                }
                RescueStep::Run(task) if self.has_fault(6) => {
                    let calls = self.dice.index(12);
                    self.run(&task, &mut rescue, calls);
                    if self.dice.one_in(2) {
                        return false;
                    }
                }
                RescueStep::Run(task) => self.run(&task, &mut rescue, CALLS_MAX),
                RescueStep::Done(rescued) => {
                    let mut lost = BTreeMap::new();
                    for shard in self.shards.layout().shards().filter(|shard| !self.is_live(shard.group)) {
                        *lost.entry(shard.group).or_default() += 1;
                    }
                    assert_eq!(rescued.lost, Vec::from_iter(lost), "{}", self.case);
                    return true;
                }
            }
        }
        false
    }

    /// Abandons the mover after this many `calls`.
    fn run(&mut self, task: &ShardMove, rescue: &mut Rescue<Texts>, calls: usize) {
        let layout = self.shards.layout().clone();
        let mut mover = rescue.mover(task).chunk_bytes(self.dice.pick(&[200, 9000]));
        for _ in 0..calls {
            let Some(call) = mover.call() else { break };
            match rescue.answer(task, &call, &layout) {
                Some(reply) => mover.on_group(reply),
                None => self.make_call(&mut mover),
            }
        }
        rescue.on_run(mover.call().is_none(), mover.obstacle());
    }

    /// The leaders of the live groups continue their moves. Only a rescue decides the move of a lost source.
    fn tidy(&mut self, calls: usize) {
        for task in Vec::from_iter(self.shards.layout().moves().cloned()) {
            if task.phase == MovePhase::Copying && task.from.is_some_and(|source| !self.is_live(source)) {
                continue;
            }
            let mut mover = Mover::new(task);
            (0..calls).for_each(|_| self.make_call(&mut mover));
        }
    }

    fn is_live(&self, group: GroupId) -> bool {
        self.shards.layout().is_available(group)
    }

    fn make_call(&mut self, mover: &mut Mover) {
        let is_reachable = match mover.call() {
            Some(MoverCall::Write(group, _) | MoverCall::Read(group, _)) => self.is_live(group),
            Some(MoverCall::Map(_)) => true,
            None => return,
        };
        if !is_reachable || self.has_fault(24) {
            mover.on_failure(self.shards.layout());
        } else if self.has_fault(24) {
            // The call runs, and its reply is lost.
            self.shards.step(&mut mover.clone());
            mover.on_failure(self.shards.layout());
        } else {
            self.shards.step(mover);
        }
    }

    fn owner(&self, name: &str) -> GroupId {
        self.shards.layout().shard(&key(name)).unwrap().group
    }

    /// Only its owner serves the key, with the writes of these sessions. A retry of the last one does not run again.
    fn assert_serves(&mut self, name: &str, sessions: &[u64]) {
        let owner = self.owner(name);
        let live: Vec<_> =
            self.shards.layout().groups().map(|(id, _)| id).filter(|id| self.is_live(*id)).collect();
        let read = |group| Some((group, writes_in(self.shards.read(group, &[name]).ok()?)));
        let served: Vec<_> = live.into_iter().filter_map(read).collect();
        assert_eq!(served, [(owner, sessions.len())], "{}, key {name}", self.case);
        if let Some(session) = sessions.last() {
            let response = self.shards.write(owner, name, ACKNOWLEDGED, number(*session, 0, 0));
            assert_eq!(response, Ok(ACKNOWLEDGED.repeat(sessions.len())), "{}, key {name}", self.case);
        }
    }

    fn index(&mut self, name: &str) -> u128 {
        self.shards.write(self.owner(name), name, SHOW_INDEX, None).unwrap().parse().unwrap()
    }
}
