//! Commands of an operator for a cluster with shards. The cluster does the work, so they may be interrupted and repeated.

use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use quorate::driver::Endpoint;
use quorate::id::{ClusterId, NodeId};

use crate::admin::{PAUSE, PROGRESS_INTERVAL, ask_leader, field, info};
use crate::args::{AccessArgs, Addresses, NodeArgs};
use crate::print_line;
use crate::remote::Access;

/// How long to wait for a cluster that does not reply or cannot proceed, and for a node that does not join.
const BLOCKED_TIMEOUT: Duration = Duration::from_secs(60);

/// The error for a command or an option that needs a single group.
pub(crate) fn lacks(what: &str) -> String {
    format!(
        "{what} is not available with shards. `kv shards` shows the state, `kv join` adds a node, and \
         `kv drain` removes one. After a disaster, see `kv shards --help` and `kv salvage`"
    )
}

/// Asks a running node for what a new one needs: the id of the cluster, and a peer.
pub(super) fn contact(
    at: &Endpoint,
    node: &NodeArgs,
    client_ca: Option<PathBuf>,
    is_new: bool,
) -> Result<(ClusterId, (NodeId, Addresses)), String> {
    let access = Access::load(&AccessArgs { password_file: node.clients.password_file.clone(), client_ca })?;
    let info = info(&access, at, &["shards"]).map_err(|error| format!("no answer from {at}: {error}"))?;
    if field(&info, "shards").is_none() {
        return Err(format!(
            "the cluster at {at} has no shards: use `kv init --join`, `kv node` and `kv add`"
        ));
    }
    if is_new && field(&info, &format!("node_{}", node.id.0)).is_some() {
        return Err(format!("--id: the cluster has a node {} already; choose a new number", node.id.0));
    }
    let parse = || {
        let number = |name| field(&info, name)?.parse().ok();
        let addresses = Addresses { listen: field(&info, "listen")?.parse().ok()?, client: at.clone() };
        Some((ClusterId(number("cluster_id")?), (NodeId(number("node")?), addresses)))
    };
    parse().ok_or_else(|| format!("the node at {at} is not part of a cluster yet: wait, or name another one"))
}

/// Waits until `new` has joined, drains `old`, and prints the progress until the cluster is at rest.
pub(crate) fn change(
    access: &Access,
    at: Endpoint,
    old: Option<NodeId>,
    new: Option<NodeId>,
) -> Result<(), String> {
    let mut watch = Watch { access, nodes: vec![at], subjects: old.into_iter().chain(new).collect() };
    let is_member = |info: &str, NodeId(id)| field(info, &format!("node_{id}")).is_some();
    if let Some(new) = new {
        let remedy = format!("node {} has not joined: start it with `kv join`", new.0);
        watch.until(|info| is_member(info, new), Some(&remedy))?;
    }
    if let Some(NodeId(old)) = old {
        // This learns the other nodes while the first one still runs.
        watch.until(|_| true, None)?;
        ask_leader(access, &watch.nodes[0], &["MEMBERS", "CHANGE", &old.to_string()].map(str::to_owned))?;
    }
    watch.until(
        |info| field(info, "at_rest") == Some("1") && !old.is_some_and(|old| is_member(info, old)),
        None,
    )?;
    new.inspect(|new| print_line(&format!("node {} is added, and has its share", new.0)));
    old.inspect(|old| print_line(&format!("node {} is removed; if it runs, it stops by itself", old.0)));
    Ok(())
}

struct Watch<'a> {
    access: &'a Access,
    /// The first one is asked. A node that drains disappears, so the others are learned from each reply.
    nodes: Vec<Endpoint>,
    subjects: Vec<NodeId>,
}

impl Watch<'_> {
    /// Polls `INFO` until `is_done` holds. Without progress, or with `overdue` in any case, it waits only for a while.
    fn until(&mut self, is_done: impl Fn(&str) -> bool, overdue: Option<&str>) -> Result<(), String> {
        let (mut unblocked, mut last) = (Instant::now(), (Instant::now(), String::new()));
        loop {
            let (text, is_blocked) = match info(self.access, &self.nodes[0], &["shards", "rebalancing"]) {
                Ok(info) => {
                    self.learn(&info);
                    if is_done(&info) {
                        return Ok(());
                    }
                    (self.describe(&info), field(&info, "blocked") != Some("0"))
                }
                Err(error) => {
                    let text = format!("no answer from {}: {error}", self.nodes[0]);
                    self.nodes.rotate_left(1);
                    (text, true)
                }
            };
            if !is_blocked && overdue.is_none() {
                unblocked = Instant::now();
            } else if unblocked.elapsed() > BLOCKED_TIMEOUT {
                let stuck = || format!("no progress: {text}. The cluster goes on trying");
                return Err(overdue.map_or_else(stuck, str::to_owned));
            }
            if last.0.elapsed() > PROGRESS_INTERVAL && last.1 != text {
                print_line(&text);
                last = (Instant::now(), text);
            }
            thread::sleep(PAUSE);
        }
    }

    fn learn(&mut self, info: &str) {
        let addresses =
            info.lines().filter_map(|line| line.split_once(":client=")?.1.split(',').next()?.parse().ok());
        let new: Vec<Endpoint> = addresses.filter(|address| !self.nodes.contains(address)).collect();
        self.nodes.extend(new);
    }

    fn describe(&self, info: &str) -> String {
        let held = |NodeId(id): &NodeId| {
            let (_, holdings) = field(info, &format!("node_{id}"))?.split_once(",slots=")?;
            Some(format!("node {id} holds slots={holdings}; "))
        };
        self.subjects.iter().filter_map(held).collect::<String>()
            + field(info, "progress").unwrap_or_default()
    }
}
