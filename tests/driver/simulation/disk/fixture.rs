//! The program of a node with a [`Table`], and the acts of its operator.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use quorate::driver::NodeError;
use quorate::driver::service::{DiskService, Location, Setup};
use quorate::id::{ClusterId, NodeId};
use quorate::raft::{MemberChange, Status};
use quorate::testing::simulation::{Boot, Daemon, Sim, SimNode, SimNodes};

use super::table::{Options, Table};

pub const SECOND: Duration = Duration::from_secs(1);
/// The directory of a node's databases.
pub const HOME: &str = "/data/quorate.state";

pub struct Node(pub DiskService<Table>);

impl Daemon for Node {
    fn stop(&self) {
        self.0.shutdown_gracefully();
    }

    async fn ended(&self) -> Result<(), NodeError> {
        self.0.join_async().await
    }
}

/// Three new nodes.
pub fn cluster(sim: Sim, options: &Options) -> SimNodes<Node> {
    tuned_cluster(sim, options, |_| {})
}

pub fn tuned_cluster(sim: Sim, options: &Options, tune: fn(&mut Setup)) -> SimNodes<Node> {
    let options = options.clone();
    sim.nodes(3, move |boot| {
        let mut setup = setup(boot, boot.cluster());
        tune(&mut setup);
        if boot.is_first() {
            setup.create(boot.directory())?;
        }
        start(boot, setup, &options)
    })
}

/// The founder of a second cluster, which restores `backup`.
pub fn restored(sim: Sim, options: &Options, backup: Vec<u8>) -> SimNodes<Node> {
    let options = options.clone();
    sim.nodes(1, move |boot| {
        let setup = setup(boot, ClusterId(2));
        if boot.is_first() && boot.is_joining() {
            setup.create(boot.directory())?;
        } else if boot.is_first() {
            boot.write_file("/backup", &backup)?;
            _ = setup.restore_on_disk::<Table>("/backup", boot.directory(), options.clone(), |_, _| {})?;
        }
        start(boot, setup, &options)
    })
}

/// The log is short, so a node that misses a few writes needs a copy.
fn setup(boot: &Boot, cluster: ClusterId) -> Setup {
    let mut setup = boot.service_setup();
    setup.options.identity.cluster = cluster;
    setup.config.raft.cluster = cluster;
    setup.config.compact_after_bytes = 256;
    setup.config.raft.trailing_entries = 0;
    setup
}

fn start(boot: &Boot, setup: Setup, options: &Options) -> Result<Node, Box<dyn Error>> {
    let names = options.files.list(Path::new(HOME)).unwrap_or_default();
    if names.iter().any(|name| name == "incoming") {
        boot.sim().count("disk: start after an interrupted installation");
    }
    if names.iter().filter(|name| name.parse::<u64>().is_ok()).count() > 1 {
        boot.sim().count("disk: start beside a replaced database");
    }
    Ok(Node(setup.start_on_disk(boot.directory(), options.clone())?))
}

/// Starts one more node, and returns it once its promotion is committed.
pub async fn enrol(sim: Sim, nodes: &SimNodes<Node>, replaces: Option<NodeId>) -> SimNode<Node> {
    let joiner = nodes.add();
    let node = joiner.id();
    let address = Location::try_from(joiner.address()).unwrap().to_bytes();
    let store = loop {
        match joiner.call(async |Node(service)| service.joining_store()).await {
            Ok(Some(store)) => break store,
            _ => sim.sleep(SECOND / 10).await,
        }
    };
    // An attempt with an unknown outcome may have added the node. So the members decide the next step.
    let step = async |Node(service): &Node| -> Result<(), Box<dyn Error>> {
        let address = address.clone();
        let status = service.members().iter().find(|member| member.node == node).map(|member| member.status);
        if status == Some(Status::Voter) {
            // This changes nothing, but succeeds only after the promotion is committed.
            return Ok(service.change_members([MemberChange::Move { node, address }]).await?);
        }
        if status.is_none() {
            let add = MemberChange::Add { node, store, address };
            service.change_members([add, MemberChange::Promote { node, replaces }]).await?;
        }
        Err(format!("{node} has no vote yet").into())
    };
    nodes.retry(step).await;
    joiner
}

/// The bytes of a backup from a random node.
pub async fn back_up(sim: Sim, nodes: &SimNodes<Node>) -> Vec<u8> {
    let attempt = async |Node(service): &Node| -> Result<_, Box<dyn Error>> {
        let service = service.clone();
        // A backup blocks. In the caller's task, it would hold up the clients.
        let written = sim.spawn(async move {
            let mut bytes = Vec::new();
            service.backup_to(&mut bytes, |_, _| {}).map(|_| bytes)
        });
        Ok(written.await??)
    };
    nodes.retry(attempt).await
}
