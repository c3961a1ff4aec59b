//! Three processes of the program, and their clients.

use std::io::{self, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use example_support::{Processes, TIMEOUT, free_ports, run};
use tempfile::TempDir;

pub const PROGRAM: &str = env!("CARGO_BIN_EXE_sqlite-bank");
pub const NODES: [u16; 3] = [1, 2, 3];

/// The answer of the node at `port`. It is empty if the request may have arrived, and no answer has.
pub fn send(port: u16, request: &str) -> String {
    let Ok(mut stream) = TcpStream::connect(("127.0.0.1", port)) else { return "failed".to_owned() };
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let answer =
        stream.write_all(format!("{request}\n").as_bytes()).and_then(|()| io::read_to_string(stream));
    answer.unwrap_or_default()
}

/// The standard output of a command, if that has succeeded.
pub fn output(arguments: &[&str]) -> Option<String> {
    let output = Command::new(PROGRAM).args(arguments).stdin(Stdio::null()).output().unwrap();
    output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
}

pub struct Cluster {
    pub processes: Processes,
    port: u16,
    pub root: TempDir,
}

impl Cluster {
    pub fn without_nodes() -> Self {
        let root = tempfile::tempdir().unwrap();
        // Nodes 4 to 6 are for new clusters.
        Self { processes: Processes::new(PROGRAM, root.path()), port: free_ports(12), root }
    }

    pub fn start() -> Self {
        let cluster = Self::without_nodes();
        for node in NODES {
            cluster.operate(&["init"], node).unwrap();
            cluster.start_node(node);
        }
        NODES.into_iter().for_each(|node| assert_eq!(cluster.balance(node, "bank"), 0));
        cluster
    }

    pub fn start_node(&self, node: u16) {
        self.start_node_with(node, &[]);
    }

    pub fn start_node_with(&self, node: u16, options: &[&str]) {
        let client = format!("--client=127.0.0.1:{}", self.client_port(node));
        let command = [&["run", &client, "--stop-with-stdin"], options].concat();
        self.processes.start(node, self.arguments(&command, node)).unwrap();
    }

    /// Runs a command that takes the options of `node`.
    pub fn operate(&self, command: &[&str], node: u16) -> Result<(), String> {
        run(PROGRAM, self.arguments(command, node))
    }

    /// Nodes 4 and 5 each found a cluster, and node 6 belongs to that of node 5.
    fn arguments(&self, command: &[&str], node: u16) -> Vec<String> {
        let mut arguments: Vec<_> = command.iter().map(|word| (*word).to_owned()).collect();
        arguments.extend([
            format!("--dir={}", self.directory(node)),
            format!("--id={node}"),
            format!("--address={}", self.address(node)),
            "--election-timeout=400ms".to_owned(),
            "--short-log".to_owned(),
        ]);
        if NODES.contains(&node) {
            let peers = NODES.into_iter().filter(|peer| *peer != node);
            arguments.extend(peers.map(|peer| format!("--peer={peer}={}", self.address(peer))));
        } else {
            arguments.push(format!("--cluster={}", node.min(5)));
        }
        arguments
    }

    pub fn address(&self, node: u16) -> String {
        format!("127.0.0.1:{}", self.client_port(node) + 6)
    }

    pub fn client_port(&self, node: u16) -> u16 {
        self.port + node - 1
    }

    pub fn directory(&self, node: u16) -> String {
        self.root.path().join(node.to_string()).display().to_string()
    }

    /// A path in the directory of the node's databases.
    pub fn state(&self, node: u16, name: &str) -> PathBuf {
        [&self.directory(node), "quorate.state", name].iter().collect()
    }

    /// The number of the node's current database. Each installation raises it.
    pub fn generation(&self, node: u16) -> u64 {
        let names = self.state(node, "").read_dir().unwrap().map(|entry| entry.unwrap().file_name());
        names.filter_map(|name| name.to_str()?.parse().ok()).max().unwrap_or(0)
    }

    /// A linearizable read.
    pub fn balance(&self, node: u16, name: &str) -> i64 {
        let ask = || send(self.client_port(node), &format!("balance {name}"));
        self.processes.wait("a read", || ask().strip_prefix("ok ")?.trim().parse().ok()).unwrap()
    }

    /// A number in the output of `status --json`.
    pub fn status(&self, node: u16, field: &str) -> u64 {
        let ask = || output(&["status", "--json", "--dir", &self.directory(node)]);
        let json = self.processes.wait("the status", ask).unwrap();
        let (_, value) = json.split_once(&format!("\"{field}\":")).unwrap();
        value.trim_start().split(|it: char| !it.is_ascii_digit()).next().unwrap().parse().unwrap()
    }
}
