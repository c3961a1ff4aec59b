//! Describes the node and the cluster in the terms of Redis: `HELLO`, `INFO` and `CLUSTER`.
//!
//! The cluster is one shard with all hash slots. Its master is the leader, where requests take the shortest path. A client
//! with an outdated view is still served, since every node accepts every request.

use bytes::Bytes;
use quorate::driver::service::{Condition, Health, MemberHealth, Obstacle, Service};
use quorate::driver::{Endpoint, Metrics};
use quorate::id::NodeId;
use quorate::raft;

use crate::command::{Outcome, Read};
use crate::members;
use crate::reply::{Protocol, Reply};
use crate::requests::Topology;
use crate::state::State;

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

/// `INFO`, with the sections of these names. A value that this node does not know is empty.
pub(crate) async fn info(service: &Service<State>, names: &[Bytes]) -> Reply {
    let is_named = |title: &str| names.iter().any(|name| name.eq_ignore_ascii_case(title.as_bytes()));
    let lists_all = names.is_empty() || ["all", "default", "everything"].into_iter().any(is_named);
    let health = service.health();
    let is_loading = matches!(health.condition, Condition::Loading(_));
    // Only this section needs the state machine, so the others also answer while that is busy.
    let is_busy = is_loading || matches!(health.condition, Condition::Stalled(_));
    let keyspace =
        if !is_busy && (lists_all || is_named("Keyspace")) { keyspace(service).await } else { None };
    let sections = [
        ("Server", lines! { redis_version: VERSION, redis_mode: "cluster", process_id: std::process::id() }),
        ("Persistence", lines! { loading: u8::from(is_loading), room_bytes: known(health.room_bytes) }),
        // Clients ask this to learn whether they may write. It is listed only by name, since Raft has a `role` as well.
        ("Replication", lines! { role: "master", connected_slaves: 0 }),
        ("Cluster", lines! { cluster_enabled: 1 }),
        ("Raft", raft_section(service, &health)),
        ("Members", health.members.iter().map(member_lines).collect()),
        ("Keyspace", keyspace.unwrap_or_default()),
        ("Driver", driver_section(&health.metrics)),
    ];
    let listed =
        sections.iter().filter(|(title, _)| is_named(title) || (lists_all && *title != "Replication"));
    Reply::Text(listed.map(|(title, lines)| format!("# {title}\r\n{lines}")).collect::<Vec<_>>().join("\r\n"))
}

async fn keyspace(service: &Service<State>) -> Option<String> {
    let data = service.read_local(vec![Read::Count, Read::Digest]).await.ok()?;
    let [Outcome::Integer(keys), Outcome::Integer(digest)] = data[..] else { return None };
    Some(lines! { keys: keys, state_digest: format_args!("{digest:016x}") })
}

