//! A cluster of real processes for the tests. Every operation retries until it has taken effect, because on
//! a busy machine any request can time out, and the leader can change at any moment.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};

use example_support::{Processes, TIMEOUT, free_ports, run};
use tempfile::TempDir;

pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_embedded");
pub(crate) const FOUNDERS: [u16; 3] = [1, 2, 3];
const MAX_NODES: u16 = 4;
const TRAILING_ENTRIES: u64 = 4;

pub(crate) struct Cluster {
    processes: Processes,
    directory: TempDir,
    first_port: u16,
    running: BTreeSet<u16>,
    /// The number of keys that `write` has stored.
    written: usize,
}

impl Cluster {
    /// Starts the founders, and waits until each has forwarded or committed a write.
    pub(crate) fn found() -> Self {
        let directory = TempDir::new().unwrap();
        let processes = Processes::new(PROGRAM, directory.path());
        let first_port = free_ports(2 * MAX_NODES);
        let mut cluster = Self { processes, directory, first_port, running: BTreeSet::new(), written: 0 };
        FOUNDERS.into_iter().for_each(|node| cluster.create_and_start(node));
        FOUNDERS.into_iter().for_each(|node| cluster.write(node));
        cluster
    }

    pub(crate) fn start(&mut self, node: u16) {
        let mut arguments = vec![
            "run".to_owned(),
            self.store(node),
            format!("--id={node}"),
            format!("--address={}", self.peer_address(node)),
            format!("--clients={}", self.client_address(node)),
            "--compact-after-bytes=4000".to_owned(),
            format!("--trailing-entries={TRAILING_ENTRIES}"),
            "--until-stdin-closes".to_owned(),
        ];
        if FOUNDERS.contains(&node) {
            arguments.extend(
                FOUNDERS.map(|founder| format!("--founders={founder}={}", self.peer_address(founder))),
            );
        }
        self.processes.start(node, arguments).unwrap();
        self.running.insert(node);
    }

    pub(crate) fn kill(&mut self, nodes: &[u16]) {
        self.processes.kill(nodes);
        self.running.retain(|node| !nodes.contains(node));
    }

    /// Starts a new node, which is given no address of any member, and makes it a voter.
    pub(crate) fn add(&mut self, node: u16) {
        self.create_and_start(node);
        let store = self.ask(node, "store");
        let command = format!("add {node} {store} {}", self.peer_address(node));
        let is_voter = |members: &str| members.contains(&format!("{node}=Voter"));
        self.wait(&command, || self.try_change_members(&command, is_voter));
    }

    /// Removes a member, and then kills it.
    pub(crate) fn remove(&mut self, node: u16) {
        self.running.remove(&node);
        let command = format!("remove {node}");
        self.wait(&command, || {
            // The node itself may be the leader, and then only it accepts the command.
            let _ = try_ask(self.client_address(node), &command);
            let is_listed = |members: &str| members.contains(&format!("{node}="));
            let is_removed =
                |members: &str| !is_listed(members) || members.contains(&format!("{node}=Removed"));
            self.try_change_members(&command, is_removed)
        });
        self.kill(&[node]);
    }

    /// Stores a new key through `node`.
    pub(crate) fn write(&mut self, node: u16) {
        self.ask(node, &format!("put key{} {}", self.written, value(self.written)));
        self.written += 1;
    }

    /// Writes until no running node has the entries that are in the log now. A node that is down or new can
    /// then catch up only from a snapshot.
    pub(crate) fn write_until_compacted(&mut self, node: u16) {
        self.write(node);
        let needed = self.status(node, "applied") + TRAILING_ENTRIES;
        while self.running.iter().any(|&other| self.status(other, "snapshot") <= needed) {
            assert!(self.written < 1000, "the log is not compacted");
            // The log must grow by about half of the database's file. This command adds to the log alone.
            self.ask(node, &format!("delete {}", "x".repeat(60_000)));
            self.write(node);
        }
    }

    /// Checks that `node` has every write that was acknowledged.
    pub(crate) fn assert_has_all_writes(&self, node: u16) {
        for number in 0..self.written {
            assert_eq!(
                self.ask(node, &format!("get key{number}")),
                value(number),
                "key{number} at node {node}"
            );
        }
    }

    /// A number in the status of `node`. Waits while the field has none, as `leader` does during an election.
    pub(crate) fn status(&self, node: u16, field: &str) -> u64 {
        self.wait(field, || {
            let status = try_ask(self.client_address(node), "status")?;
            status.split(' ').find_map(|pair| pair.strip_prefix(field)?.strip_prefix('=')?.parse().ok())
        })
    }

    /// Repeats `command` until it succeeds, and returns the text of the reply.
    pub(crate) fn ask(&self, node: u16, command: &str) -> String {
        self.wait(command, || try_ask(self.client_address(node), command))
    }

    pub(crate) fn wait<T>(&self, what: &str, happens: impl FnMut() -> Option<T>) -> T {
        self.processes.wait(what, happens).unwrap()
    }

    pub(crate) fn client_address(&self, node: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.first_port + node - 1).into()
    }

    pub(crate) fn peer_address(&self, node: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.first_port + MAX_NODES + node - 1).into()
    }

    fn create_and_start(&mut self, node: u16) {
        run(PROGRAM, ["create", &self.store(node)]).unwrap();
        self.start(node);
    }

    /// Succeeds if the members of every running node show the change. Otherwise sends `command` to all of
    /// them, since only the leader accepts it.
    fn try_change_members(&self, command: &str, is_done: impl Fn(&str) -> bool) -> Option<()> {
        let addresses = || self.running.iter().map(|&node| self.client_address(node));
        if addresses().all(|address| try_ask(address, "members").is_some_and(|members| is_done(&members))) {
            return Some(());
        }
        addresses().for_each(|address| _ = try_ask(address, command));
        None
    }

    fn store(&self, node: u16) -> String {
        self.directory.path().join(format!("{node}.redb")).display().to_string()
    }
}

fn value(number: usize) -> String {
    format!("{number:x>400}")
}

/// Sends one command. Returns the text after "ok", or `None` after any failure.
pub(crate) fn try_ask(address: SocketAddr, command: &str) -> Option<String> {
    Some(exchange(address, command)?.strip_prefix("ok")?.trim().to_owned())
}

/// Sends one line, and returns the line of the reply.
pub(crate) fn exchange(address: SocketAddr, line: &str) -> Option<String> {
    let mut stream = TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.write_all(format!("{line}\n").as_bytes()).ok()?;
    BufReader::new(stream).lines().next()?.ok()
}
