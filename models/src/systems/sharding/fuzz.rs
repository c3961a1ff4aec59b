//! The fuzz targets: the worlds, any changes of the map, any steps of a group, moves, backups, restores, calls, failure detection, and the planner.

mod backup_file;
mod calls;
mod captures;
mod health;
mod moves;
mod planner;
mod reports;
mod restores;

use arbitrary::{Result, Unstructured};
use quorate::id::{GroupId, NodeId};
use quorate::raft::Index;
use quorate::replicated::{PartOf, StateMachine};
use quorate::sharding::{
    Change, GroupAnswer, GroupCommand, GroupLimits, GroupQuery, GroupResponse, Key, KeyRange, Layout,
    MapCommand, MapResponse, Measure, MoveId, Mover, MoverCall, Router,
};
use quorate::wire::Encoding;
use quorate_check::fuzz::{Outcome, Target, one_of};
use quorate_check::spec::ensure;
use quorate_check::state_machine::{self, SNAPSHOTS_PRESERVE_BEHAVIOUR};

use super::actors::Actors;
use super::cluster::{Cluster, GROUPS, Op, key};
use super::properties::{TILES, is_tiled};
use super::{arrivals, disasters, identity, keeper, operator, steward};

pub use health::health;
pub use moves::moves;
pub use planner::planner;
pub use restores::restores;

/// The fuzz targets.
#[must_use]
#[inline]
pub fn targets() -> &'static [Target] {
    &[
        ("sharding_calls", calls),
        ("sharding_disasters", disasters),
        ("sharding_group", group),
        ("sharding_health", health),
        ("sharding_map", map),
        ("sharding_moves", moves),
        ("sharding_node", node),
        ("sharding_planner", planner),
        ("sharding_restores", restores),
        ("sharding_world", world),
    ]
}

/// Fuzzes the world.
///
/// # Errors
/// The violated property.
pub fn world(bytes: &[u8]) -> Outcome {
    state_machine::fuzz::<Actors>(bytes)
}

/// Walks through a world of the decisions of a node. The first byte selects the model.
///
/// # Errors
/// The violated property.
#[inline]
pub fn node(bytes: &[u8]) -> Outcome {
    let models = [
        state_machine::fuzz::<arrivals::Arrivals>,
        state_machine::fuzz::<identity::GatedNode>,
        state_machine::fuzz::<keeper::Store>,
        state_machine::fuzz::<operator::Operator>,
        state_machine::fuzz::<steward::Office>,
    ];
    one_of(bytes, &models)
}

/// Walks through a backup or a recovery beside a move, or damages the file of a backup. The first byte selects which.
///
/// # Errors
/// The violated property.
#[inline]
pub fn disasters(bytes: &[u8]) -> Outcome {
    one_of(bytes, &[state_machine::fuzz::<disasters::Site>, backup_file::backup_file])
}

/// Runs calls to the map, a backup's calls to a node, or reports of sizes; or decodes a call. The first byte selects which.
///
/// # Errors
/// The violated property.
#[inline]
pub fn calls(bytes: &[u8]) -> Outcome {
    one_of(bytes, &[calls::map_calls, calls::note, captures::captures, captures::spool, reports::reports])
}

/// `state` after a round trip through the bytes of its snapshot.
fn restored<S: StateMachine>(state: &S) -> Option<S> {
    state.snapshot().into_iter().try_fold(S::default(), |mut copy, part| {
        copy.restore(Encoding::decode::<PartOf<S>>(&Encoding::Postcard.encode(&part).ok()?).ok()?);
        Some(copy)
    })
}

/// Mostly a change that names things of `layout`.
fn any_change(u: &mut Unstructured<'_>, layout: &Layout) -> Result<Change> {
    let (at, to) = (Key::ordered([u.int_in_range(b'a'..=b'h')?]), GroupId(u.int_in_range(0..=5)?));
    let (range, from) = layout.shard(&at).map_or((KeyRange::all(), to), |it| (it.range.clone(), it.group));
    let id = layout.moves().nth(u.int_in_range(0..=1)?).map_or(MoveId(0), |it| it.id);
    Ok(match u.int_in_range(0..=11)? {
        0 => Change::Split { at },
        1 => Change::Merge { at },
        2 | 3 => Change::Move { range, from, to },
        4 => Change::Complete(id),
        5 => Change::Undo(id),
        6 => Change::Free(id),
        7 => Change::Forget(id),
        8 => Change::RetireGroup(to),
        9 => Change::CreateGroup { id: to, members: vec![NodeId(1)] },
        10 => {
            Change::Report { group: from, shards: vec![(range, Measure::new(2, u.arbitrary()?, Some(at)))] }
        }
        _ => u.arbitrary()?,
    })
}

