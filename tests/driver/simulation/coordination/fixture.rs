//! A keyspace with tiny limits, and waits with a deadline.

use std::time::Duration;

use quorate::driver::coordination::KeyspaceNode;
use quorate::testing::simulation::{Fault, Sim, SimNode, SimNodes};

use crate::sites::{FAR, assert_ready_nodes_serve, draw_links_up_to};

pub type Cluster = SimNodes<KeyspaceNode>;
pub type Node = SimNode<KeyspaceNode>;

pub const NODES: usize = 3;
pub const SECOND: Duration = Duration::from_secs(1);
/// Enough for a few round trips without faults.
pub const MOMENT: Duration = Duration::from_millis(200);
/// The deadline of each wait. It covers the period of the faults.
pub const PATIENCE: Duration = Duration::from_secs(150);

/// Three nodes. In some seeds they are far apart, their sessions are short and narrow, and their history has only a few events.
pub async fn cluster(sim: Sim) -> Cluster {
    let entries_a_second = 0;
    cluster_carrying(sim, entries_a_second).await
}

/// As [`cluster`], for a steady load that must fit into Raft's window. A follower that lags needs spare capacity to catch up.
pub async fn cluster_carrying(sim: Sim, entries_a_second: u128) -> Cluster {
    let round_trip = draw_links_up_to(sim, FAR);
    let window = usize::try_from((round_trip.as_millis() * entries_a_second).div_ceil(1000)).unwrap();
    let nodes = sim.nodes(NODES, move |boot| {
        let mut setup = boot.service_setup();
        let raft = &mut setup.config.raft;
        raft.max_inflight_messages = raft.max_inflight_messages.max(window);
        let sessions = &mut setup.config.sessions;
        sessions.max_responses = sim.vary("max_responses", sessions.max_responses, &[2, 4]);
        let shortest_ms = u32::try_from(setup.config.request_timeout.as_millis())? * 4 + 2000;
        sessions.timeout_ms = sim.vary("session timeout", sessions.timeout_ms, &[shortest_ms]);
        if boot.is_first() {
            setup.create(boot.directory())?;
        }
        Ok(KeyspaceNode::start(setup, boot.directory())?)
    });
    let mut limits = nodes.retry(async |node| node.status().await).await.limits;
    limits.max_history_bytes = history_bytes(sim).unwrap_or(limits.max_history_bytes);
    nodes.retry(async |node| node.set_limits(limits).await).await;
    nodes
}

/// `None` stands for the default, which no run fills.
fn history_bytes(sim: Sim) -> Option<u64> {
    sim.vary("max_history_bytes", None, &[Some(1024), Some(4096)])
}

pub fn has_short_history(sim: Sim) -> bool {
    history_bytes(sim).is_some()
}

pub async fn in_time<T>(sim: Sim, what: &str, work: impl Future<Output = T>) -> T {
    sim.timeout(PATIENCE, work).await.unwrap_or_else(|| panic!("waited in vain until {what}"))
}

pub async fn eventually(sim: Sim, what: &str, holds: impl AsyncFn() -> bool) {
    let polls = async {
        while !holds().await {
            sim.sleep(MOMENT).await;
        }
    };
    in_time(sim, what, polls).await;
}

pub async fn assert_recovered(sim: Sim, nodes: &Cluster) {
    for node in nodes.all() {
        let works =
            async |node: &KeyspaceNode| node.put("probe", "").await.is_ok() && node.health().is_ready();
        eventually(sim, "each node writes and is ready", async || node.call(works).await == Ok(true)).await;
    }
    let read = async |node: &KeyspaceNode| node.get("probe").await.map(drop);
    assert_ready_nodes_serve(sim, nodes, KeyspaceNode::health, read).await;
}

/// After the faults and the end of all clients: no lease is left, the replicas agree, and the cluster can again lose its leader.
pub async fn assert_margins(sim: Sim, nodes: &Cluster) {
    let [leader, followers @ ..] = by_role(sim, nodes).await;
    let status = async || nodes.retry(async |node| node.status().await).await;
    eventually(sim, "all leases have ended", async || status().await.leases == 0).await;
    for node in nodes.all() {
        let local = async |node: &KeyspaceNode| node.view_local().await.map(|view| view.status());
        eventually(sim, "each replica is current", async || node.call(local).await == Ok(Ok(status().await)))
            .await;
    }
    sim.inject(Fault::Isolate(leader.host()));
    for node in followers {
        let writes = async |node: &KeyspaceNode| node.put("probe", "").await.is_ok();
        eventually(sim, "two nodes write without the third", async || node.call(writes).await == Ok(true))
            .await;
    }
    sim.heal_all();
}

/// The leader, and then its followers.
pub async fn by_role(sim: Sim, nodes: &Cluster) -> [Node; NODES] {
    assert_recovered(sim, nodes).await;
    let leader = nodes.retry(async |node| node.health().status.leader.ok_or("no leader")).await;
    let mut all = nodes.all();
    all.sort_by_key(|node| node.id() != leader);
    all.try_into().unwrap()
}

/// Runs a script in the process of a single node with the default limits.
pub fn on_one_node(script: impl AsyncFn(Sim, &KeyspaceNode) + Send + Sync + 'static) {
    crate::scenario(0..2).time_limit(PATIENCE).run(async move |sim| {
        sim.keyspace(1).any().call(async |node| script(sim, node).await).await.unwrap();
    });
}
