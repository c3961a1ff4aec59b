//! Commands of an operator for a running cluster. They speak the Redis protocol, like every client.

use std::collections::BTreeSet;
use std::io;
use std::thread;
use std::time::{Duration, Instant};

use quorate::driver::Endpoint;
use quorate::id::{ClusterId, NodeId};
use redis_protocol::resp2::types::OwnedFrame;

use crate::args::{AccessArgs, Addresses, ChangeArgs, NodeArgs};
use crate::remote::{Access, call};
use crate::{print_line, shards};

/// How long to try to reach a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a new node may take to start.
const START_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a new node may take to receive all data.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3600);
/// How long to wait for a new node that the leader does not reach.
const BLOCKED_TIMEOUT: Duration = Duration::from_secs(15);
/// The shortest time between two lines of progress.
pub(crate) const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// The pause between two attempts.
pub(crate) const PAUSE: Duration = Duration::from_millis(200);

/// Removes a node from the cluster, adds one, or replaces one by the other. Returns once the change has ended.
pub(crate) fn change(
    ChangeArgs { at, force, access }: ChangeArgs,
    old: Option<NodeId>,
    new: Option<(NodeId, Addresses)>,
) -> Result<(), String> {
    let access = &Access::load(&access)?;
    if info(access, &at, &["shards"]).is_ok_and(|info| field(&info, "shards").is_some()) {
        return if force {
            Err(shards::admin::lacks("--force"))
        } else {
            shards::admin::change(access, at, old, new.map(|(node, _)| node))
        };
    }
    let mut words = vec!["MEMBERS".to_owned(), if force { "FORCE" } else { "CHANGE" }.to_owned()];
    words.push(old.map_or_else(|| "-".to_owned(), |node| node.0.to_string()));
    if let Some((NodeId(id), Addresses { listen, client })) = &new {
        let store = store_of(access, *id, client)?;
        check_cluster(access, *id, client, &at)?;
        words.extend([id.to_string(), store, listen.to_string(), client.to_string()]);
    }
    let leader = ask_leader(access, &at, &words)?;
    if let Some((id, addresses)) = &new {
        print_line(&format!("node {}: receives the data", id.0));
        await_vote(access, leader, *id, &addresses.client)?;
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
fn check_cluster(access: &Access, id: u64, client: &Endpoint, at: &Endpoint) -> Result<(), String> {
    match [client, at]
        .map(|node| field(&info(access, node, &["raft"]).ok()?, "cluster_id").map(str::to_owned))
    {
        [Some(found), Some(expected)] if found != expected => Err(format!(
            "node {id} has the cluster id {found}: create it again, and start it, with `--cluster {expected}`"
        )),
        _ => Ok(()),
    }
}

/// The cluster of the peers that know a leader. With TLS for clients none is asked, since a node lacks their authority.
pub(crate) fn cluster_of_peers(args: &NodeArgs) -> Result<Option<ClusterId>, String> {
    if args.clients.client_cert.is_some() {
        return Ok(None);
    }
    let password_file = args.clients.password_file.clone();
    // The file need not exist before the first start.
    let Ok(access) = Access::load(&AccessArgs { password_file, client_ca: None }) else { return Ok(None) };
    let answers = args.peers.iter().filter_map(|(_, peer)| {
        let info = info(&access, &peer.client, &["raft"]).ok()?;
        field(&info, "leader").filter(|leader| !leader.is_empty())?;
        field(&info, "cluster_id")?.parse().ok()
    });
    let clusters: BTreeSet<u64> = answers.collect();
    if clusters.len() > 1 {
        return Err(format!(
            "the peers belong to the clusters {clusters:?}: name the right one with --cluster"
        ));
    }
    Ok(clusters.first().copied().map(ClusterId))
}

/// The store of a new node, which waits to join.
fn store_of(access: &Access, id: u64, client: &Endpoint) -> Result<String, String> {
    let deadline = Instant::now() + START_TIMEOUT;
    loop {
        let info = info(access, client, &["raft"]).map_err(|error| {
            if error.kind() == io::ErrorKind::PermissionDenied {
                return format!("node {id} at {client}: {error}");
            }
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
pub(crate) fn ask_leader(access: &Access, first: &Endpoint, words: &[String]) -> Result<Endpoint, String> {
    let (mut at, deadline) = (first.clone(), Instant::now() + LEADER_TIMEOUT);
    loop {
        let stream = access.connect(&at);
        // A node names a dead leader until the next election.
        if stream.is_err() && at != *first && Instant::now() < deadline {
            at.clone_from(first);
            thread::sleep(PAUSE);
            continue;
        }
        let reply = stream.and_then(|mut stream| call(&mut stream, words));
        let reply = reply.map_err(|error| format!("no answer from {at}: {error}"))?;
        let OwnedFrame::Error(error) = reply else { return Ok(at) };
        let parts: Vec<&str> = error.split(' ').collect();
        match parts.as_slice() {
            ["MOVED", _, leader] => at = leader.parse().map_err(|_| error.clone())?,
            ["TRYAGAIN" | "CLUSTERDOWN", ..] if Instant::now() < deadline => {
                // The address of a dead leader may now belong to its replacement, which knows no leader.
                at.clone_from(first);
                thread::sleep(PAUSE);
            }
            _ => return Err(format!("the cluster refuses: {error}")),
        }
    }
}

/// Waits until `node` votes, and prints what the leader waits for. `own` is the node's address for clients.
fn await_vote(access: &Access, mut at: Endpoint, NodeId(node): NodeId, own: &Endpoint) -> Result<(), String> {
    let (begun, mut unblocked, mut last) = (Instant::now(), Instant::now(), (Instant::now(), String::new()));
    while begun.elapsed() < CATCH_UP_TIMEOUT {
        thread::sleep(PAUSE);
        let info = info(access, &at, &["raft", "members"]).unwrap_or_default();
        if field(&info, "voters")
            .is_some_and(|voters| voters.split(',').any(|voter| voter == node.to_string()))
        {
            return Ok(());
        }
        let (text, is_blocked) = if field(&info, "role") != Some("leader") {
            at = field(&info, "leader_address").and_then(|leader| leader.parse().ok()).unwrap_or(own.clone());
            ("waiting for a leader", true)
        } else if field(&info, &format!("member_{node}")).is_none() {
            return Err(format!("node {node} was removed before it voted"));
        } else if let Some(obstacle) = field(&info, &format!("blocked_{node}")) {
            (obstacle, true)
        } else {
            (field(&info, &format!("progress_{node}")).unwrap_or("catching up"), false)
        };
        if !is_blocked {
            unblocked = Instant::now();
        } else if unblocked.elapsed() > BLOCKED_TIMEOUT {
            return Err(format!("node {node} makes no progress: {text}. {}", goes_on(node)));
        }
        if last.0.elapsed() > PROGRESS_INTERVAL && last.1 != text {
            print_line(&format!("node {node}: {text}"));
            last = (Instant::now(), text.to_owned());
        }
    }
    Err(format!("node {node} has not received all data after an hour. {}", goes_on(node)))
}

fn goes_on(node: u64) -> String {
    format!(
        "The cluster goes on trying: `kv members move` corrects an address, and `kv remove {node}` ends the attempt"
    )
}

pub(crate) fn info(access: &Access, at: &Endpoint, sections: &[&str]) -> io::Result<String> {
    match access.call(at, &[&["INFO"], sections].concat())? {
        OwnedFrame::BulkString(text) => String::from_utf8(text).map_err(io::Error::other),
        other => Err(io::Error::other(format!("unexpected reply: {other:?}"))),
    }
}

pub(crate) fn field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
}
