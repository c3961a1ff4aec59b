//! A test cluster: nodes as processes that can be killed.

use std::ffi::OsStr;
use std::fmt::Debug;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;

use example_support::{Processes, run, unpack};
pub(crate) use example_support::{free_ports, wait};
use tempfile::TempDir;

use crate::client;

/// The program.
pub(crate) fn program() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_kv"))
}

/// Runs the program with arguments that it must refuse. Returns its error message.
pub(crate) fn refused(args: &[impl AsRef<OsStr> + Debug]) -> String {
    run(program(), args).expect_err(&format!("{args:?} was accepted"))
}

/// Runs the program with arguments that it must accept.
pub(crate) fn accepted(args: &[String]) {
    assert_eq!(run(program(), args), Ok(()), "{args:?}");
}

/// Runs the program with the words of `line`, and then `more`. It must succeed. Returns what it printed to stdout.
pub(crate) fn output(line: &str, more: &[impl AsRef<OsStr>]) -> String {
    let output = Command::new(program()).args(line.split(' ')).args(more).output().expect("the program runs");
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// A cluster with a process for each node. Dropping it kills the processes, and prints their output if the test failed.
pub(crate) struct Cluster {
    /// Dropped before the directory that they write to.
    pub(crate) processes: Processes,
    directory: TempDir,
    ports: u16,
    nodes: usize,
    /// Further options of every node, from its next start on. `{id}` stands for its number.
    pub(crate) options: Vec<String>,
    /// The host in the arguments.
    pub(crate) host: &'static str,
}

impl Cluster {
    /// Creates and starts `nodes` nodes.
    pub(crate) fn start(nodes: u16) -> Self {
        Self::start_with_spare(nodes, 0)
    }

    /// The same with ports for `spare` nodes that join later.
    pub(crate) fn start_with_spare(nodes: u16, spare: u16) -> Self {
        let mut cluster = Self::new(nodes, free_ports(2 * (nodes + spare)));
        (0..cluster.len()).for_each(|node| cluster.init(node));
        cluster.start_all();
        cluster
    }

    /// A stopped cluster with the stores that `release` wrote.
    pub(crate) fn unpack(release: &str, nodes: u16, ports: u16) -> Self {
        let cluster = Self::new(nodes, ports);
        unpack(release, "kv", cluster.directory.path()).expect("the archive is readable");
        cluster
    }

    pub(crate) fn new(nodes: u16, ports: u16) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let processes = Processes::new(program(), directory.path());
        Self { processes, directory, ports, nodes: nodes.into(), options: Vec::new(), host: "127.0.0.1" }
    }

    /// Returns the number of a further node.
    pub(crate) const fn add_seat(&mut self) -> usize {
        self.nodes += 1;
        self.nodes - 1
    }

    /// Creates and starts a node that waits to join. Returns its number.
    pub(crate) fn start_joining(&mut self) -> usize {
        let node = self.add_seat();
        let mut args = self.args(node);
        args[0] = "init".to_owned();
        args.push("--join".to_owned());
        accepted(&args);
        self.start_node(node);
        node
    }

    /// The number and the addresses of a node, as an argument.
    pub(crate) fn peer(&self, node: usize) -> String {
        format!("{}={}={}", node + 1, self.endpoint(2 * node + 1), self.endpoint(2 * node))
    }

    pub(crate) fn len(&self) -> usize {
        self.nodes
    }

    /// The client addresses of the nodes.
    pub(crate) fn clients(&self) -> Vec<SocketAddr> {
        (0..self.len()).map(|node| self.address(2 * node)).collect()
    }

    fn address(&self, port: usize) -> SocketAddr {
        let port = self.ports + u16::try_from(port).expect("few ports");
        (Ipv4Addr::LOCALHOST, port).into()
    }

    fn endpoint(&self, port: usize) -> String {
        format!("{}:{}", self.host, self.address(port).port())
    }

    pub(crate) fn directory(&self, node: usize) -> PathBuf {
        self.directory.path().join(format!("node-{node}"))
    }

    /// The arguments that run a node. Nodes are numbered from 0 here, and from 1 on the command line.
    pub(crate) fn args(&self, node: usize) -> Vec<String> {
        let at = |option: &str, port| [option.to_owned(), self.endpoint(port)];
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
        args.extend(self.options.iter().map(|word| word.replace("{id}", &(node + 1).to_string())));
        args
    }

    /// Creates the store of a node.
    pub(crate) fn init(&self, node: usize) {
        let mut args = self.args(node);
        args[0] = "init".to_owned();
        run(program(), args).expect("the store is created");
    }

    /// The output of a node.
    pub(crate) fn log(&self, node: usize) -> String {
        self.processes.log(node)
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

    /// Starts a stopped node, and returns at once.
    pub(crate) fn spawn(&mut self, node: usize) {
        self.processes.start(node, self.args(node)).expect("the node starts");
    }

    fn await_start(&mut self, node: usize) {
        let address = self.clients()[node];
        self.processes.wait("a node to accept clients", || client::info(address)).expect("the node starts");
    }

    /// Kills a node with SIGKILL.
    pub(crate) fn kill(&mut self, node: usize) {
        self.processes.kill([node]);
    }

    /// Kills all nodes at the same time.
    pub(crate) fn kill_all(&mut self) {
        self.processes.kill(0..self.len());
    }

    /// Stops a node with SIGTERM, and waits for its successful exit.
    pub(crate) fn stop(&mut self, node: usize) {
        self.processes.stop(node).expect("the node stops");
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
