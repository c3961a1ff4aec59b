//! Commands of an operator for a running cluster. They speak the Redis protocol, like every client.

use std::io;
use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use quorate::id::NodeId;
use redis_protocol::resp2::types::OwnedFrame;

use crate::args::{Addresses, ChangeArgs};
use crate::print_line;
use crate::remote::Access;

/// How long to try to reach a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a new node may take to start.
const START_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a new node may take to receive all data.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3600);
/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(200);

/// Removes a node from the cluster, adds one, or replaces one by the other. Returns once the change has ended.
pub(crate) fn change(
    ChangeArgs { at, force, access }: ChangeArgs,
    old: Option<NodeId>,
    new: Option<(NodeId, Addresses)>,
) -> Result<(), String> {
    let access = &Access::load(&access)?;
    let mut words = vec!["MEMBERS".to_owned(), if force { "FORCE" } else { "CHANGE" }.to_owned()];
    words.push(old.map_or_else(|| "-".to_owned(), |node| node.0.to_string()));
    if let Some((NodeId(id), Addresses { listen, client })) = new {
        let store = store_of(access, id, client)?;
        check_cluster(access, id, client, at)?;
        words.extend([id.to_string(), store, listen.to_string(), client.to_string()]);
    }
    let leader = ask_leader(access, at, &words)?;
    if let Some((id, _)) = new {
        print_line(&format!("node {}: receives the data", id.0));
        await_vote(access, leader, id)?;
    }
    match (old, new) {
        (Some(old), Some((new, _))) => print_line(&format!("node {} has replaced node {}", new.0, old.0)),
        (Some(old), None) => print_line(&format!("node {} is removed: stop it", old.0)),
        (None, Some((new, _))) => print_line(&format!("node {} is added", new.0)),
        (None, None) => {}
    }
    Ok(())
}

/// Refuses a new node that would reject every message of the cluster. Older releases do not report their cluster id.
fn check_cluster(access: &Access, id: u64, client: SocketAddr, at: SocketAddr) -> Result<(), String> {
    match [client, at].map(|node| field(&info(access, node).ok()?, "cluster_id").map(str::to_owned)) {
        [Some(found), Some(expected)] if found != expected => Err(format!(
            "node {id} has the cluster id {found}: create it again, and start it, with `--cluster {expected}`"
        )),
        _ => Ok(()),
    }
}

/// The store of a new node, which waits to join.
fn store_of(access: &Access, id: u64, client: SocketAddr) -> Result<String, String> {
    let deadline = Instant::now() + START_TIMEOUT;
    loop {
        let info = info(access, client).map_err(|error| {
            format!("node {id} does not answer at {client}: {error}. Start it first: `kv init --join`, then `kv node`")
        })?;
        match (field(&info, "node"), field(&info, "joining_store")) {
            (Some(node), _) if node != id.to_string() => {
                return Err(format!("{client} is the address of node {node}, not of node {id}"));
            }
            (_, Some(store)) => return Ok(store.to_owned()),
            // It has just started.
            _ if Instant::now() < deadline => thread::sleep(PAUSE),
            _ => {
                return Err(format!(
                    "node {id} does not wait to join: create its store with `kv init --join`"
                ));
            }
        }
    }
}

/// Sends a request to the leader, which any node names. Returns the leader's address.
fn ask_leader(access: &Access, mut at: SocketAddr, words: &[String]) -> Result<SocketAddr, String> {
    let deadline = Instant::now() + LEADER_TIMEOUT;
    loop {
        let reply = access.call(at, words).map_err(|error| format!("no answer from {at}: {error}"))?;
        let OwnedFrame::Error(error) = reply else { return Ok(at) };
        let parts: Vec<&str> = error.split(' ').collect();
        match parts.as_slice() {
            ["MOVED", _, leader] => at = leader.parse().map_err(|_| error.clone())?,
            ["TRYAGAIN" | "CLUSTERDOWN", ..] if Instant::now() < deadline => thread::sleep(PAUSE),
            _ => return Err(format!("the cluster refuses: {error}")),
        }
    }
}

/// Waits until the node at `at` counts `node` as a voter.
fn await_vote(access: &Access, at: SocketAddr, node: NodeId) -> Result<(), String> {
    let deadline = Instant::now() + CATCH_UP_TIMEOUT;
    while Instant::now() < deadline {
        // The node may be restarting.
        let voters = info(access, at).ok().and_then(|info| field(&info, "voters").map(str::to_owned));
        if voters.is_some_and(|voters| voters.split(',').any(|voter| voter == node.0.to_string())) {
            return Ok(());
        }
        thread::sleep(PAUSE);
    }
    Err(format!("node {} has not received all data after an hour. The cluster goes on trying", node.0))
}

fn info(access: &Access, at: SocketAddr) -> io::Result<String> {
    match access.call(at, &["INFO"])? {
        OwnedFrame::BulkString(text) => String::from_utf8(text).map_err(io::Error::other),
        other => Err(io::Error::other(format!("unexpected reply: {other:?}"))),
    }
}

fn field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
}
