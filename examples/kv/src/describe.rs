//! Describes the node and the cluster in the terms of Redis: `HELLO`, `INFO` and `CLUSTER`.
//!
//! The cluster is one shard with all hash slots. Its master is the leader, where requests take the shortest path. A client
//! with an outdated view is still served, since every node accepts every request.

use std::net::SocketAddr;

use bytes::Bytes;
use quorate::driver::Metrics;
use quorate::id::NodeId;
use quorate::raft;
use quorate::replicated::{Error, Status};

use crate::command::{Outcome, Read};
use crate::members;
use crate::node::Node;
use crate::reply::{Protocol, Reply};
use crate::requests::Topology;

/// The version of Redis whose replies this server imitates. Clients select their handshake by it.
const VERSION: &str = "7.2.0";
/// The number of hash slots of a Redis cluster.
const SLOTS: i64 = 16_384;
const SLOT_RANGE: [Reply; 2] = [Reply::Integer(0), Reply::Integer(SLOTS - 1)];

/// Lines of the form `name:value`.
macro_rules! lines {
    ($($name:ident: $value:expr),* $(,)?) => {
        format!(concat!($(stringify!($name), ":{}\r\n"),*), $($value),*)
    };
}

/// `HELLO`.
pub(crate) fn hello(protocol: Protocol, id: i64) -> Reply {
    Reply::map([
        ("server", Reply::bulk("redis")),
        ("version", Reply::bulk(VERSION)),
        ("proto", Reply::Integer(protocol as i64)),
        ("id", Reply::Integer(id)),
        ("mode", Reply::bulk("cluster")),
        ("role", Reply::bulk("master")),
        ("modules", Reply::EMPTY),
    ])
}

/// `INFO`, with the sections of these names.
pub(crate) async fn info(node: &Node, names: &[Bytes]) -> Result<Reply, Error> {
    let (status, data) = (node.service.status(), node.service.read_local(vec![Read::Count, Read::Digest]));
    let (status, data) = (status.await?, data.await?);
    let [Outcome::Integer(keys), Outcome::Integer(digest)] = data[..] else {
        unreachable!("both reads return numbers")
    };
    let sections = [
        ("Server", lines! { redis_version: VERSION, redis_mode: "cluster", process_id: std::process::id() }),
        ("Persistence", lines! { loading: 0 }),
        // Clients ask this to learn whether they may write. It is listed only by name, since Raft has a `role` as well.
        ("Replication", lines! { role: "master", connected_slaves: 0 }),
        ("Cluster", lines! { cluster_enabled: 1 }),
        ("Raft", raft_section(node, &status)),
        ("Keyspace", lines! { keys: keys, state_digest: format_args!("{digest:016x}") }),
        ("Driver", driver_section(&node.service.metrics())),
    ];
    let is_named = |title: &str| names.iter().any(|name| name.eq_ignore_ascii_case(title.as_bytes()));
    let lists_all = names.is_empty() || ["all", "default", "everything"].into_iter().any(is_named);
    let listed =
        sections.iter().filter(|(title, _)| is_named(title) || (lists_all && *title != "Replication"));
    Ok(Reply::Text(
        listed.map(|(title, lines)| format!("# {title}\r\n{lines}")).collect::<Vec<_>>().join("\r\n"),
    ))
}

fn raft_section(Node { cluster, me, service, .. }: &Node, status: &Status) -> String {
    let voters = service.members().into_iter().filter(|member| member.status == raft::Status::Voter);
    let leader_address = status.leader.and_then(|leader| members::clients(service).remove(&leader));
    let lines = lines! {
        node: me.0,
        cluster_id: cluster.0,
        role: if status.leader == Some(*me) { "leader" } else { "follower" },
        term: status.term.0,
        voters: voters.map(|member| member.node.0.to_string()).collect::<Vec<_>>().join(","),
        leader: status.leader.map_or_else(String::new, |leader| leader.0.to_string()),
        leader_address: leader_address.map_or_else(String::new, |address| address.to_string()),
        applied_index: status.applied.index.0,
        applied_term: status.applied.term.0,
        snapshots_saved: status.snapshots_saved,
        snapshots_restored: status.snapshots_restored,
        level: status.level,
        state_version: status.version,
        sessions: status.sessions,
        requests_pending: status.pending,
    };
    lines + &service.joining_store().map_or_else(String::new, |store| lines! { joining_store: store.0 })
}

