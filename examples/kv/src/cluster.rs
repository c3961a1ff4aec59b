//! Runs a cluster on one machine: one process for each node, and a file that stores the cluster's addresses.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::io::{ErrorKind, Write as _};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, SystemTime};

use quorate::id::{ClusterId, NodeId};

use crate::args::{Addresses, COMPACT_AFTER, ClusterArgs, NodeArgs};
use crate::{node, print_line};

/// The first line of the cluster file.
const HEADER: &str = "kv cluster, format 1";
/// The name of the cluster file.
const FILE: &str = "cluster";
const NODES: u16 = 3;
/// The base port: node N serves clients on this port plus N.
const PORT: u16 = 6300;
/// The distance from a node's client port to its port for other nodes.
const PEER_PORTS: u16 = 700;

/// The content of the cluster file.
#[derive(Debug, PartialEq, Eq)]
struct Layout {
    cluster: ClusterId,
    nodes: BTreeMap<NodeId, Addresses>,
}

/// Starts the nodes, and waits until all of them have ended.
pub(crate) fn run(args: &ClusterArgs) -> Result<(), String> {
    let layout = Layout::load_or_create(args)?;
    let program =
        std::env::current_exe().map_err(|error| format!("cannot find the path of this program: {error}"))?;
    let mut children = Vec::new();
    for node in layout.node_args(args) {
        let mut command = Command::new(&program);
        // The pipe closes however this process ends, and the child then stops.
        command.args(node.command_line("node")).arg("--until-stdin-closes").stdin(Stdio::piped());
        let child = command.spawn().map_err(|error| format!("cannot start node {}: {error}", node.id.0))?;
        print_line(&format!(
            "node {}: process {}, clients at {}",
            node.id.0,
            child.id(),
            node.addresses.client
        ));
        children.push((node, child));
    }
    if let Some(first) = layout.nodes.values().next() {
        print_line(&format!("try:  redis-cli -p {} set greeting hello", first.client.port()));
    }
    print_line("Ctrl-C stops the cluster. The same command starts it again.");
    while !children.is_empty() {
        thread::sleep(Duration::from_millis(100));
        children.retain_mut(|(node, child)| match child.try_wait() {
            Ok(None) => true,
            Ok(Some(status)) => {
                let restart = node.command_line("node");
                let restart: Vec<_> = restart.iter().map(|word| word.to_string_lossy()).collect();
                print_line(&format!(
                    "node {} stopped ({status}). To start it again:\n    {} {}",
                    node.id.0,
                    program.display(),
                    restart.join(" ")
                ));
                false
            }
            Err(_) => false,
        });
    }
    Err("no node is running any more".to_owned())
}

impl Layout {
    /// Reads the cluster file, or creates a new cluster if there is none.
    fn load_or_create(args: &ClusterArgs) -> Result<Self, String> {
        let path = args.dir.join(FILE);
        match fs::read_to_string(&path) {
            Ok(text) => {
                let layout = Self::parse(&text)
                    .ok_or_else(|| format!("{} is not a cluster file: name another --dir", path.display()))?;
                layout.check_args(args)?;
                Ok(layout)
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let layout = Self::new(args)?;
                layout.node_args(args).iter().try_for_each(|node| node::init(node, false))?;
                // Written last: if this file exists, all stores were created, and none is ever created again.
                layout.write(&args.dir)?;
                Ok(layout)
            }
            Err(error) => Err(format!("cannot read {}: {error}", path.display())),
        }
    }

    fn new(args: &ClusterArgs) -> Result<Self, String> {
        let nodes = args.nodes.unwrap_or(NODES);
        let base = args.port.unwrap_or(PORT);
        if fs::read_dir(&args.dir).is_ok_and(|mut entries| entries.next().is_some()) {
            let dir = args.dir.display();
            return Err(format!(
                "{dir} is not empty and has no cluster file (perhaps its creation was interrupted): name an empty or \
                 a new directory"
            ));
        }
        let at = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let addresses =
            |node: u16| Addresses { listen: at(base + PEER_PORTS + node), client: at(base + node) };
        let nodes = (1..=nodes).map(|node| (NodeId(node.into()), addresses(node))).collect();
        Ok(Self { cluster: new_cluster_id(), nodes })
    }

    /// Checks that the options match the existing cluster.
    fn check_args(&self, args: &ClusterArgs) -> Result<(), String> {
        let dir = args.dir.display();
        if let Some(nodes) = args.nodes
            && usize::from(nodes) != self.nodes.len()
        {
            let existing = self.nodes.len();
            return Err(format!("--nodes: the cluster in {dir} has {existing} nodes; omit the option"));
        }
        let port = self.nodes.values().next().map_or(0, |first| first.client.port().saturating_sub(1));
        if args.port.is_some_and(|asked| asked != port) {
            return Err(format!("--port: the cluster in {dir} uses {port}; omit the option"));
        }
        Ok(())
    }

    /// The arguments that run each node.
    fn node_args(&self, args: &ClusterArgs) -> Vec<NodeArgs> {
        let args = |(&id, &addresses): (&NodeId, &Addresses)| {
            let mut peers = self.nodes.clone();
            peers.remove(&id);
            let peers = peers.into_iter().collect();
            let dir = args.dir.join(format!("node-{}", id.0));
            let (cluster, compact_after, driver) = (self.cluster, COMPACT_AFTER, args.driver);
            let (clients, until_stdin_closes) = (args.clients.clone(), false);
            NodeArgs {
                id,
                cluster,
                dir,
                addresses,
                advertise: None,
                planted_bug_stale_reads: false,
                peers,
                compact_after,
                driver,
                until_stdin_closes,
                clients,
            }
        };
        self.nodes.iter().map(args).collect()
    }

    fn write(&self, dir: &Path) -> Result<(), String> {
        let mut text = format!("{HEADER}\nid {}\n", self.cluster.0);
        for (node, Addresses { listen, client }) in &self.nodes {
            let _ = writeln!(text, "node {} {listen} {client}", node.0);
        }
        let path = dir.join(FILE);
        // Atomic: write and sync a temporary file, then rename it.
        let unfinished = dir.join("cluster.new");
        let written = fs::create_dir_all(dir)
            .and_then(|()| fs::File::create(&unfinished))
            .and_then(|mut file| file.write_all(text.as_bytes()).and_then(|()| file.sync_all()))
            .and_then(|()| fs::rename(&unfinished, &path))
            // Sync the directory too: otherwise a power cut may lose the name of the file.
            .and_then(|()| if cfg!(unix) { fs::File::open(dir)?.sync_all() } else { Ok(()) });
        written.map_err(|error| format!("cannot write {}: {error}", path.display()))
    }

    fn parse(text: &str) -> Option<Self> {
        let mut lines = text.lines();
        if lines.next()? != HEADER {
            return None;
        }
        let cluster = ClusterId(lines.next()?.strip_prefix("id ")?.parse().ok()?);
        let mut nodes = BTreeMap::new();
        for line in lines {
            let mut words = line.strip_prefix("node ")?.split(' ');
            let (id, listen, client) = (words.next()?, words.next()?, words.next()?);
            let addresses = Addresses { listen: listen.parse().ok()?, client: client.parse().ok()? };
            nodes.insert(NodeId(id.parse().ok()?), addresses);
        }
        (!nodes.is_empty()).then_some(Self { cluster, nodes })
    }
}

/// A new cluster id from the clock: two clusters are not created within the same nanosecond.
fn new_cluster_id() -> ClusterId {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    ClusterId(now.as_secs().wrapping_mul(1_000_000_000).wrapping_add(now.subsec_nanos().into()))
}