/// Applies any changes to the map, while a router follows it.
///
/// # Errors
/// The violated property.
pub fn map(bytes: &[u8]) -> Outcome {
    let (mut u, mut map) = (Unstructured::new(bytes), Cluster::founded(GroupLimits::default(), 0).0.map);
    let (mut router, mut accepted) = (Router::default(), 0);
    while !u.is_empty()
        && let Ok(change) = any_change(&mut u, map.layout())
    {
        let before = map.clone();
        if let MapResponse::Changed(Err(_)) = map.apply(Index(1), MapCommand::Change(change)) {
            ensure(map == before, "a refused change has no effect")?;
            continue;
        }
        accepted += 1;
        ensure(is_tiled(map.layout()), TILES)?;
        router.update(map.query(router.layout().epoch()));
        ensure(router.layout() == map.layout(), "a router that follows the changes has the map's layout")?;
    }
    ensure(restored(&map) == Some(map), SNAPSHOTS_PRESERVE_BEHAVIOUR)?;
    Ok(accepted)
}

/// Mixes the steps of a move with damaged steps, and with any other commands and queries. Nothing may panic.
///
/// # Errors
/// The violated property.
pub fn group(bytes: &[u8]) -> Outcome {
    let (mut u, Cluster { map, mut groups }) =
        (Unstructured::new(bytes), Cluster::founded(GroupLimits::default(), 0).0);
    let (mut layout, range) =
        (map.layout().clone(), KeyRange { start: Key::default(), end: Some(key(b'c')) });
    layout
        .apply(&Change::Move { range, from: GROUPS[0], to: GROUPS[1] })
        .map_err(|error| error.to_string())?;
    let Some(task) = layout.moves().next().cloned() else { return Ok(0) };
    let (mut mover, mut steps) = (Mover::new(task).chunk_bytes(20).piece_bytes(30), 0);
    while !u.is_empty()
        && let Ok((choice, at, byte)) = u.arbitrary::<(u8, u8, u8)>()
    {
        let any = &mut groups[usize::from(at % 2)];
        match (choice % 8, mover.call()) {
            (0, _) => _ = u.arbitrary().map(|step| any.apply(Index(1), GroupCommand::Step(step))),
            (1, _) => _ = u.arbitrary().map(|limits| any.apply(Index(1), GroupCommand::SetLimits(limits))),
            (2, _) => _ = u.arbitrary().map(|query| any.query(query)),
            (3, _) => {
                let command = Op { id: 1, keys: vec![b'a' + byte % 4], is_deletion: at > 200 };
                any.apply(Index(1), GroupCommand::Write { command, number: u.arbitrary().unwrap_or(None) });
            }
            (4, Some(MoverCall::Write(id, step))) => {
                let mut bytes = Encoding::Postcard.encode(&step).map_err(|error| error.to_string())?;
                let at = usize::from(at) % bytes.len();
                bytes[at] = byte;
                _ = Encoding::decode(&bytes)
                    .map(|step| groups[id.0 as usize - 1].apply(Index(1), GroupCommand::Step(step)));
            }
            (_, Some(MoverCall::Write(id, step))) => {
                if let GroupResponse::Step(reply) =
                    groups[id.0 as usize - 1].apply(Index(1), GroupCommand::Step(step))
                {
                    mover.on_group(reply);
                }
            }
            (_, Some(MoverCall::Read(_, export))) => {
                if let GroupAnswer::Step(reply) = groups[0].query(GroupQuery::Export(export)) {
                    mover.on_group(reply);
                }
            }
            (_, Some(MoverCall::Map(change))) => mover.on_map(layout.apply(&change)),
            (_, None) => continue,
        }
        steps += 1;
    }
    ensure(groups.iter().all(|group| restored(group).as_ref() == Some(group)), SNAPSHOTS_PRESERVE_BEHAVIOUR)?;
    Ok(steps)
}
