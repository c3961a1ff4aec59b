//! Real nodes on loopback, each with a directory.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use quorate::driver::events::{EventNode, Subscription};
use quorate::driver::service::{Location, Setup};
use quorate::events::{EventLimits, NewEvent};
use quorate::id::{ClusterId, NodeId};
use quorate::raft::MemberChange;
use tempfile::TempDir;

/// The deadline of each wait. Only a failing test reaches it.
pub(crate) const PATIENCE: Duration = Duration::from_secs(90);

#[track_caller]
pub(crate) fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < PATIENCE, "never: {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// The next `count` items.
#[track_caller]
pub(crate) fn take<T, E: std::fmt::Debug>(subscription: &mut Subscription<T, E>, count: usize) -> Vec<T> {
    (0..count).map(|_| subscription.recv_timeout(PATIENCE).unwrap().unwrap().unwrap()).collect()
}

pub(crate) fn event(number: u64) -> NewEvent {
    NewEvent::new("Counted", format!("{number:0100}"))
}

/// Limits that a few events exceed.
pub(crate) fn small_limits() -> EventLimits {
    let mut limits = EventLimits::default();
    (limits.page_bytes, limits.index_interval) = (1000, 5);
    limits
}

/// As [`EventNode::open`], but with long timeouts: on a busy machine, a heavy load can outlast the default ones.
pub(crate) fn patient_node(directory: &Path) -> EventNode {
    let mut setup = EventNode::single(ClusterId(1));
    setup.config.request_timeout = PATIENCE;
    setup.options.limits.stop_timeout = PATIENCE;
    if directory.read_dir().unwrap().next().is_none() {
        setup.create(directory).unwrap();
    }
    EventNode::start(setup, directory).unwrap()
}

/// The directory and the port of a node. Both outlive its restarts.
pub(crate) struct Host {
    pub(crate) cluster: ClusterId,
    pub(crate) id: NodeId,
    listener: TcpListener,
    directory: TempDir,
}

impl Host {
    pub(crate) fn new(cluster: ClusterId, id: u64) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        Self { cluster, id: NodeId(id), listener, directory: tempfile::tempdir().unwrap() }
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    fn location(&self) -> Location {
        self.listener.local_addr().unwrap().into()
    }

    /// This node among `founders`. It compacts its Raft log often, and retains little of it.
    pub(crate) fn setup(&self, founders: &[Self]) -> Setup {
        let nodes = founders.iter().chain([self]).map(|host| (host.id, host.location()));
        let mut setup = Setup::new(self.cluster, self.id, nodes);
        setup.options.listener = Some(self.listener.try_clone().unwrap());
        setup.config.compact_after_bytes = 8 << 10;
        setup.config.raft.trailing_entries = 4;
        setup.config.raft.disk_timeout = PATIENCE;
        setup.config.request_timeout = Duration::from_secs(30);
        setup
    }

    pub(crate) fn start(&self, setup: Setup) -> EventNode {
        if !self.data().exists() {
            setup.create(self.data()).unwrap();
        }
        EventNode::start(setup, self.data()).unwrap()
    }

    /// Starts this node, and adds it as a voter to the cluster of `members`.
    pub(crate) fn join(&self, members: &[EventNode]) -> EventNode {
        let node = self.start(self.setup(&[]).joining());
        eventually("the store is known", || node.service().joining_store().is_some());
        let (store, address) = (node.service().joining_store().unwrap(), self.location().to_bytes());
        let changes = [
            MemberChange::Add { node: self.id, store, address },
            MemberChange::Promote { node: self.id, replaces: None },
        ];
        eventually("the node is added", || {
            let add = |member: &EventNode| member.service().change_members(changes.clone()).wait().is_ok();
            members.iter().any(add) || node.service().joining_store().is_none()
        });
        node
    }
}

/// Three nodes.
pub(crate) struct Cluster {
    pub(crate) nodes: [EventNode; 3],
    pub(crate) hosts: [Host; 3],
}

impl Cluster {
    pub(crate) fn new() -> Self {
        let hosts = [1, 2, 3].map(|id| Host::new(ClusterId(1), id));
        Self { nodes: hosts.each_ref().map(|host| host.start(host.setup(&hosts))), hosts }
    }

    /// Stops a node if it runs, and starts it from its directory.
    pub(crate) fn restart(&mut self, node: usize) {
        self.nodes[node].close().unwrap();
        self.nodes[node] = self.hosts[node].start(self.hosts[node].setup(&self.hosts));
    }

    /// Waits until a running node leads.
    pub(crate) fn leader(&self) -> usize {
        let mut leader = None;
        eventually("a node leads", || {
            let leads =
                |node: &EventNode| node.service().leadership().wait_timeout(Duration::from_millis(20));
            leader = self.nodes.iter().position(|node| matches!(leads(node), Ok(Ok(_))));
            leader.is_some()
        });
        leader.unwrap()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.nodes.iter().for_each(|node| _ = node.close());
    }
}
