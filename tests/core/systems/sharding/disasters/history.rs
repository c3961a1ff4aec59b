//! A random history of a cluster, with every replica, layout and backup that could survive it.

use std::collections::BTreeMap;

use quorate::id::{ClusterId, GroupId};
use quorate::raft::{Index, Position, Term};
use quorate::replicated::backup::RecoverySource;
use quorate::replicated::{ActiveLevel, StateMachine};
use quorate::sharding::{Change, Group, GroupCommand, KeyRange, Layout, Mover, MoverCall, Refusal};
use quorate_core::internal::sharding::{Claims, Cut};

use crate::dice::Dice;
use crate::pure::{A, B, C, Shards, Texts, founded, key, number};

/// Shards begin only at these keys, so each shard has one.
pub(super) const NAMES: [&str; 4] = ["", "b", "c", "d"];
pub(super) const GROUPS: [GroupId; 3] = [A, B, C];
/// The text of each acknowledged write.
pub(super) const ACKNOWLEDGED: &str = "+";
/// The text of a write that only a deposed leader has.
const UNCOMMITTED: &str = "?";

/// Prefers the last choices, since copies of a similar age are the hardest to rank.
pub(super) fn recent<'a, T>(dice: &mut Dice, choices: &'a [T]) -> &'a T {
    let window = dice.pick(&[2, 6, 20, usize::MAX]).min(choices.len());
    &choices[choices.len() - 1 - dice.index(window)]
}

/// A replica after its whole log.
#[derive(Clone)]
pub(super) struct Replica {
    pub(super) group: GroupId,
    pub(super) last: Position,
    /// The id of the latest move of which its log has a step.
    pub(super) last_move: u64,
    pub(super) state: Group<Texts>,
}

impl Replica {
    pub(super) fn owns(&self, name: &str) -> bool {
        self.state.owned().any(|range| range.contains(&key(name)))
    }

    /// The number of acknowledged writes to a key that it owns, or has imported with its whole shard.
    pub(super) fn writes(&self, name: &str) -> Option<usize> {
        let has_key = self.owns(name) || self.state.serves(&[key(name)]) == Err(Refusal::Paused);
        has_key.then(|| writes_in(self.state.state().query(vec![name.into()])))
    }

    pub(super) fn source(&self) -> RecoverySource {
        let mut source = RecoverySource::default();
        source.cluster = Some(ClusterId(1));
        source.group = Some(self.group);
        source.last = Some(self.last);
        source
    }
}

pub(super) fn writes_in(value: Option<String>) -> usize {
    value.unwrap_or_default().matches(ACKNOWLEDGED).count()
}

pub(super) fn contains(ranges: &[KeyRange], name: &str) -> bool {
    ranges.iter().any(|range| range.contains(&key(name)))
}

/// The sections of a backup.
#[derive(Clone, Default)]
pub(super) struct Backup(pub(super) Vec<(Vec<KeyRange>, Replica)>);

impl Backup {
    pub(super) fn section(&self, name: &str) -> Option<&Replica> {
        self.0.iter().find(|(shards, _)| contains(shards, name)).map(|(_, replica)| replica)
    }

    pub(super) fn writes(&self, name: &str) -> Option<usize> {
        self.section(name)?.writes(name)
    }

    /// Whether it has a later state of the group of `replica`.
    pub(super) fn supersedes(&self, replica: &Replica) -> bool {
        self.0.iter().any(|(_, snapshot)| snapshot.group == replica.group && snapshot.last > replica.last)
    }

    /// Returns the snapshot at each place.
    pub(super) fn add_to(&self, claims: &mut Claims) -> BTreeMap<usize, &Replica> {
        let mut places = BTreeMap::new();
        for (shards, snapshot) in &self.0 {
            if claims.concerns(shards) {
                let mut source = snapshot.source();
                source.group = None;
                source.is_backup = true;
                let place = claims.list(source);
                let is_of_this_cluster = true;
                claims.add_section(place, shards, &snapshot.state, is_of_this_cluster);
                places.insert(place, snapshot);
            }
        }
        places
    }
}

/// A backup that still takes its snapshots.
struct Attempt {
    cut: Cut,
    backup: Backup,
    acknowledged_before: [usize; NAMES.len()],
}

pub(super) struct History {
    pub(super) shards: Shards,
    /// The session of each acknowledged write, by key.
    pub(super) sessions: BTreeMap<&'static str, Vec<u64>>,
    /// Each state of each group, with those of deposed leaders. The last one is the current one.
    pub(super) replicas: BTreeMap<GroupId, Vec<Replica>>,
    pub(super) layouts: Vec<Layout>,
    pub(super) backups: Vec<Backup>,
    /// With the ids of their moves.
    movers: Vec<(u64, Mover)>,
    attempt: Option<Attempt>,
}

impl History {
    /// Three groups whose positions are unrelated. Each key has a write, and a backup exists.
    pub(super) fn new(dice: &mut Dice) -> Self {
        let mut shards = founded();
        shards.change(Change::Split { at: key("c") }).unwrap();
        let replicas = GROUPS.map(|group| {
            shards.group(group).set_level(ActiveLevel::new(2, group.0.into()));
            shards.limit(group, |limits| limits.max_dropped_keys = dice.pick(&[1, 100]));
            let last = Position { term: Term(dice.pick(&[1, 3, 9])), index: Index(dice.pick(&[1, 20, 900])) };
            let last_move = (group == A).into();
            (group, vec![Replica { group, last, last_move, state: shards.group(group).clone() }])
        });
        let mut history = Self {
            layouts: vec![Layout::default(), shards.layout().clone()],
            shards,
            sessions: BTreeMap::new(),
            replicas: replicas.into(),
            backups: Vec::new(),
            movers: Vec::new(),
            attempt: None,
        };
        NAMES.into_iter().for_each(|name| history.write(name));
        while history.backups.is_empty() {
            history.continue_backup();
        }
        history
    }

