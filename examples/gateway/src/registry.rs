//! The gateway's replica of a keyspace, in which upstreams with a `service` find their servers.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate::coordination::{RecipeError, Roster};
use quorate::driver::coordination::{KeyspaceNode, Observer};
use quorate::driver::routing::SharedBalancer;
use quorate::driver::service::{Event, Setup};
use quorate::driver::{Endpoint, StartError, StoreError, Tls, TlsMode};
use quorate::id::{ClusterId, NodeId};
use quorate::raft::Notice;
use quorate::replicated::{Cause, Error};
use quorate::routing;
use toml::Spanned;

use crate::config::{Invalid, Registry};
use crate::limits::lock;
use crate::metrics::METRICS;
use crate::pool::Pool;

/// The servers that an upstream has last found.
pub(crate) type Found = Arc<Mutex<Vec<(routing::Endpoint, Pool)>>>;

const EXPOSED: &str = "any host that reaches the gateway's address in `nodes` could add servers: \
    set `secret_file`, or `insecure = true` if a service mesh or a VPN protects the port";

/// Validates the table. It opens no file and no port.
pub(crate) fn setup(table: &Spanned<Registry>) -> Result<Setup, Invalid> {
    let Registry { cluster, id, nodes, secret_file, tls_mode, insecure, .. } = table.get_ref();
    let mut endpoints = BTreeMap::new();
    for (node, address) in nodes {
        let number = node
            .get_ref()
            .parse()
            .map_err(|_| Invalid::at(node, format!("\"{node}\" must be a node's number")))?;
        let endpoint: Endpoint = address.get_ref().parse().map_err(|error| Invalid::at(address, error))?;
        // The node checks this too when it starts, after it has resolved a host name.
        let is_exposed = |address: SocketAddr| !address.ip().to_canonical().is_loopback();
        if number == *id
            && secret_file.is_none()
            && !insecure
            && address.get_ref().parse().is_ok_and(is_exposed)
        {
            return Err(Invalid::at(table, EXPOSED));
        }
        if endpoints.insert(NodeId(number), endpoint).is_some() {
            return Err(Invalid::at(node, format!("`nodes` names node {number} twice: remove one")));
        }
    }
    if !endpoints.contains_key(&NodeId(*id)) {
        return Err(Invalid::at(table, format!("`nodes` lacks {id}, the gateway itself: add its address")));
    }
    if let Some(mode) = tls_mode
        && (secret_file.is_none() || mode.get_ref().parse::<TlsMode>().is_err())
    {
        return Err(Invalid::at(mode, "must be accept, dial or require, and needs `secret_file`"));
    }
    let setup = Setup::new(ClusterId(*cluster), NodeId(*id), endpoints);
    Ok(if *insecure { setup.insecure() } else { setup })
}

/// Reads `secret_file`, if the table has one.
pub(crate) fn with_secret(table: &Registry, setup: Setup) -> Result<Setup, String> {
    let Some(file) = &table.secret_file else { return Ok(setup) };
    let tls = Tls::from_secret_file(file).map_err(|error| format!("registry: secret_file: {error}"))?;
    let mode = table.tls_mode.as_ref().and_then(|mode| mode.get_ref().parse().ok());
    Ok(setup.with_tls(tls.with_mode(mode.unwrap_or_default())))
}

/// Creates the store, once in the life of this node.
pub(crate) fn init(table: &Registry, setup: Setup) -> Result<(), StartError> {
    if table.join { setup.joining() } else { setup }.create(&table.dir)
}

/// The node has threads of its own, so a load of requests does not delay its heartbeats.
pub(crate) fn start(table: &Registry, setup: Setup) -> Result<KeyspaceNode, String> {
    let node = KeyspaceNode::start(setup, &table.dir).map_err(|error| match error {
        StartError::Store(StoreError::Missing { .. }) => {
            let dir = table.dir.display();
            format!("registry: {dir} holds no store: mount its volume, or for a new node, run `gateway init`")
        }
        StartError::Options(error) if error.field == "listener" => format!("registry: {EXPOSED}"),
        error => format!("registry: {error}"),
    })?;
    let service = node.service().clone();
    std::thread::spawn(move || {
        while let Some(event) = service.next_event() {
            if let Event::Raft(Notice::Joining { store }) = event {
                eprintln!("registry: waits to join: run `members add` at the leader, with `--store {store}`");
            }
        }
        service.join().unwrap_or_else(|error| eprintln!("registry: the node has failed: {error}"));
    });
    Ok(node)
}

/// Passes each roster to the balancer. While the registry is unavailable, the last servers remain.
pub(crate) async fn follow(
    mut service: Observer<Roster>,
    upstream: String,
    servers: SharedBalancer<Pool>,
    found: Found,
) {
    let report = |problem: &dyn std::fmt::Display| eprintln!("upstream {upstream}: {problem}");
    loop {
        let roster = match service.next().await {
            Ok(roster) => roster,
            Err(RecipeError::Unavailable(Error::NotApplied(Cause::Stopped))) => return,
            Err(error) => {
                report(&error);
                tokio::time::sleep(Duration::from_secs(1)).await;
                continue;
            }
        };
        roster.unreadable.iter().for_each(|error| report(error));
        let mut former: BTreeMap<_, _> =
            lock(&found).iter().map(|(it, pool)| (it.name.clone(), pool.clone())).collect();
        let mut endpoints = Vec::new();
        for instance in roster.healthy() {
            // A server that remains retains its idle connections.
            let Some(pool) =
                former.remove(instance.address.as_str()).or_else(|| Pool::parse(&instance.address))
            else {
                report(&format!("the instance {:?} is skipped: it must be HOST:PORT", instance.address));
                continue;
            };
            endpoints.push((instance.endpoint(), pool));
        }
        lock(&found).clone_from(&endpoints);
        servers.update(endpoints).unwrap_or_else(|error| report(&error));
        for pool in former.values() {
            _ = METRICS.failed_attempts.remove_label_values(&[upstream.as_str(), pool.address.as_str()]);
        }
    }
}
