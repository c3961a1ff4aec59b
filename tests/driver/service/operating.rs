//! What operators do with a service: monitor it, stop it, back it up, and recover it.

mod archive;
mod backup;
mod embedded;
mod feed;
mod groups;
mod health;
mod tenancy;

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::PathBuf;
use std::time::Duration;

use quorate::driver::service::{Address, Service, Setup};
use quorate::id::{ClusterId, NodeId};
use quorate::raft::{Index, MemberChange};
use quorate::replicated::StateMachine;
use quorate::time::Delay;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use crate::loopback::{eventually, listener, runtime};

const OLD: ClusterId = ClusterId(1);
const NEW: ClusterId = ClusterId(2);
/// The value with this key leaves the state as a page.
const PAGE_KEY: u64 = u64::MAX - 1;
/// The value with this key becomes a page when the indices jump.
const TAIL_KEY: u64 = u64::MAX - 2;

/// Values by key, with a revision that each command raises.
#[derive(Clone, Debug, Default, PartialEq)]
struct Shelf {
    values: BTreeMap<u64, String>,
    revision: u64,
    version: u32,
    /// An argument, which `restore` requires for the [`TAIL_KEY`].
    label: u8,
}

#[derive(Serialize, Deserialize)]
enum Part {
    Revision(u64),
    Value(u64, String),
}

impl StateMachine for Shelf {
    /// `None` deletes.
    type Command = (u64, Option<String>);
    type Response = Index;
    type Query = ();
    type Answer = Self;
    type Snapshot = Vec<Part>;
    const VERSION: u32 = 1;
    const APPLICATION: &'static str = "shelf";

    fn apply(&mut self, index: Index, (key, value): Self::Command) -> Index {
        self.values.remove(&key);
        self.values.extend(value.map(|value| (key, value)));
        self.revision += 1;
        index
    }
    fn query(&self, (): ()) -> Self {
        self.clone()
    }
    fn snapshot(&self) -> Vec<Part> {
        let values = self.values.iter().map(|(key, value)| Part::Value(*key, value.clone()));
        values.chain([Part::Revision(self.revision)]).collect()
    }
    fn restore(&mut self, part: Part) {
        match part {
            Part::Revision(revision) => self.revision = revision,
            Part::Value(key, value) => {
                assert!(key != TAIL_KEY || self.label > 0, "the argument is lost");
                self.values.insert(key, value);
            }
        }
    }
    fn set_version(&mut self, version: u32) {
        self.version = version;
    }
    fn may_grow((_, value): &Self::Command) -> bool {
        value.is_some()
    }
    fn index_jumped(&mut self, from: Index, to: Index) {
        self.revision += to.0 - from.0;
        if let Some(tail) = self.values.remove(&TAIL_KEY) {
            self.values.insert(PAGE_KEY, tail);
        }
    }
    fn empty(&self) -> Self {
        Self { label: self.label, ..Self::default() }
    }
    fn take_page(&mut self) -> Option<Vec<u8>> {
        self.values.remove(&PAGE_KEY).map(String::into_bytes)
    }
}

type Node = Service<Shelf>;

/// The port and the files of a node. Even nodes run on tokio.
struct Host {
    id: NodeId,
    cluster: ClusterId,
    listener: TcpListener,
    files: TempDir,
}

impl Host {
    fn new(cluster: ClusterId, id: u64) -> Self {
        Self { id: NodeId(id), cluster, listener: listener(), files: tempfile::tempdir().unwrap() }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.files.path().join(name)
    }

    fn data(&self) -> PathBuf {
        self.path("data")
    }

    fn address(&self) -> Address {
        self.listener.local_addr().unwrap().into()
    }

    fn setup(&self, others: &[Self]) -> Setup {
        let nodes = others.iter().chain([self]).map(|host| (host.id, host.address()));
        let mut setup = Setup::new(self.cluster, self.id, nodes);
        setup.options.listener = Some(self.listener.try_clone().unwrap());
        setup.options.runtime = runtime(cfg!(feature = "tokio") && self.id.0.is_multiple_of(2));
        (setup.config.request_timeout, setup.config.clock_interval) =
            (Duration::from_secs(60), Duration::from_millis(50));
        (setup.config.compact_after_bytes, setup.config.raft.trailing_entries) = (4000, 2);
        // A transfer of the leadership must end within an election timeout, also on a busy machine.
        setup.config.raft.election_timeout = Delay::between(Duration::from_secs(1), Duration::from_secs(2));
        setup.config.raft.disk_timeout = setup.config.request_timeout;
        setup
    }

    fn create(&self, setup: Setup) -> Node {
        setup.create(self.data()).unwrap();
        self.start(setup)
    }

    fn start(&self, setup: Setup) -> Node {
        setup.start(self.data()).unwrap()
    }

    /// Starts this node, and asks `leader` to make it a voter at `address`.
    fn join(&self, leader: &Node, address: &Address) -> Node {
        self.join_with(self.setup(&[]), leader, address)
    }

    fn join_with(&self, setup: Setup, leader: &Node, address: &Address) -> Node {
        let node = self.create(setup.joining());
        eventually("the store is known", || node.joining_store().is_some());
        let add = MemberChange::Add {
            node: self.id,
            store: node.joining_store().unwrap(),
            address: address.to_bytes(),
        };
        let changes = [add, MemberChange::Promote { node: self.id, replaces: None }];
        eventually("the node is added", || leader.change_members(changes.clone()).wait().is_ok());
        node
    }
}

fn three() -> ([Host; 3], [Node; 3]) {
    let hosts = [1, 2, 3].map(|id| Host::new(OLD, id));
    let nodes = hosts.each_ref().map(|host| host.create(host.setup(&hosts)));
    eventually("all are ready", || nodes.iter().all(|node| node.health().is_ready()));
    (hosts, nodes)
}

/// Repeats the write if the leader changes, as it may on a busy machine.
fn put(node: &Node, key: u64, bytes: usize) -> Index {
    loop {
        match node.write((key, Some("x".repeat(bytes)))).wait() {
            Ok(index) => return index,
            Err(error) => assert!(error.is_transient(), "{error}"),
        }
    }
}

fn read(node: &Node) -> Shelf {
    node.read(()).wait().unwrap()
}

fn stop(node: &Node) {
    node.shutdown();
    node.join().unwrap();
}
