//! Describes the node and the cluster in the terms of Redis: `HELLO`, `INFO`, and the view for `CLUSTER`.

use bytes::Bytes;
use quorate::driver::Metrics;
use quorate::driver::service::{Condition, Health, MemberHealth, Obstacle, Service};
use quorate::id::NodeId;
use quorate::raft;
use quorate::sharding::SLOTS;

use crate::command::{Outcome, Read};
use crate::members;
use crate::reply::{Protocol, Reply};
use crate::state::State;
use crate::topology::{Listed, View};

/// The version of Redis whose replies this server imitates. Clients select their handshake by it.
const VERSION: &str = "7.2.0";

/// Lines of the form `name:value`.
macro_rules! lines {
    ($($name:ident: $value:expr),* $(,)?) => {
        format!(concat!($(stringify!($name), ":{}\r\n"),*), $($value),*)
    };
}
pub(crate) use lines;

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
    let health = service.health();
    // Only this section needs the state machine, so the others also answer while that is busy.
    let is_busy = matches!(health.condition, Condition::Loading(_) | Condition::Stalled(_));
    let keyspace = if !is_busy && is_listed("Keyspace", names) { keyspace(service).await } else { None };
    let own = [
        ("Raft", raft_section(service, &health)),
        ("Members", health.members.iter().map(member_lines).collect()),
        ("Keyspace", keyspace.unwrap_or_default()),
    ];
    sections(names, Some(&health), own)
}

/// The named ones among the sections of every node, and among its `own`.
pub(crate) fn sections<'a>(
    names: &[Bytes],
    health: Option<&Health>,
    own: impl IntoIterator<Item = (&'a str, String)>,
) -> Reply {
    let is_loading = health.is_some_and(|health| matches!(health.condition, Condition::Loading(_)));
    let room_bytes = known(health.and_then(|health| health.room_bytes));
    let common = [
        ("Server", lines! { redis_version: VERSION, redis_mode: "cluster", process_id: std::process::id() }),
        ("Persistence", lines! { loading: u8::from(is_loading), room_bytes: room_bytes }),
        ("Replication", lines! { role: "master", connected_slaves: 0 }),
        ("Cluster", lines! { cluster_enabled: 1 }),
    ];
    let driver = health.map(|health| ("Driver", driver_section(&health.metrics)));
    let listed = common.into_iter().chain(own).chain(driver).filter(|(title, _)| is_listed(title, names));
    Reply::Text(listed.map(|(title, lines)| format!("# {title}\r\n{lines}")).collect::<Vec<_>>().join("\r\n"))
}

pub(crate) fn is_listed(title: &str, names: &[Bytes]) -> bool {
    let is_named = |title: &str| names.iter().any(|name| name.eq_ignore_ascii_case(title.as_bytes()));
    let lists_all = names.is_empty() || ["all", "default", "everything"].into_iter().any(is_named);
    // Clients ask for `Replication` to learn whether they may write. It is listed only by name, since Raft has a `role` as well.
    is_named(title) || (lists_all && !["Replication", "Rebalancing"].contains(&title))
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

pub(crate) fn known(value: Option<impl ToString>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}

fn driver_section(metrics: &Metrics) -> String {
    macro_rules! counters {
        ($($name:ident)*) => { lines! { $($name: metrics.$name),* } };
    }
    counters! {
        steps requests requests_busy notices batches records loads frames_sent bytes_sent writes messages_dropped
        messages_too_long frames_received rejected_identity rejected_too_long rejected_damaged connects reconnects
        connects_failed rejected_tls log_lines_dropped
    }
}

/// The cluster is one shard with all hash slots. Its master is the leader, where requests take the shortest path. A client with an
/// outdated view is still served, since every node accepts every request. A node without a leader names itself as the master:
/// requests wait there for the election.
pub(crate) fn view(service: &Service<State>) -> View {
    let (Health { node: me, status, members, condition, .. }, clients) =
        (service.health(), members::clients(service));
    let master = status.leader.filter(|leader| clients.contains_key(leader)).unwrap_or(me);
    let is_live = |node| members.iter().find(|member| member.node == node)?.is_live;
    let listed = |(node, address)| {
        let slots = Vec::from_iter((node == master).then_some(0..=SLOTS - 1));
        Listed { node, address, master, slots, is_live: is_live(node) }
    };
    let mut nodes: Vec<_> = clients.into_iter().map(listed).collect();
    nodes.sort_by_key(|listed| listed.node != master);
    let is_ok = status.leader.is_some() && condition != Condition::Removed;
    View { me, epoch: status.term.0, slots_ok: SLOTS.into(), is_ok, nodes }
}