fn driver_section(metrics: &Metrics) -> String {
    macro_rules! counters {
        ($($name:ident)*) => { lines! { $($name: metrics.$name),* } };
    }
    counters! {
        steps requests requests_busy notices batches records loads frames_sent bytes_sent writes messages_dropped
        messages_too_long frames_received rejected_identity rejected_too_long rejected_damaged connects reconnects
        connects_failed
    }
}

/// `CLUSTER`. A node without a leader names itself as the master: requests wait there for the election.
pub(crate) async fn cluster(Node { me, service, .. }: &Node, topology: Topology) -> Result<Reply, Error> {
    let (status, clients) = (service.status().await?, members::clients(service));
    let master = status.leader.filter(|leader| clients.contains_key(leader)).unwrap_or(*me);
    let mut nodes: Vec<_> =
        clients.into_iter().map(|(node, address)| Listed { node, address, master }).collect();
    nodes.sort_by_key(|listed| listed.node != master);
    Ok(match topology {
        Topology::MyId => Reply::bulk(name(*me)),
        Topology::Info => Reply::Text(lines! {
            cluster_state: if status.leader.is_some() { "ok" } else { "fail" },
            cluster_slots_assigned: SLOTS,
            cluster_slots_ok: SLOTS,
            cluster_known_nodes: nodes.len(),
            cluster_size: 1,
            cluster_current_epoch: status.term.0,
        }),
        Topology::Nodes => {
            Reply::Text(nodes.iter().map(|listed| listed.in_nodes(*me, status.term.0)).collect())
        }
        Topology::Slots | Topology::Shards if nodes.is_empty() => Reply::EMPTY,
        Topology::Slots => {
            let range = SLOT_RANGE.into_iter().chain(nodes.iter().map(Listed::in_slots));
            Reply::Array(vec![Reply::Array(range.collect())])
        }
        Topology::Shards => Reply::Array(vec![Reply::map([
            ("slots", Reply::Array(SLOT_RANGE.into())),
            ("nodes", Reply::Array(nodes.iter().map(Listed::in_shards).collect())),
        ])]),
    })
}

/// A node in a reply to `CLUSTER`.
struct Listed {
    node: NodeId,
    address: SocketAddr,
    master: NodeId,
}

impl Listed {
    fn in_slots(&self) -> Reply {
        let (ip, port) = (Reply::bulk(self.address.ip().to_string()), self.address.port());
        Reply::Array(vec![ip, Reply::Integer(port.into()), Reply::bulk(name(self.node)), Reply::map([])])
    }

    fn in_shards(&self) -> Reply {
        let ip = Reply::bulk(self.address.ip().to_string());
        Reply::map([
            ("id", Reply::bulk(name(self.node))),
            ("port", Reply::Integer(self.address.port().into())),
            ("ip", ip.clone()),
            ("endpoint", ip),
            ("role", Reply::bulk(if self.node == self.master { "master" } else { "replica" })),
            ("replication-offset", Reply::Integer(0)),
            ("health", Reply::bulk("online")),
        ])
    }

    fn in_nodes(&self, me: NodeId, term: u64) -> String {
        let myself = if self.node == me { "myself," } else { "" };
        let start = format!("{} {}:{}@0 {myself}", name(self.node), self.address.ip(), self.address.port());
        if self.node == self.master {
            format!("{start}master - 0 0 {term} connected 0-{}\n", SLOTS - 1)
        } else {
            format!("{start}slave {} 0 0 {term} connected\n", name(self.master))
        }
    }
}

/// The id of a node in the format of Redis: 40 hexadecimal digits.
fn name(node: NodeId) -> String {
    format!("{:040x}", node.0)
}
