//! Runs a cluster on one machine: one process for each node, and a file that stores the cluster's addresses.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt::Write as _;
use std::fs;
use std::io::{ErrorKind, Write as _};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, SystemTime};

use quorate::id::{ClusterId, NodeId};
use quorate_operator::Secret;

use crate::args::{self, Addresses, ClusterArgs};
use crate::password::Password;
use crate::{print_line, shards};

/// The first line of the cluster file.
const HEADER: &str = "kv cluster, format 1";
/// The name of the cluster file.
const FILE: &str = "cluster";
/// The name of the file with the secret of the nodes. A cluster gets one when it first runs with a password.
const SECRET: &str = "secret";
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
    let has_password = Password::load(args.clients.password_file.as_deref())?.is_some();
    let layout = Layout::load_or_create(args)?;
    let file = args.dir.join(SECRET);
    if has_password && !file.exists() {
        Secret { file }.run().map_err(|error| error.to_string())?;
    }
    let program =
        std::env::current_exe().map_err(|error| format!("cannot find the path of this program: {error}"))?;
    let has_left = |id: u64| {
        let saved = quorate::driver::sharding::Setup::saved_layout(args.dir.join(format!("node-{id}")));
        saved.is_ok_and(|shards| shards.is_removed(NodeId(id)))
    };
    let mut children = Vec::new();
    for (&NodeId(id), addresses) in layout.nodes.iter().filter(|(id, _)| !has_left(id.0)) {
        let words = layout.command_line("node", NodeId(id), args);
        let mut command = Command::new(&program);
        // The pipe closes however this process ends, and the child then stops.
        command.args(&words).arg("--until-stdin-closes").stdin(Stdio::piped());
        let child = command.spawn().map_err(|error| format!("cannot start node {id}: {error}"))?;
        print_line(&format!("node {id}: process {}, clients at {}", child.id(), addresses.client));
        children.push((id, words, child));
    }
    if let Some(first) = layout.nodes.values().next() {
        let follow = if shards::node::exists(&args.dir.join("node-1")) { "-c " } else { "" };
        print_line(&format!("try:  redis-cli {follow}-p {} set greeting hello", first.client.port()));
    }
    print_line("Ctrl-C stops the cluster. The same command starts it again.");
    while !children.is_empty() {
        thread::sleep(Duration::from_millis(100));
        children.retain_mut(|(id, words, child)| match child.try_wait() {
            Ok(None) => true,
            // The node has printed that it has drained.
            Ok(Some(_)) if has_left(*id) => false,
            Ok(Some(status)) => {
                let restart: Vec<_> = words.iter().map(|word| word.to_string_lossy()).collect();
                print_line(&format!(
                    "node {id} stopped ({status}). To start it again:\n    {} {}",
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
                for node in layout.nodes.keys() {
                    let words = ["kv".into()].into_iter().chain(layout.command_line("init", *node, args));
                    crate::run(args::parse(words).map_err(|error| error.to_string())?)?;
                }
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
        if example_support::has_contents(&args.dir) {
            let dir = args.dir.display();
            return Err(format!(
                "{dir} is not empty and has no cluster file (perhaps its creation was interrupted): name an empty or \
                 a new directory"
            ));
        }
        let at = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into();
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

    /// The arguments that run `command` for a node, without the name of the program.
    fn command_line(&self, command: &str, me: NodeId, args: &ClusterArgs) -> Vec<OsString> {
        let mut words: Vec<OsString> = vec![command.into()];
        let mut option = |name: &str, value: OsString| words.extend([name.into(), value]);
        option("--cluster", self.cluster.0.to_string().into());
        option("--id", me.0.to_string().into());
        option("--dir", args.dir.join(format!("node-{}", me.0)).into());
        for (node, Addresses { listen, client }) in &self.nodes {
            if *node == me {
                option("--listen", listen.to_string().into());
                option("--client", client.to_string().into());
            } else {
                option("--peer", format!("{}={listen}={client}", node.0).into());
            }
        }
        let secret = args.dir.join(SECRET);
        if secret.exists() {
            option("--secret-file", secret.into());
        }
        args.node_options().for_each(|(name, value)| option(name, value));
        words.extend(args.sharded.then(|| "--sharded".into()));
        words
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

/// A new cluster id from the clock: two clusters are not created within the same microsecond. It is below 2^53, so no reader of JSON
/// rounds it.
pub(crate) fn new_cluster_id() -> ClusterId {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    ClusterId(now.as_secs().wrapping_mul(1_000_000).wrapping_add(now.subsec_micros().into()))
}
