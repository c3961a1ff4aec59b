//! The properties, and one unsharded copy of the data to compare with.

use std::collections::BTreeMap;

use quorate::id::GroupId;
use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate::sharding::{
    Change, Goals, GroupAnswer, GroupCommand, GroupQuery, GroupResponse, Key, Layout, MapCommand,
    MapResponse, Measure, MovePhase, Shard, plan,
};
use quorate_check::spec::ensure;
use quorate_check::state_machine::{Property, View};

use super::actors::Actors;
use super::cluster::{Cluster, Command, GROUPS, KEYS, Op, Response, key};

const ONE_OWNER: &str = "only the owner in the map serves a key";
const LATEST: &str = "a read sees the last write";
pub(super) const TILES: &str = "the shards tile the key space";
const EPOCHS: &str = "a key has one owner in each epoch";
const DECIDED_ONCE: &str = "a move is decided once";
const WHOLE: &str = "a move completes only after the stop and the whole import";
const ENDS: &str = "a new mover ends every move, and leaves no stray key";
pub(super) const ONCE: &str = "a command runs at most once";
const SAME_RESPONSE: &str = "a retry gets the response of the run";
const ASCENDING: &str = "the index of a key ascends";
const HONEST: &str = "a command that is reported as not applied never runs";
const RESTS: &str = "the planner comes to rest";
pub(super) const NEWEST: &str = "an old route never replaces a newer one";

pub(super) const MOVED: &str = "a command runs at a destination";
pub(super) const RETRIED: &str = "a destination answers the retry of a command that ran at the source";
pub(super) const PAUSED: &str = "a write is paused";
pub(super) const DISCARDED: &str = "a move is undone after an import";
pub(super) const RETURNED: &str = "a shard returns to its first group";
pub(super) const IN_DOUBT: &str = "a command ends in doubt";
pub(super) const RENEWED: &str = "a client opens a new session";
pub(super) const FREED: &str = "a group is freed before its move ends";
pub(super) const RETIRED: &str = "a dead destination is retired";

type Checked = Result<(), &'static str>;

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Ghost {
    /// For each key: its value, and the index of its last command.
    keys: BTreeMap<u8, (Option<u32>, Index)>,
    /// For each command that has run: where, and its response.
    runs: BTreeMap<u32, (GroupId, Index)>,
    has_retried: bool,
}

impl Ghost {
    fn value(&self, name: u8) -> Option<u32> {
        self.keys.get(&name).and_then(|(value, _)| *value)
    }

    pub(super) fn observe(
        &mut self,
        [before, after]: [&Cluster; 2],
        command: &Command,
        response: &Response,
    ) -> Checked {
        match (command, response) {
            (Command::Group(id, GroupCommand::Write { command, .. }), Response::Group(response)) => {
                let has_run = before.group(*id).state().runs != after.group(*id).state().runs;
                self.observe_write(*id, command, response, has_run)?;
            }
            (
                Command::Map(MapCommand::Change(change)),
                Response::Map(MapResponse::Changed(Ok(_)), layout),
            ) => {
                self.observe_change(before, change, layout)?;
            }
            _ => {}
        }
        self.check_reads(after)?;
        self.check_end(after.clone())
    }

    fn observe_write(
        &mut self,
        id: GroupId,
        op: &Op,
        response: &GroupResponse<Index>,
        has_run: bool,
    ) -> Checked {
        let GroupResponse::Written(index) = *response else { return ensure(!has_run, HONEST) };
        if !has_run {
            let run =
                self.runs.get(&op.id).filter(|(_, response)| *response == index).ok_or(SAME_RESPONSE)?;
            self.has_retried |= run.0 != id;
            return Ok(());
        }
        ensure(self.runs.insert(op.id, (id, index)).is_none(), ONCE)?;
        op.keys.iter().try_for_each(|name| {
            let old = self.keys.insert(*name, ((!op.is_deletion).then_some(op.id), index));
            ensure(old.is_none_or(|(_, old)| old < index), ASCENDING)
        })
    }

    fn observe_change(&self, before: &Cluster, change: &Change, new: &Layout) -> Checked {
        let old = before.map.layout();
        ensure(is_tiled(new), TILES)?;
        for (old, new) in KEYS.map(key).iter().filter_map(|key| old.shard(key).zip(new.shard(key))) {
            ensure(old.epoch < new.epoch || (old.group, &old.range) == (new.group, &new.range), EPOCHS)?;
        }
        for decided in old.moves().filter(|it| it.phase != MovePhase::Copying) {
            ensure(new.shard_move(decided.id).is_none_or(|it| it.phase == decided.phase), DECIDED_ONCE)?;
        }
        if let Change::Forget(id) = change
            && old.shard_move(*id).is_some_and(|it| it.from.is_some())
        {
            ensure(comes_to_rest(new.clone()), RESTS)?;
        }
        if let Change::Complete(id) = change
            && let Some(task) = old.shard_move(*id)
        {
            for name in KEYS.into_iter().filter(|name| task.range.contains(&key(*name))) {
                let is_stopped = before.groups.iter().all(|group| group.serves(&[key(name)]).is_err());
                ensure(is_stopped && before.group(task.to).state().query(name) == self.value(name), WHOLE)?;
            }
        }
        Ok(())
    }

