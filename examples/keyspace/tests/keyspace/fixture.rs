//! Nodes of the program, other people's programs, and a client for the JSON gateway.

use std::env;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;

use etcd_protocol::client::Client;
use etcd_protocol::{PutRequest, StatusRequest};
use example_support::{Processes, TIMEOUT, free_ports, run};
use serde_json::Value;
use tempfile::TempDir;

pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_keyspace");

/// A cluster. Its nodes count from 1.
pub(crate) struct Fixture {
    pub(crate) processes: Processes,
    pub(crate) directory: TempDir,
    nodes: u16,
    port: u16,
}

impl Fixture {
    /// Creates and starts the nodes, and waits until they serve.
    pub(crate) fn start(nodes: u16) -> Self {
        Self::start_with(nodes, &[])
    }

    pub(crate) fn start_with(nodes: u16, options: &[&str]) -> Self {
        let fixture = Self::create(nodes);
        (1..=nodes).for_each(|node| fixture.run(node, options));
        (1..=nodes).for_each(|node| fixture.await_ready(node));
        fixture
    }

    pub(crate) fn create(nodes: u16) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let processes = Processes::new(PROGRAM, directory.path());
        let fixture = Self { processes, directory, nodes, port: free_ports(2 * nodes) };
        (1..=nodes).for_each(|node| run(PROGRAM, fixture.command("init", node)).unwrap());
        fixture
    }

    pub(crate) fn run(&self, node: u16, options: &[&str]) {
        let mut words = self.command("run", node);
        words.extend(["--until-stdin-closes".to_owned(), format!("--client={}", self.address(node))]);
        words.extend(options.iter().map(ToString::to_string));
        self.processes.start(node, words).unwrap();
    }

    pub(crate) fn await_ready(&self, node: u16) {
        let status = ["status", "--wait=1", "--dir", &self.path(node)];
        self.processes.wait("a node to be ready", || run(PROGRAM, status).ok()).unwrap();
    }

    pub(crate) fn command(&self, name: &str, node: u16) -> Vec<String> {
        let peer = |node: u16| format!("127.0.0.1:{}", self.port + 2 * node - 1);
        let own = [
            name.to_owned(),
            format!("--id={node}"),
            format!("--dir={}", self.path(node)),
            format!("--address={}", peer(node)),
        ];
        let others = (1..=self.nodes).filter(|other| *other != node);
        own.into_iter().chain(others.map(|other| format!("--peer={other}={}", peer(other)))).collect()
    }

    pub(crate) fn path(&self, name: impl ToString) -> String {
        self.directory.path().join(name.to_string()).display().to_string()
    }

    pub(crate) fn address(&self, node: u16) -> String {
        format!("127.0.0.1:{}", self.port + 2 * node - 2)
    }

    /// Waits until node 1 knows a leader.
    pub(crate) async fn leader(&self) -> u16 {
        let first = self.client(1).await;
        let leader = soon(async {
            loop {
                if let leader @ 1.. = first.call(&StatusRequest {}).await.unwrap().leader {
                    break leader as u16;
                }
            }
        });
        leader.await
    }

    pub(crate) async fn client(&self, node: u16) -> Client {
        Client::connect(&self.address(node)).await.unwrap()
    }
}

/// Fails the test if `future` takes longer than [`TIMEOUT`].
pub(crate) async fn soon<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, future).await.expect("no response arrived")
}

/// Returns the revision of the write.
pub(crate) async fn put(client: &Client, key: &str, value: &[u8]) -> i64 {
    let request = PutRequest { key: key.into(), value: value.into(), ..Default::default() };
    client.call(&request).await.unwrap().header.unwrap().revision
}

/// Sends a request whose `head` is a method, a path and any further header lines. Returns the status and the JSON.
pub(crate) fn http(address: &str, head: &str, body: &str) -> Option<(u16, Value)> {
    let (status, text) = http_text(address, head, body)?;
    Some((status, serde_json::from_str(&text).ok()?))
}

pub(crate) fn http_text(address: &str, head: &str, body: &str) -> Option<(u16, String)> {
    let (mut stream, mut response) = (TcpStream::connect(address).ok()?, String::new());
    let (line, headers) = head.split_once('\n').unwrap_or((head, "Accept: */*"));
    let request = format!("{line} HTTP/1.0\r\n{headers}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    stream.set_read_timeout(Some(TIMEOUT)).ok()?;
    stream.write_all(request.as_bytes()).and_then(|()| stream.read_to_string(&mut response)).ok()?;
    let (head, body) = response.split_once("\r\n\r\n")?;
    Some((head.split(' ').nth(1)?.parse().ok()?, body.to_owned()))
}

/// Finds a program by the variable `QUORATE_NAME`, or else on `PATH`. Its output for `argument` must contain `version`.
pub(crate) fn program(name: &str, argument: &str, version: &str) -> Option<PathBuf> {
    let variable = format!("QUORATE_{}", name.to_uppercase());
    let path = PathBuf::from(env::var_os(&variable).unwrap_or_else(|| name.into()));
    let output = Command::new(&path).arg(argument).output();
    if output.is_ok_and(|output| String::from_utf8_lossy(&output.stdout).contains(version)) {
        return Some(path);
    }
    let advice = format!("no {name} with {version:?} was found: put it on PATH, or name it in {variable}");
    assert!(env::var("CI").as_deref() != Ok("true") && env::var_os(&variable).is_none(), "{advice}");
    println!("skipped: {advice}");
    None
}