    pub(super) fn current(&self, group: GroupId) -> &Replica {
        self.replicas[&group].last().unwrap()
    }

    pub(super) fn owner(&self, name: &str) -> GroupId {
        self.shards.layout().shard(&key(name)).unwrap().group
    }

    /// Up to three replicas of each group, in any order.
    pub(super) fn survivors(&self, dice: &mut Dice) -> Vec<Replica> {
        let mut survivors = Vec::new();
        for replicas in self.replicas.values() {
            let count = dice.pick(&[0, 1, 1, 1, 2, 3]);
            survivors.extend((0..count).map(|_| recent(dice, replicas).clone()));
        }
        dice.shuffle(&mut survivors);
        survivors
    }

    pub(super) fn step(&mut self, dice: &mut Dice) {
        let name = dice.pick(&NAMES);
        match dice.index(32) {
            0 => _ = self.shards.change(Change::Split { at: key(name) }),
            1 => _ = self.shards.change(Change::Merge { at: key(name) }),
            2 => self.depose_leader(self.owner(name), name, dice),
            3..=6 => self.begin_move(name, dice),
            7..=13 => self.write(name),
            14..=18 => self.continue_backup(),
            _ => self.continue_move(dice),
        }
        if self.layouts.last().map(Layout::epoch) != Some(self.shards.layout().epoch()) {
            self.layouts.push(self.shards.layout().clone());
        }
    }

    /// The group has committed one entry.
    fn record(&mut self, group: GroupId, change: impl FnOnce(&mut Replica)) {
        let mut replica = Replica { state: self.shards.group(group).clone(), ..*self.current(group) };
        replica.last.index.0 += 1;
        change(&mut replica);
        self.replicas.entry(group).or_default().push(replica);
    }

    fn write(&mut self, name: &'static str) {
        let group = self.owner(name);
        let session = self.shards.log.len() as u64;
        if self.shards.write(group, name, ACKNOWLEDGED, number(session, 0, 0)).is_ok() {
            self.sessions.entry(name).or_default().push(session);
            self.record(group, |_| {});
        }
    }

    /// The old leader has the longer log. It ends with a write, and with the next step of a move, which never commit there.
    fn depose_leader(&mut self, group: GroupId, name: &str, dice: &mut Dice) {
        let mut deposed = self.current(group).clone();
        let command = (name.into(), UNCOMMITTED.into());
        deposed.state.apply(Index(1), GroupCommand::Write { command, number: None });
        deposed.last.index.0 += dice.pick(&[2, 500]);
        for (id, mover) in &self.movers {
            if let Some(MoverCall::Write(callee, step)) = mover.call()
                && callee == group
            {
                deposed.state.apply(Index(1), GroupCommand::Step(step));
                deposed.last_move = deposed.last_move.max(*id);
            }
        }
        self.record(group, |successor| successor.last.term.0 += 1);
        let replicas = self.replicas.entry(group).or_default();
        replicas.insert(replicas.len() - 1, deposed);
    }

    fn begin_move(&mut self, name: &str, dice: &mut Dice) {
        let shard = self.shards.layout().shard(&key(name)).unwrap();
        let change = Change::Move { range: shard.range.clone(), from: shard.group, to: dice.pick(&GROUPS) };
        if let Ok(epoch) = self.shards.change(change) {
            self.movers.push((epoch.0, self.shards.mover().chunk_bytes(dice.pick(&[200, 9000]))));
        }
    }

    /// A failed call can free the winner of a move. Later moves then overtake that move.
    fn continue_move(&mut self, dice: &mut Dice) {
        let Some((id, mut mover)) = self.movers.pop() else { return };
        let Some(call) = mover.call() else { return };
        match call {
            MoverCall::Map(Change::Complete(id)) if dice.one_in(4) => {
                _ = self.shards.change(Change::Undo(id));
            }
            MoverCall::Write(..) if dice.one_in(4) => mover.on_failure(self.shards.layout()),
            MoverCall::Write(group, _) => {
                if dice.one_in(6) {
                    self.movers.push((id, mover));
                    return self.depose_leader(group, dice.pick(&NAMES), dice);
                }
                self.shards.step(&mut mover);
                self.record(group, |replica| replica.last_move = replica.last_move.max(id));
            }
            _ => _ = self.shards.step(&mut mover),
        }
        self.movers.push((id, mover));
    }

    fn continue_backup(&mut self) {
        let layout = self.shards.layout();
        let Some(mut attempt) = self.attempt.take() else {
            let acknowledged_before = NAMES.map(|name| self.sessions[name].len());
            let cut = Cut::new(layout).ok();
            self.attempt = cut.map(|cut| Attempt { cut, backup: Backup::default(), acknowledged_before });
            return;
        };
        if let Some((group, shards)) = attempt.cut.sections().into_iter().nth(attempt.backup.0.len()) {
            attempt.backup.0.push((shards, self.current(group).clone()));
            self.attempt = Some(attempt);
        } else if attempt.cut.holds(layout) {
            for (name, writes) in NAMES.into_iter().zip(attempt.acknowledged_before) {
                assert!(attempt.backup.writes(name) >= Some(writes), "a backup lacks a write to {name}");
            }
            self.backups.push(attempt.backup);
        }
    }
}