    /// Every linearizable read that is possible now.
    fn check_reads(&self, cluster: &Cluster) -> Checked {
        for (id, name) in GROUPS.into_iter().flat_map(|id| KEYS.map(|name| (id, name))) {
            if let GroupAnswer::Read(value) = cluster.group(id).query(GroupQuery::Read(name)) {
                ensure(cluster.map.layout().shard(&key(name)).is_some_and(|it| it.group == id), ONE_OWNER)?;
                ensure(value == self.value(name), LATEST)?;
            }
        }
        Ok(())
    }

    /// Liveness: whatever has happened, all keys are served again once the faults end.
    fn check_end(&self, mut cluster: Cluster) -> Checked {
        cluster.finish_moves();
        let layout = cluster.map.layout();
        ensure(layout.moves().count() == 0 && layout.groups().all(|(_, it)| it.moving.is_none()), ENDS)?;
        for (id, _) in layout.groups() {
            for name in KEYS {
                let (group, owner) = (cluster.group(id), layout.shard(&key(name)).map(|shard| shard.group));
                let is_served = group.serves(&[key(name)]).is_ok();
                ensure(
                    if owner == Some(id) { is_served } else { group.state().query(name).is_none() },
                    ENDS,
                )?;
            }
        }
        Ok(())
    }
}

/// Whether the planner stops, if all shards are equally heavy and cannot be split. Two such shards never balance three nodes.
fn comes_to_rest(mut layout: Layout) -> bool {
    const ROUNDS_MAX: usize = 16;
    let mut goals = Goals::default();
    goals.replicas = 1;
    let report = |shard: &Shard| Change::Report {
        group: shard.group,
        shards: vec![(shard.range.clone(), Measure::new(1, 1 << 20, None))],
    };
    (0..ROUNDS_MAX).any(|_| {
        let ends = layout.moves().flat_map(|it| [Change::Complete(it.id), Change::Forget(it.id)]);
        for change in ends.chain(layout.shards().map(report)).collect::<Vec<_>>() {
            // A move that is already decided is only forgotten.
            let _refused = layout.apply(&change);
        }
        let changes = plan(&layout, &goals).changes;
        for change in &changes {
            let _refused = layout.apply(change);
        }
        changes.is_empty()
    })
}

/// Whether each shard begins where the previous one ends, and the groups' sums agree with the shards.
pub(super) fn is_tiled(layout: &Layout) -> bool {
    let end = layout.shards().try_fold(Some(Key::default()), |start, shard| {
        let fits = start.as_ref() == Some(&shard.range.start) && shard.range.contains(&shard.range.start);
        (fits && layout.group(shard.group).is_some()).then(|| shard.range.end.clone())
    });
    let is_summed = layout.groups().all(|(id, group)| {
        let shards = layout.shards().filter(|shard| shard.group == id);
        let sums = layout.shards_of(id).fold((0, 0), |(count, weight), it| (count + 1, weight + it.weight));
        shards.eq(layout.shards_of(id)) && sums == (group.shards, group.weight)
    });
    (layout.shard_count() == 0 || end == Some(None)) && is_summed
}

pub(super) fn all() -> Vec<Property<Actors>> {
    let observed = [
        ONE_OWNER,
        LATEST,
        TILES,
        EPOCHS,
        DECIDED_ONCE,
        WHOLE,
        ENDS,
        ONCE,
        SAME_RESPONSE,
        ASCENDING,
        NEWEST,
        RESTS,
    ];
    let others = [
        Property::always(HONEST, |view: &View<'_, Actors>| {
            view.model.not_applied.iter().all(|id| !view.ghost.runs.contains_key(id))
        }),
        Property::sometimes(MOVED, |view: &View<'_, Actors>| {
            view.ghost.runs.values().any(|run| run.0 != GROUPS[0])
        }),
        Property::sometimes(RETRIED, |view: &View<'_, Actors>| view.ghost.has_retried),
        Property::sometimes(PAUSED, |view: &View<'_, Actors>| view.model.event == Some(PAUSED)),
        Property::sometimes(IN_DOUBT, |view: &View<'_, Actors>| view.model.event == Some(IN_DOUBT)),
        Property::sometimes(RENEWED, |view: &View<'_, Actors>| view.model.event == Some(RENEWED)),
        Property::sometimes(DISCARDED, |view: &View<'_, Actors>| {
            let mut undone = view.state.map.layout().moves().filter(|it| it.phase == MovePhase::Undone);
            undone.any(|it| view.state.group(it.to).state().table.range(&it.range).next().is_some())
        }),
        Property::sometimes(RETURNED, |view: &View<'_, Actors>| {
            view.state
                .map
                .layout()
                .moves()
                .any(|it| it.to == GROUPS[0] && it.from.is_some() && it.phase != MovePhase::Copying)
        }),
        Property::sometimes(FREED, |view: &View<'_, Actors>| {
            let layout = view.state.map.layout();
            layout
                .moves()
                .any(|it| it.from.and_then(|id| layout.group(id)).is_some_and(|it| it.moving.is_none()))
        }),
        Property::sometimes(RETIRED, |view: &View<'_, Actors>| view.state.map.layout().is_retired(GROUPS[1])),
    ];
    observed.into_iter().map(Property::observed).chain(others).collect()
}
