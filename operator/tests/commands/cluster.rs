//! The fixture: nodes in a temporary directory.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::path::PathBuf;
use std::process::Command;

use example_support::{Processes, TIMEOUT, free_ports, wait};
use serde_json::Value;
use tempfile::TempDir;

pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_operated");
/// Each cluster has ten ports for nodes, ten for clients, and ten for monitors.
const PORTS: u16 = 30;

pub(crate) struct Cluster {
    pub(crate) processes: Processes,
    /// The options that each node was created with.
    pub(crate) options: BTreeMap<u16, String>,
    /// The word before each command, if the nodes are not those of the service.
    pub(crate) program: &'static str,
    root: TempDir,
    first_port: u16,
}

impl Cluster {
    pub(crate) fn empty() -> Self {
        let first_port = free_ports(PORTS);
        let root = TempDir::new().unwrap();
        Self {
            processes: Processes::new(PROGRAM, root.path()),
            options: BTreeMap::new(),
            program: "",
            root,
            first_port,
        }
    }

    /// A running cluster of the nodes 1 to `size`.
    pub(crate) fn of(size: u16) -> Self {
        let mut cluster = Self::empty();
        cluster.found(size, |_| String::new());
        cluster
    }

    pub(crate) fn found(&mut self, size: u16, extra: impl Fn(u16) -> String) {
        for id in 1..=size {
            let peers =
                (1..=size).filter(|peer| *peer != id).map(|peer| format!(" --peer {}", self.named(peer)));
            self.create("init", id, &(extra(id) + &peers.collect::<String>()));
            self.start(id);
        }
        (1..=size).for_each(|id| self.await_ready(id));
    }

    /// Runs a command that creates the store of a node. Returns its output.
    pub(crate) fn create(&mut self, command: &str, id: u16, extra: &str) -> String {
        self.options.insert(id, format!("{} {extra}", self.node(id)));
        self.succeeds(&format!("{command} {}", self.options[&id]))
    }

    /// Creates and starts a node that waits to join. Returns its store.
    pub(crate) fn prepare(&mut self, id: u16, extra: &str) -> String {
        self.create("init --join", id, extra);
        self.start(id);
        wait("the store of a new node", || Some(self.status(id)?["store"].as_str()?.to_owned()))
    }

    pub(crate) fn start(&self, id: u16) {
        let line = format!("run {} --metrics {}", self.options[&id], self.metrics_port(id));
        self.processes.start(id, self.words(&line)).unwrap();
    }

    pub(crate) fn node(&self, id: u16) -> String {
        let port = self.first_port + id;
        format!("--dir @{id} --id {id} --address 127.0.0.1:{port} --client 127.0.0.1:{}", port + 10)
    }

    pub(crate) fn named(&self, id: u16) -> String {
        format!("{id}=127.0.0.1:{}", self.first_port + id)
    }

    pub(crate) fn client_port(&self, id: u16) -> u16 {
        self.first_port + 10 + id
    }

    pub(crate) fn metrics_port(&self, id: u16) -> u16 {
        self.first_port + 20 + id
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    /// `@NAME` is a path in the temporary directory.
    pub(crate) fn words(&self, line: &str) -> Vec<PathBuf> {
        let word = |word: &str| word.strip_prefix('@').map_or_else(|| word.into(), |name| self.path(name));
        self.program.split_whitespace().chain(line.split_whitespace()).map(word).collect()
    }

    /// The standard output of a command that succeeds, or the standard error of one that fails.
    pub(crate) fn run(&self, line: &str) -> Result<String, String> {
        let output = Command::new(PROGRAM).args(self.words(line)).current_dir(&self.root).output().unwrap();
        let [out, error] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        assert!(!error.contains("panicked"), "{line}: {error}");
        if output.status.success() { Ok(out) } else { Err(error) }
    }

    #[track_caller]
    pub(crate) fn succeeds(&self, line: &str) -> String {
        self.run(line).expect(line)
    }

    #[track_caller]
    pub(crate) fn fails(&self, line: &str, reason: &str) {
        assert_contains(&self.run(line).expect_err(line), reason);
    }

    /// Runs a change of the members at the node of `among` that leads.
    pub(crate) fn change(&self, among: &[u16], change: &str) -> Result<String, String> {
        wait("a leader that stays", || {
            match self.run(&format!("members {change} --dir @{}", self.leader(among))) {
                Err(error) if error.contains("is not the leader") => None,
                result => Some(result),
            }
        })
    }

    pub(crate) fn status(&self, id: u16) -> Option<Value> {
        Some(serde_json::from_str(&self.run(&format!("status --json --dir @{id}")).ok()?).unwrap())
    }

    /// The value of a metric without further labels.
    pub(crate) fn metric(&self, id: u16, name: &str) -> Option<u64> {
        let page = exchange(self.metrics_port(id), "GET /metrics HTTP/1.1\r\n\r\n")?;
        let line = page.lines().find(|line| line.starts_with(&format!("quorate_{name}{{")))?;
        line.rsplit(' ').next()?.parse().ok()
    }

    pub(crate) fn await_ready(&self, id: u16) {
        self.succeeds(&format!("status --dir @{id} --wait {}", TIMEOUT.as_secs()));
    }

    pub(crate) fn leader(&self, among: &[u16]) -> u16 {
        let leads = |id: &u16| self.status(*id).is_some_and(|status| status["leader"] == *id);
        wait("a leader", || among.iter().copied().find(leads))
    }

    pub(crate) fn write(&self, id: u16, numbers: impl IntoIterator<Item = u64>) {
        numbers.into_iter().for_each(|number| drop(self.ask(id, &number.to_string())));
    }

    pub(crate) fn read(&self, id: u16) -> BTreeSet<u64> {
        self.ask(id, "")
    }

    fn ask(&self, id: u16, line: &str) -> BTreeSet<u64> {
        wait("an answer", || {
            serde_json::from_str(&exchange(self.client_port(id), &format!("{line}\n"))?).ok()?
        })
    }
}

/// Sends a request to a port, and returns the whole response.
pub(crate) fn exchange(port: u16, request: &str) -> Option<String> {
    let (mut stream, mut response) = (TcpStream::connect((Ipv4Addr::LOCALHOST, port)).ok()?, String::new());
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.write_all(request.as_bytes()).ok()?;
    stream.read_to_string(&mut response).ok().filter(|length| *length > 0)?;
    Some(response)
}

#[track_caller]
pub(crate) fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "`{part}` is missing in: {text}");
}
