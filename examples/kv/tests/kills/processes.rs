//! A test cluster: nodes as processes that can be killed.

use std::ffi::OsStr;
use std::fmt::Debug;
use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;

use tempfile::TempDir;

use crate::client;

pub(crate) use crate::programs::{free_ports, wait};

/// The program.
pub(crate) fn program() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_kv"))
}

/// Runs the program with arguments that it must refuse. Returns its error message.
pub(crate) fn refused(args: &[impl AsRef<OsStr> + Debug]) -> String {
    let output = Command::new(program()).args(args).stdin(Stdio::null()).output().expect("the program runs");
    assert!(!output.status.success(), "{args:?} was accepted");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Runs the program with arguments that it must accept.
pub(crate) fn accepted(args: &[String]) {
    let output = Command::new(program()).args(args).stdin(Stdio::null()).output().expect("the program runs");
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
}

/// A cluster with a process for each node. Dropping it kills the processes, and prints their output if the test failed.
pub(crate) struct Cluster {
    directory: TempDir,
    ports: u16,
    nodes: Vec<Option<Child>>,
}

impl Cluster {
    /// Creates and starts `nodes` nodes.
    pub(crate) fn start(nodes: u16) -> Self {
        Self::start_with_spare(nodes, 0)
    }

    /// The same with ports for `spare` nodes that join later.
    pub(crate) fn start_with_spare(nodes: u16, spare: u16) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let ports = free_ports(2 * (nodes + spare));
        let mut cluster = Self { directory, ports, nodes: (0..nodes).map(|_| None).collect() };
        (0..cluster.len()).for_each(|node| cluster.init(node));
        cluster.start_all();
        cluster
    }

    /// Creates and starts a node that waits to join. Returns its number.
    pub(crate) fn start_joining(&mut self) -> usize {
        let node = self.len();
        self.nodes.push(None);
        let mut args = self.args(node);
        args[0] = "init".to_owned();
        args.push("--join".to_owned());
        accepted(&args);
        self.start_node(node);
        node
    }

    /// The number and the addresses of a node, as an argument.
    pub(crate) fn peer(&self, node: usize) -> String {
        format!("{}={}={}", node + 1, self.address(2 * node + 1), self.address(2 * node))
    }

    pub(crate) fn len(&self) -> usize {
        self.nodes.len()
    }

    /// The client addresses of the nodes.
    pub(crate) fn clients(&self) -> Vec<SocketAddr> {
        (0..self.len()).map(|node| self.address(2 * node)).collect()
    }

    fn address(&self, port: usize) -> SocketAddr {
        let port = self.ports + u16::try_from(port).expect("few ports");
        (Ipv4Addr::LOCALHOST, port).into()
    }

    pub(crate) fn directory(&self, node: usize) -> PathBuf {
        self.directory.path().join(format!("node-{node}"))
    }

    /// The arguments that run a node. Nodes are numbered from 0 here, and from 1 on the command line.
    pub(crate) fn args(&self, node: usize) -> Vec<String> {
        let at = |option: &str, port| [option.to_owned(), self.address(port).to_string()];
        let mut args = vec!["node".to_owned(), "--id".to_owned(), (node + 1).to_string(), "--dir".to_owned()];
        args.push(self.directory(node).to_str().expect("a plain path").to_owned());
        args.extend(at("--client", 2 * node));
        args.extend(at("--listen", 2 * node + 1));
        for peer in (0..self.len()).filter(|peer| *peer != node) {
            args.extend(["--peer".to_owned(), self.peer(peer)]);
        }
        // Many snapshots, so that restarted nodes need them.
        args.extend(["--compact-after".to_owned(), "20000".to_owned()]);
        // Both drivers in one cluster.
        args.extend(["--driver", ["tokio", "threads"][node % 2]].map(str::to_owned));
        args.push("--until-stdin-closes".to_owned());
        args
    }

    /// Creates the store of a node.
    pub(crate) fn init(&self, node: usize) {
        let mut args = self.args(node);
        args[0] = "init".to_owned();
        accepted(&args);
    }

    /// The output of a node.
    pub(crate) fn log(&self, node: usize) -> String {
        fs::read_to_string(self.directory.path().join(format!("log-{node}"))).unwrap_or_default()
    }

    /// Starts a stopped node, and waits until it accepts clients.
    pub(crate) fn start_node(&mut self, node: usize) {
        self.spawn(node);
        self.await_start(node);
    }

    pub(crate) fn start_all(&mut self) {
        (0..self.len()).for_each(|node| self.spawn(node));
        (0..self.len()).for_each(|node| self.await_start(node));
    }

    fn spawn(&mut self, node: usize) {
        assert!(self.nodes[node].is_none(), "node {node} is already running");
        let path = self.directory.path().join(format!("log-{node}"));
        let log = File::options().create(true).append(true).open(path).expect("a log file for the node");
        let mut command = Command::new(program());
        command.args(self.args(node)).stdin(Stdio::piped());
        command.stdout(log.try_clone().expect("a file")).stderr(log);
        self.nodes[node] = Some(command.spawn().expect("the program runs"));
    }

    fn await_start(&mut self, node: usize) {
        let address = self.clients()[node];
        let child = self.nodes[node].as_mut().expect("it is running");
        wait("a node to accept clients", || {
            if let Ok(Some(status)) = child.try_wait() {
                panic!("node {node} ended: {status}");
            }
            client::info(address)
        });
    }

    /// Kills a node with SIGKILL.
    pub(crate) fn kill(&mut self, node: usize) {
        let mut child = self.nodes[node].take().expect("it runs");
        child.kill().expect("it can be killed");
        child.wait().expect("it ends");
    }

    /// Kills all nodes at the same time.
    pub(crate) fn kill_all(&mut self) {
        self.nodes.iter_mut().flatten().for_each(|child| child.kill().expect("it can be killed"));
        for child in &mut self.nodes {
            child.take().map(|mut child| child.wait());
        }
    }

    /// Pauses the process of a node (Unix only).
    pub(crate) fn pause(&self, node: usize) {
        self.signal(node, "STOP");
    }

    pub(crate) fn resume(&self, node: usize) {
        self.signal(node, "CONT");
    }

    fn signal(&self, node: usize, signal: &str) {
        let pid = self.nodes[node].as_ref().map(Child::id).expect("it runs");
        if cfg!(unix) {
            let status = Command::new("sh").args(["-c", &format!("kill -s {signal} {pid}")]).status();
            assert!(status.is_ok_and(|status| status.success()), "node {node} could not be sent {signal}");
        }
    }

    /// Waits until the other nodes follow a new leader.
    pub(crate) fn await_other_leader(&self, paused: usize) {
        let clients = self.clients();
        let others: Vec<_> = (0..self.len()).filter(|node| *node != paused).collect();
        if cfg!(unix) {
            wait("another leader", || {
                let mut infos = others.iter().filter_map(|node| client::info(clients[*node]));
                infos.any(|info| info.leader.is_some_and(|leader| leader != paused)).then_some(())
            });
        }
    }

    /// Waits for a leader that all running nodes agree on.
    pub(crate) fn leader(&self) -> usize {
        let clients = self.clients();
        wait("a leader", || {
            let infos: Vec<_> = clients.iter().map(|client| client::info(*client)).collect();
            let leader = infos.iter().flatten().next()?.leader?;
            infos.iter().flatten().all(|info| info.leader == Some(leader)).then_some(leader)
        })
    }

    /// Waits until all nodes have applied the same entries. Returns the last index and the digest of the state.
    pub(crate) fn converged(&self) -> (u64, String) {
        let clients = self.clients();
        // `INFO` reads the index and then the digest. The second reply shows that no entry was applied between them.
        let info = |at| {
            client::info(at).filter(|info| client::info(at).is_some_and(|next| next.applied == info.applied))
        };
        let (index, digest) = wait("all nodes to have applied the same", || {
            let infos: Vec<_> = clients.iter().map(|client| info(*client)).collect::<Option<_>>()?;
            let first = infos.first()?;
            let same = infos.iter().all(|info| info.applied == first.applied && info.leader.is_some());
            same.then(|| {
                let digests: Vec<_> = infos.iter().map(|info| &info.digest).collect();
                assert!(digests.iter().all(|digest| **digest == first.digest), "states differ: {digests:?}");
                (first.applied, first.digest.clone())
            })
        });
        (index, digest)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for child in self.nodes.iter_mut().flatten() {
            let _ = child.kill();
            let _ = child.wait();
        }
        if thread::panicking() {
            for node in 0..self.len() {
                println!("node {node}: {}", self.log(node));
            }
        }
    }
}
