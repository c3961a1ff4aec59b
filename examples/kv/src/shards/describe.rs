//! Describes the layout in the terms of Redis Cluster.
//!
//! There, a node is either a master or a replica. Here each node leads some groups and follows others, so it is listed as a master
//! with the slots that it leads. It also serves the slots that it follows, so a client need not notice a change of the leader.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use quorate::driver::service::Health;
use quorate::id::{GroupId, NodeId};
use quorate::sharding::{Layout, NodeInfo, SLOTS};
use tokio::time::timeout;

use super::Sharded;
use crate::describe::{is_listed, known, lines, sections};
use crate::reply::Reply;
use crate::topology::{Listed, View};

/// How long `INFO rebalancing` waits for the leader of the map.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) fn view(node: &Sharded) -> View {
    let layout = node.layout();
    let leaders: BTreeMap<_, _> = layout
        .groups()
        .map(|(id, group)| {
            // A node that has a replica may still name a leader that has left.
            (id, node.leader_of(id).filter(|leader| group.members.contains(leader)).unwrap_or(group.leader))
        })
        .collect();
    let (mut slots, mut slots_ok) = (BTreeMap::<NodeId, Vec<RangeInclusive<u16>>>::new(), 0);
    for shard in layout.shards() {
        let (range, led) = (shard.range.slots(), slots.entry(leaders[&shard.group]).or_default());
        slots_ok += if node.is_available(shard.group) { range.len() } else { 0 };
        match led.last_mut() {
            Some(last) if last.end() + 1 == *range.start() => *last = *last.start()..=*range.end(),
            _ => led.push(range),
        }
    }
    let listed = |(id, info): (NodeId, &NodeInfo)| {
        let (address, slots) = (info.label.parse().ok()?, slots.remove(&id).unwrap_or_default());
        Some(Listed { node: id, address, master: id, slots, is_live: Some(!info.is_down) })
    };
    let nodes = layout.nodes().filter_map(listed).collect();
    View { me: node.id(), epoch: layout.epoch().0, is_ok: slots_ok == usize::from(SLOTS), slots_ok, nodes }
}

/// `INFO`. The section `Rebalancing` asks the leader of the map, so it is listed only by name.
pub(crate) async fn info(node: &Sharded, names: &[Bytes]) -> Reply {
    let rebalancing = if is_listed("Rebalancing", names) { rebalancing(node).await } else { String::new() };
    let (layout, replicas) = (node.layout(), node.health());
    let any = replicas.first().map(|(_, health)| health);
    let own = lines! {
        node: node.id().0,
        cluster_id: known(any.map(|health| health.cluster.0)),
        listen: known(layout.node(node.id()).map(|me| &me.address)),
        epoch: layout.epoch().0,
        shards: layout.shard_count(),
        groups: layout.groups().count(),
        copied_bytes: node.copied_bytes(),
    };
    let nodes = layout.nodes().map(|(id, info)| node_line(&layout, id, info));
    let text = [own].into_iter().chain(nodes).chain(replicas.iter().map(replica_line)).collect();
    sections(names, any, [("Shards", text), ("Rebalancing", rebalancing)])
}

async fn rebalancing(node: &Sharded) -> String {
    let Ok(Ok(progress)) = timeout(PROGRESS_TIMEOUT, node.progress()).await else {
        return lines! { at_rest: 0, progress: "the shard map has no leader" };
    };
    let has_reason = !progress.shortfalls.is_empty() || !progress.hindrances.is_empty();
    let is_blocked = !progress.obstacles.is_empty() || (has_reason && progress.moves == 0);
    lines! {
        at_rest: u8::from(progress.is_at_rest()),
        blocked: u8::from(is_blocked),
        moves: progress.moves,
        progress: progress,
    }
}

fn node_line(layout: &Layout, id: NodeId, info: &NodeInfo) -> String {
    let state = match (info.is_down, info.is_draining) {
        (true, _) => "down",
        (_, true) => "draining",
        _ => "up",
    };
    format!("node_{}:client={},state={state},{}\r\n", id.0, info.label, holdings(layout, id))
}

/// The slots and the bytes of which a node has a replica.
pub(super) fn holdings(layout: &Layout, id: NodeId) -> String {
    let groups = layout.groups().filter(|(_, group)| group.members.contains(&id));
    let shards = groups.flat_map(|(group, _)| layout.shards_of(group));
    let (slots, bytes) =
        shards.fold((0, 0), |(slots, bytes), it| (slots + it.range.slots().len(), bytes + it.weight));
    format!("slots={slots},bytes={bytes}")
}

fn replica_line((GroupId(id), health): &(GroupId, Health)) -> String {
    let (condition, leader) = (health.condition.name(), known(health.status.leader.map(|leader| leader.0)));
    format!(
        "group_{id}:condition={condition},leader={leader},applied_index={}\r\n",
        health.status.applied.index.0
    )
}
