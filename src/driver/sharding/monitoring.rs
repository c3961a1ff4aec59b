//! The health and metrics of the whole node, for probes and monitoring. Nothing here waits for another node.

use super::shared::Shared;
use super::{Error, Node, Sharded};
use crate::driver::runtime::lock;
use crate::driver::service::{Condition, Health};
use crate::id::GroupId;
use crate::internal::sharding::{condition_after_start, node_condition};
use crate::sharding::{Layout, MAP};

/// Probes and monitors.
impl<S: Sharded> Node<S> {
    /// The health of the whole node. Its condition, room and damage cover all replicas. Its leader, log and members are those of
    /// the map, as far as this node has them. Its version and level are the highest of any replica, so a restart must support them.
    ///
    /// The node is ready once it is a member, no replica with shards hangs or catches up, and at least one of them has a leader. After
    /// its start it also waits for the leaders of the others and of the map, at most for [`stuck_after`](super::Timing::stuck_after).
    ///
    /// It waits for those leaders because only they show how far it is behind.
    #[must_use]
    pub fn overall_health(&self) -> Health {
        let shared = self.shared();
        overall(shared, &shared.health())
    }

    /// Why the last heartbeat has fetched no layout, and so what [`ready`](Self::ready) and [`rest`](Self::rest) wait for. `None`
    /// while the map answers: [`progress`](Self::progress) then has the reasons.
    #[must_use]
    pub fn map_error(&self) -> Option<Error> {
        self.shared().view.read(|view| view.map_error.clone())
    }

    /// Whether requests for the keys of `group` can succeed, as far as this node knows: a majority of its members answers, and it has
    /// not been without a leader for long. Unlike [`Layout::is_available`], this does not wait until nodes are marked as down.
    #[must_use]
    pub fn is_available(&self, group: GroupId) -> bool {
        let layout = self.layout();
        // A retired group counts as available, because its former shards are now served by other groups.
        layout.is_retired(group) || is_available(self.shared(), &layout, group)
    }

    /// The text for a `/metrics` route: [that of each replica](Health::to_prometheus), and this node's view of the cluster as
    /// `quorate_sharding_*`.
    #[must_use]
    pub fn to_prometheus(&self) -> String {
        prometheus(self.shared(), self.copied_bytes())
    }
}

fn is_available(shared: &Shared, layout: &Layout, group: GroupId) -> bool {
    if lock(&shared.briefing).is_leaderless(group, &shared.timing, shared.executor.now()) {
        return false;
    }
    // While the map answers, it tells us which nodes are silent, and `has_majority` takes that into account.
    // Otherwise we have to go by our own connections.
    let reaches_map = shared.view.read(|view| view.map_error.is_none());
    let is_hung = lock(&shared.checkup).is_disk_hung(&shared.timing, shared.executor.now());
    let may_run =
        |node| if node == shared.profile.id { !is_hung } else { reaches_map || shared.host.reaches(node) };
    lock(&shared.contacts).has_majority(layout, group, may_run)
}

fn overall(shared: &Shared, replicas: &[(GroupId, Health)]) -> Health {
    let map = replicas.iter().find(|(group, _)| *group == MAP);
    let mut health = map.map_or_else(|| shared.host.health_without_log(), |(_, map)| map.clone());
    let space = shared.host.space();
    health.group = None;
    health.condition = condition(shared, replicas);
    health.status.leader = shared.map_leader();
    for (_, replica) in replicas {
        health.status.version = health.status.version.max(replica.status.version);
        health.status.level = health.status.level.max(replica.status.level);
    }
    health.room_bytes = space.map(|space| space.room);
    health.full_disk = space.is_some_and(|space| space.is_full).then_some(health.node);
    health.damage = replicas.iter().flat_map(|(_, replica)| replica.damage.clone()).collect();
    shared.host.with_network(health)
}

fn condition(shared: &Shared, replicas: &[(GroupId, Health)]) -> Condition {
    if shared.view.read(|view| view.is_stopped) {
        return Condition::Stopped;
    }
    let now = shared.executor.now();
    let checkup = lock(&shared.checkup).clone();
    if checkup.is_disk_hung(&shared.timing, now) {
        return Condition::DiskHangs(checkup.since_sync(now));
    }
    if shared.view.read(|view| view.is_stopping) {
        // A state machine that hangs will never finish stopping. Report it as stalled rather than stopping,
        // so that the liveness probe fails.
        let mut conditions = replicas.iter().map(|(_, replica)| &replica.condition);
        return conditions
            .find(|it| matches!(it, Condition::Stalled(_)))
            .cloned()
            .unwrap_or(Condition::Stopping);
    }
    let layout = shared.layout();
    let serving = replicas.iter().filter(|(group, _)| layout.group(*group).is_some_and(|it| it.shards > 0));
    let mut conditions: Vec<_> = serving.map(|(_, replica)| replica.condition.clone()).collect();
    let reaches_map = shared.view.read(|view| view.map_error.is_none());
    let condition = node_condition(&conditions, shared.profile.is_ready(&layout), reaches_map);
    if condition != Condition::Ready {
        return condition;
    }
    let map = replicas.iter().find(|(group, map)| *group == MAP && layout.voters().contains(&map.node));
    conditions.extend(map.map(|(_, map)| map.condition.clone()));
    condition_after_start(&conditions, checkup.uptime(now), &shared.timing)
}

fn prometheus(shared: &Shared, copied_bytes: u64) -> String {
    let replicas = shared.health();
    let node = overall(shared, &replicas);
    let layout = shared.layout();
    let count = |items: usize| Some(items as u64);
    let reaches_map = shared.view.read(|view| view.map_error.is_none());
    let down = layout.nodes().filter(|(_, node)| node.is_down).count();
    let maintained = layout.nodes().filter(|(id, _)| layout.is_in_maintenance(*id)).count();
    let unreachable = layout.nodes().filter(|(id, _)| *id != node.node && !shared.host.reaches(*id)).count();
    let unavailable =
        layout.groups().filter(|(id, _)| !is_available(shared, &layout, *id)).map(|(_, it)| it.shards).sum();
    let own = node.samples(&[
        ("sharding_ready", "Whether the whole node is ready.", Some(node.is_ready().into())),
        ("sharding_reaches_map", "Whether the map answers heartbeats.", Some(reaches_map.into())),
        ("sharding_room_bytes", "The bytes that the budget of the node still admits.", node.room_bytes),
        ("sharding_epoch", "The version of the layout.", Some(layout.epoch().0)),
        ("sharding_shards", "The shards of the cluster.", count(layout.shard_count())),
        ("sharding_shards_unavailable", "The shards without a majority or a leader.", Some(unavailable)),
        ("sharding_moves", "The moves that have not ended.", count(layout.moves().count())),
        ("sharding_nodes_down", "The nodes that are down.", count(down)),
        ("sharding_nodes_in_maintenance", "The nodes in maintenance.", count(maintained)),
        ("sharding_nodes_unreachable", "The nodes that this one does not reach.", count(unreachable)),
        ("sharding_copied_bytes_total", "The bytes that moves have copied from here.", Some(copied_bytes)),
    ]);
    Health::all_to_prometheus(replicas.iter().map(|(_, health)| health)) + &own
}
