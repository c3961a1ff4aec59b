//! Fuzzing of the planner: nodes join, fail and drain, and shards grow, while plans are carried out in part.

use arbitrary::{Result as Drawn, Unstructured};
use quorate::id::{GroupId, NodeId};
use quorate::sharding::{
    Change, Goals, Key, Layout, Measure, NodeInfo, Partitioning, Shard, ShardMove, Shortfall, plan,
};
use quorate_check::fuzz::Outcome;
use quorate_check::spec::ensure;

use crate::sharding::properties::{TILES, is_tiled};

const DESTINATION: &str = "a shard moves to a group that is no smaller, and whose members are up";
const MOVES: &str = "a plan stays within max_moves";
const RESTS: &str = "the planner comes to rest";
const PLACED: &str = "at rest, each shard has its replicas on nodes that are up, or a shortfall is reported";

const NODES_MAX: u64 = 7;
const EVENTS_MAX: u64 = 40;
const PLANS_MAX: usize = 1000;

type Checked = Result<(), String>;

/// Applies events and plans as the bytes choose, and then plans until the cluster is at rest.
///
/// # Errors
/// The violated property.
pub fn planner(bytes: &[u8]) -> Outcome {
    let mut u = Unstructured::new(bytes);
    let Ok((goals, founding)) = arbitrary_start(&mut u) else { return Ok(0) };
    let mut layout = Layout::default();
    founding.iter().try_for_each(|change| apply(&mut layout, change))?;
    let mut events = 0;
    while events < EVENTS_MAX
        && let Ok(&[kind, number]) = u.bytes(2)
    {
        events += 1;
        match kind % 4 {
            0 => _ = submit(&mut layout, &goals, number.into())?,
            1 => {
                let chosen = layout.moves().nth(usize::from(number % 4)).cloned();
                chosen.iter().try_for_each(|it| finish(&mut layout, it, number < 200))?;
            }
            // The map may refuse an event, such as the removal of a node that has replicas.
            _ => _ = arbitrary_event(&mut u, &layout).map(|change| layout.apply(&change)),
        }
    }
    for _ in 0..PLANS_MAX {
        let moves: Vec<ShardMove> = layout.moves().cloned().collect();
        moves.iter().try_for_each(|it| finish(&mut layout, it, true))?;
        if submit(&mut layout, &goals, usize::MAX)? == 0 {
            check_placement(&layout, &goals)?;
            return Ok(events);
        }
    }
    Err(format!("\"{RESTS}\" is violated: it goes on with {:?}", plan(&layout, &goals)))
}

fn arbitrary_start(u: &mut Unstructured<'_>) -> Drawn<(Goals, Vec<Change>)> {
    let mut goals = Goals::default();
    goals.replicas = u.int_in_range(1..=4)?;
    goals.tolerance_percent = *u.choose(&[20, 5, 0])?;
    goals.min_shard_weight = *u.choose(&[2000, 500])?;
    goals.max_shard_weight = *u.choose(&[u64::MAX, 4000])?;
    goals.set_slot_weight(u.int_in_range(0..=1)?);
    goals.max_moves = u.int_in_range(1..=4)?;
    let mut changes = Vec::new();
    let nodes = u.int_in_range(1..=4)?;
    for id in 1..=nodes {
        changes.push(Change::AddNode { id: NodeId(id), node: arbitrary_node(u)? });
    }
    let members = (1..=u.int_in_range(1..=nodes)?).map(NodeId).collect();
    changes.push(Change::CreateGroup { id: GroupId(1), members });
    let partitioning = *u.choose(&[Partitioning::Order, Partitioning::Slots])?;
    changes.push(Change::Found { partitioning, groups: vec![GroupId(1)] });
    Ok((goals, changes))
}

fn arbitrary_node(u: &mut Unstructured<'_>) -> Drawn<NodeInfo> {
    Ok(NodeInfo::new("").domain(*u.choose(&["", "a/1", "a/2", "b/1", "c"])?))
}

fn arbitrary_event(u: &mut Unstructured<'_>, layout: &Layout) -> Drawn<Change> {
    let node = NodeId(u.int_in_range(1..=NODES_MAX)?);
    Ok(match u.int_in_range(0..=9)? {
        0..=2 => Change::AddNode { id: node, node: arbitrary_node(u)? },
        3 => Change::SetDown { node, is_down: u.arbitrary()? },
        4 => Change::SetDraining { node, is_draining: u.arbitrary()? },
        5 => Change::RemoveNode(node),
        6 => Change::SetBalancing(u.arbitrary()?),
        _ => {
            let shards: Vec<&Shard> = layout.shards().collect();
            let shard = *u.choose(&shards)?;
            let weight = u64::from(u.arbitrary::<u8>()?) * 50;
            let middle = Key::ordered([u.arbitrary::<u8>()?]);
            let measure = Measure::new(2, weight, Some(middle));
            Change::Report { group: shard.group, shards: vec![(shard.range.clone(), measure)] }
        }
    })
}

fn apply(layout: &mut Layout, change: &Change) -> Checked {
    layout.apply(change).map_err(|error| format!("the map refuses {change:?}: {error}"))?;
    Ok(ensure(is_tiled(layout), TILES)?)
}

/// Applies at most `most` changes of a plan, and returns their number. The map must accept them: the layout is the plan's own.
fn submit(layout: &mut Layout, goals: &Goals, most: usize) -> Result<usize, String> {
    let mut changes = plan(layout, goals).changes;
    changes.truncate(most);
    for change in &changes {
        apply(layout, change)?;
        if let Change::Move { from, to, .. } = change {
            let destination = members(layout, *to);
            let is_large_enough = destination.len() >= members(layout, *from).len();
            ensure(is_large_enough && destination.iter().all(|node| is_up(layout, *node)), DESTINATION)?;
            ensure(active_moves(layout) <= goals.max_moves, MOVES)?;
        }
    }
    Ok(changes.len())
}

/// A move that waits for a group without a majority does not count: it would otherwise block every repair.
fn active_moves(layout: &Layout) -> usize {
    let has_majority = |group: GroupId| {
        let members = members(layout, group);
        let running = members.iter().filter(|id| layout.node(**id).is_some_and(|node| !node.is_down));
        2 * running.count() > members.len()
    };
    layout.moves().filter(|it| it.from.into_iter().chain([it.to]).all(has_majority)).count()
}

fn finish(layout: &mut Layout, shard_move: &ShardMove, completes: bool) -> Checked {
    let id = shard_move.id;
    if shard_move.from.is_some() {
        apply(layout, &if completes { Change::Complete(id) } else { Change::Undo(id) })?;
    }
    apply(layout, &Change::Forget(id))
}

fn check_placement(layout: &Layout, goals: &Goals) -> Checked {
    let shortfalls = plan(layout, goals).shortfalls;
    let lacks_nodes = shortfalls.iter().any(|it| matches!(it, Shortfall::TooFewNodes { .. }));
    for Shard { group, .. } in layout.shards() {
        let members = members(layout, *group);
        let is_placed = members.len() >= goals.replicas && members.iter().all(|node| is_up(layout, *node));
        ensure(
            is_placed || lacks_nodes || shortfalls.contains(&Shortfall::NoMajority { group: *group }),
            PLACED,
        )?;
    }
    Ok(())
}

fn members(layout: &Layout, group: GroupId) -> &[NodeId] {
    layout.group(group).map_or(&[], |group| &group.members)
}

fn is_up(layout: &Layout, node: NodeId) -> bool {
    layout.node(node).is_some_and(|node| !node.is_down && !node.is_draining)
}
