//! Clusters of real nodes on the loopback interface.

use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use quorate::driver::coordination::KeyspaceNode;
use quorate::driver::service::Setup;
use quorate::id::{ClusterId, NodeId};
use quorate::replicated::{Cause, Error};
use quorate::time::Delay;
use tempfile::TempDir;

/// The time after which a test gives up, even on a loaded machine.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);
/// The verdict on a call that begins after its node has stopped.
pub(crate) const STOPPED: Error = Error::NotApplied(Cause::Stopped);

pub(crate) struct Fixture {
    pub(crate) nodes: Vec<KeyspaceNode>,
    /// They keep the ports reserved while a node is stopped.
    listeners: Vec<TcpListener>,
    directory: TempDir,
    /// The highest level of each node, if it stands for an older release.
    pub(crate) max_levels: Vec<Option<u32>>,
}

impl Fixture {
    pub(crate) fn new(size: usize) -> Self {
        Self::mixed(vec![None; size])
    }

    pub(crate) fn mixed(max_levels: Vec<Option<u32>>) -> Self {
        let size = max_levels.len();
        let listeners = (0..size).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect();
        let directory = tempfile::tempdir().unwrap();
        let mut fixture = Self { nodes: Vec::new(), listeners, directory, max_levels };
        for at in 0..size {
            fixture.setup(at).create(fixture.path(at)).unwrap();
            fixture.nodes.push(fixture.start(at));
        }
        fixture
    }

    fn setup(&self, at: usize) -> Setup {
        let addresses: Vec<SocketAddr> = self.listeners.iter().map(|it| it.local_addr().unwrap()).collect();
        let mut setup = Setup::new(ClusterId(1), NodeId(at as u64 + 1), (1..).map(NodeId).zip(addresses));
        setup.options.listener = Some(self.listeners[at].try_clone().unwrap());
        setup.config.max_level = self.max_levels[at].unwrap_or(setup.config.max_level);
        // A transfer of the leadership must end within an election timeout, also on a busy machine.
        setup.config.raft.election_timeout = Delay::between(Duration::from_secs(1), Duration::from_secs(2));
        setup.config.raft.disk_timeout = PATIENCE;
        setup
    }

    fn path(&self, at: usize) -> PathBuf {
        self.directory.path().join(at.to_string())
    }

    fn start(&self, at: usize) -> KeyspaceNode {
        KeyspaceNode::start(self.setup(at), self.path(at)).unwrap().with_retry_timeout(PATIENCE)
    }

    /// The position of a node that leads.
    pub(crate) fn leader(&self) -> usize {
        let leads = |node: &KeyspaceNode| {
            matches!(node.service().leadership().wait_timeout(Duration::ZERO), Ok(Ok(_)))
        };
        eventually("a leader", || self.nodes.iter().position(leads))
    }

    pub(crate) fn make_leader(&self, at: usize) {
        eventually("the transfer", || {
            let leader = self.leader();
            let _ = self.nodes[leader].service().transfer_leadership(NodeId(at as u64 + 1)).wait();
            (leader == at).then_some(())
        });
    }

    /// Stops a node without a transfer of its leadership.
    pub(crate) fn stop(&self, at: usize) {
        self.nodes[at].service().shutdown_now();
        self.nodes[at].service().join().unwrap();
    }

    pub(crate) fn restart(&mut self, at: usize) {
        self.stop(at);
        self.nodes[at] = self.start(at);
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.nodes.iter().for_each(|node| node.service().shutdown_now());
        self.nodes.iter().for_each(|node| _ = node.service().join());
    }
}

/// Repeats `attempt` until it has a result.
pub(crate) fn eventually<T>(what: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(result) = attempt() {
            return result;
        }
        assert!(began.elapsed() < PATIENCE, "waited in vain for {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}