fn raft_section(service: &Service<State>, health: &Health) -> String {
    let status = &health.status;
    let voters = health.members.iter().filter(|member| member.status == raft::Status::Voter);
    let lines = lines! {
        node: health.node.0,
        cluster_id: health.cluster.0,
        condition: health.condition.name(),
        condition_detail: health.condition,
        role: if status.leader == Some(health.node) { "leader" } else { "follower" },
        term: status.term.0,
        voters: voters.map(|member| member.node.0.to_string()).collect::<Vec<_>>().join(","),
        leader: known(status.leader.map(|leader| leader.0)),
        leader_address: known(status.leader.and_then(|leader| members::clients(service).remove(&leader))),
        commit_index: health.commit.0,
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

/// Only the leader knows these for all members. A member is `blocked` if it needs an operator, and not just time.
fn member_lines(member: &MemberHealth) -> String {
    let (NodeId(id), live, lag) = (member.node, known(member.is_live.map(u8::from)), known(member.lag));
    let contact = known(member.last_contact.map(|silence| silence.as_millis()));
    let obstacle = match member.waits_for {
        Some(obstacle @ (Obstacle::Contact | Obstacle::OtherStore)) => format!("blocked_{id}:{obstacle}\r\n"),
        Some(obstacle) => format!("progress_{id}:{obstacle}\r\n"),
        None => String::new(),
    };
    format!("member_{id}:live={live},lag={lag},last_contact_ms={contact}\r\n{obstacle}")
}

fn known(value: Option<impl ToString>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}

fn driver_section(metrics: &Metrics) -> String {
    macro_rules! counters {
        ($($name:ident)*) => { lines! { $($name: metrics.$name),* } };
    }
    counters! {
        steps requests requests_busy notices batches records loads frames_sent bytes_sent writes messages_dropped
        messages_too_long frames_received rejected_identity rejected_too_long rejected_damaged connects reconnects
        connects_failed rejected_tls
    }
}

/// `CLUSTER`. A node without a leader names itself as the master: requests wait there for the election.
pub(crate) fn cluster(service: &Service<State>, topology: Topology) -> Reply {
    let (Health { node: me, status, members, condition, .. }, clients) =
        (service.health(), members::clients(service));
    let master = status.leader.filter(|leader| clients.contains_key(leader)).unwrap_or(me);
    let is_live = |node| members.iter().find(|member| member.node == node)?.is_live;
    let mut nodes: Vec<_> = clients
        .into_iter()
        .map(|(node, address)| Listed { node, address, master, is_live: is_live(node) })
        .collect();
    nodes.sort_by_key(|listed| listed.node != master);
    match topology {
        Topology::MyId => Reply::bulk(name(me)),
        Topology::Info => Reply::Text(lines! {
            cluster_state: if status.leader.is_some() && condition != Condition::Removed { "ok" } else { "fail" },
            cluster_slots_assigned: SLOTS,
            cluster_slots_ok: SLOTS,
            cluster_known_nodes: nodes.len(),
            cluster_size: 1,
            cluster_current_epoch: status.term.0,
        }),
        Topology::Nodes => {
            Reply::Text(nodes.iter().map(|listed| listed.in_nodes(me, status.term.0)).collect())
        }
        Topology::Slots | Topology::Shards if nodes.is_empty() => Reply::EMPTY,
        Topology::Slots => {
            let usable = nodes.iter().filter(|listed| listed.node == master || listed.is_live != Some(false));
            let range = SLOT_RANGE.into_iter().chain(usable.map(Listed::in_slots));
            Reply::Array(vec![Reply::Array(range.collect())])
        }
        Topology::Shards => Reply::Array(vec![Reply::map([
            ("slots", Reply::Array(SLOT_RANGE.into())),
            ("nodes", Reply::Array(nodes.iter().map(Listed::in_shards).collect())),
        ])]),
    }
}

/// A node in a reply to `CLUSTER`.
struct Listed {
    node: NodeId,
    address: Endpoint,
    master: NodeId,
    /// A follower does not know this of other followers.
    is_live: Option<bool>,
}

impl Listed {
    fn in_slots(&self) -> Reply {
        let (ip, port) = (Reply::bulk(self.address.host()), self.address.port());
        Reply::Array(vec![ip, Reply::Integer(port.into()), Reply::bulk(name(self.node)), Reply::map([])])
    }

    fn in_shards(&self) -> Reply {
        let ip = Reply::bulk(self.address.host());
        Reply::map([
            ("id", Reply::bulk(name(self.node))),
            ("port", Reply::Integer(self.address.port().into())),
            ("ip", ip.clone()),
            ("endpoint", ip),
            ("role", Reply::bulk(if self.node == self.master { "master" } else { "replica" })),
            ("replication-offset", Reply::Integer(0)),
            (
                "health",
                Reply::bulk(
                    self.is_live.map_or("unknown", |is_live| if is_live { "online" } else { "failed" }),
                ),
            ),
        ])
    }

    fn in_nodes(&self, me: NodeId, term: u64) -> String {
        let myself = if self.node == me { "myself," } else { "" };
        let start = format!("{} {}:{}@0 {myself}", name(self.node), self.address.host(), self.address.port());
        let (fail, link) =
            if self.is_live == Some(false) { (",fail", "disconnected") } else { ("", "connected") };
        if self.node == self.master {
            format!("{start}master{fail} - 0 0 {term} {link} 0-{}\n", SLOTS - 1)
        } else {
            format!("{start}slave{fail} {} 0 0 {term} {link}\n", name(self.master))
        }
    }
}

/// The id of a node in the format of Redis: 40 hexadecimal digits.
fn name(node: NodeId) -> String {
    format!("{:040x}", node.0)
}
