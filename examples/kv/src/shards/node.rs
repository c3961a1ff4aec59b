//! Creates, joins and runs one node with shards.

use std::collections::BTreeMap;
use std::net::ToSocketAddrs;
use std::path::Path;
use std::time::Duration;

use quorate::driver::service::Condition;
use quorate::driver::sharding::Setup;
use quorate::driver::{StartError, StoreError};
use quorate::id::{ClusterId, NodeId};
use quorate_operator::Mounted;
use tokio::time::sleep;

use super::describe::holdings;
use super::{Sharded, admin};
use crate::args::{Driver, JoinArgs, NodeArgs, RunArgs};
use crate::backend::Node;
use crate::node::{self, Front, explain_start};
use crate::setup::setup;
use crate::{print_error, print_line};

/// How often the progress and the health are compared with the last ones.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) fn exists(directory: &Path) -> bool {
    Setup::exists(directory)
}

/// Creates a node unless its directory exists, and runs it. It adds itself to the cluster.
pub(crate) fn join(JoinArgs { mut run, at, client_ca }: JoinArgs) -> Result<(), String> {
    let is_new = !exists(&run.node.dir);
    match admin::contact(&at, &run.node, client_ca, is_new) {
        Ok((cluster, peer)) => {
            run.node.cluster.get_or_insert(cluster);
            run.node.peers.extend(Some(peer).filter(|(id, _)| *id != run.node.id));
        }
        Err(error) if is_new => return Err(error),
        // After its first contact, a node remembers all others.
        Err(_) => {}
    }
    run.sharded = true;
    if is_new {
        node::init(&run, true)?;
    }
    node::run(&run)
}

/// Runs a node until it is shut down, has drained, or fails.
pub(crate) async fn run(args: &RunArgs) -> Result<(), String> {
    let NodeId(id) = args.node.id;
    if args.planted_bug_stale_reads {
        return Err(admin::lacks("--planted-bug-stale-reads"));
    }
    let setup = setup(&args.node, args.node.cluster)?;
    let front = Front::new(&args.node, &setup)?;
    let node = match launch(setup.into(), args) {
        // Without --cluster, the store names the cluster.
        Err(StartError::Store(StoreError::Foreign { found })) if args.node.cluster.is_none() => {
            launch(with_cluster(&args.node, found.cluster)?, args)
        }
        launched => launched,
    };
    let node = node.map_err(|error| explain_start(error, &args.node))?;
    let _mounted =
        Mounted::new(&node, &args.node.dir, &args.monitoring).map_err(|error| error.to_string())?;
    let (signalled, orphaned) = (node.clone(), node.clone());
    front.open(
        Node::Sharded(node.clone()),
        move || signalled.shutdown_gracefully(),
        move || orphaned.shutdown(),
    )?;
    tokio::spawn(print_progress(node.clone()));
    tokio::spawn(watch_health(node.clone()));
    node.join_async().await.map_err(|error| format!("node {id} stopped: {error}"))?;
    if node.layout().is_removed(node.id()) {
        print_line(&format!("node {id}: has left the cluster; delete its directory"));
    }
    Ok(())
}

fn with_cluster(args: &NodeArgs, cluster: ClusterId) -> Result<Setup, String> {
    setup(args, Some(cluster)).map(Into::into)
}

fn launch(
    mut setup: Setup,
    RunArgs { node: args, domain, restoring, .. }: &RunArgs,
) -> Result<Sharded, StartError> {
    if args.advertised().listen != args.addresses.listen
        && let Some(socket) = args.addresses.listen.to_socket_addrs()?.next()
    {
        setup = setup.listen_on(socket);
    }
    setup = setup.in_domain(domain.clone().unwrap_or_default());
    setup.max_node_bytes = args.max_disk_bytes;
    // Requests and moves must outlast an election, also with a long --election-timeout.
    let request_timeout = setup.service.config.request_timeout;
    setup.timing.request_timeout = setup.timing.request_timeout.max(request_timeout);
    setup.timing.stuck_after = setup.timing.stuck_after.max(request_timeout);
    args.request_timeout.apply_to_shards(&mut setup);
    if *restoring {
        setup = setup.restoring();
    }
    if args.driver == Driver::Tokio { setup.on_tokio() } else { setup }.start(&args.dir)
}

/// Prints what this node holds while the cluster rebalances, and when that has ended.
async fn print_progress(node: Sharded) {
    let (NodeId(id), mut last) = (node.id(), String::new());
    loop {
        sleep(REPORT_INTERVAL).await;
        let (progress, layout) = (node.progress().await, node.layout());
        let (held, is_member) = (holdings(&layout, node.id()), layout.node(node.id()).is_some());
        let (text, is_at_rest) = match progress {
            Ok(progress) if is_member && progress.is_at_rest() => {
                (format!("at rest with {held}: {progress}"), true)
            }
            Ok(progress) if progress.shards > 0 => (format!("rebalancing with {held}: {progress}"), false),
            _ if layout.shard_count() > 0 => ("the shard map has no leader".to_owned(), false),
            _ => ("waits for the cluster; its first start needs every node once".to_owned(), false),
        };
        if text != last && !(is_at_rest && last.starts_with("at rest")) {
            print_line(&format!("node {id}: {text}"));
            last = text;
        }
        // Weights change the layout too, so only an idle cluster waits here.
        if is_at_rest && node.layout_after(layout.epoch()).await.is_err() {
            return;
        }
    }
}

/// Prints the conditions of replicas that last for longer than an election.
async fn watch_health(node: Sharded) {
    let (mut last, mut printed) = (BTreeMap::new(), BTreeMap::new());
    loop {
        sleep(REPORT_INTERVAL).await;
        let troubles = node.health().into_iter().filter_map(|(group, health)| match health.full_disk {
            Some(full) => {
                Some((group, format!("the disk of {full} is nearly full: only reads and deletions go on")))
            }
            None => (health.condition != Condition::Ready).then(|| (group, health.condition.to_string())),
        });
        let troubles: BTreeMap<_, _> = troubles.collect();
        printed.retain(|group, _| troubles.contains_key(group));
        for (group, text) in troubles.iter().filter(|(group, _)| last.contains_key(*group)) {
            if printed.insert(*group, text.clone()).as_ref() != Some(text) {
                print_error(&format!("node {}: {group}: {text}", node.id().0));
            }
        }
        last = troubles;
    }
}
