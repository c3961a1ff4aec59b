//! Nodes of the tally in this process. Each request is repeated until it succeeds, so a stall of the machine fails no test.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use example_support::{free_ports, wait};
use quorate::driver::service::{BackupError, Condition, DiskService, ReadGuard, Setup};
use quorate::driver::{NodeError, StartError};
use quorate::id::{ClusterId, NodeId};
use quorate::replicated::{Cause, Error};
use quorate::time::Delay;
use tempfile::TempDir;

use crate::tally::{Change, Controls, Tally};

pub const LONGEST_ELECTION_TIMEOUT: Duration = Duration::from_millis(600);

pub type Node = DiskService<Tally>;

pub struct Fixture {
    running: BTreeMap<u64, Node>,
    controls: BTreeMap<u64, Arc<Controls>>,
    port: u16,
    pub root: TempDir,
}

impl Fixture {
    /// The nodes 1 to `count` have their stores, and do not run.
    pub fn created(count: u16) -> Self {
        let fixture = Self {
            running: BTreeMap::new(),
            controls: (1..=u64::from(count)).map(|id| (id, Arc::default())).collect(),
            port: free_ports(count),
            root: tempfile::tempdir().unwrap(),
        };
        fixture.ids().into_iter().for_each(|id| fixture.setup(id).create(fixture.directory(id)).unwrap());
        fixture
    }

    pub fn started(count: u16) -> Self {
        let mut fixture = Self::created(count);
        fixture.ids().into_iter().for_each(|id| fixture.start(id));
        fixture.expect_sum(0);
        fixture
    }

    pub fn ids(&self) -> Vec<u64> {
        self.controls.keys().copied().collect()
    }

    pub fn setup(&self, id: u64) -> Setup {
        let addresses = (self.port..).map(|port| format!("127.0.0.1:{port}"));
        let mut setup =
            Setup::new(ClusterId(1), NodeId(id), self.ids().into_iter().map(NodeId).zip(addresses));
        setup.config.raft.election_timeout =
            Delay::between(LONGEST_ELECTION_TIMEOUT / 2, LONGEST_ELECTION_TIMEOUT);
        setup.config.raft.trailing_entries = 0;
        setup.config.compact_after_bytes = 16 << 10;
        setup
    }

    pub fn directory(&self, id: u64) -> PathBuf {
        self.root.path().join(id.to_string())
    }

    pub fn controls(&self, id: u64) -> &Arc<Controls> {
        &self.controls[&id]
    }

    pub fn node(&self, id: u64) -> &Node {
        &self.running[&id]
    }

    pub fn start(&mut self, id: u64) {
        self.start_with(id, self.setup(id)).unwrap();
    }

    pub fn start_with(&mut self, id: u64, setup: Setup) -> Result<(), StartError> {
        let node = setup.start_on_disk(self.directory(id), Arc::clone(self.controls(id)))?;
        self.running.insert(id, node);
        Ok(())
    }

    pub fn stop(&mut self, id: u64) {
        self.node(id).shutdown_now();
        let outcome = self.join(id);
        assert!(matches!(outcome, Ok(()) | Err(NodeError::Unfinished { .. })), "{outcome:?}");
    }

    /// Waits until the node has stopped.
    pub fn join(&mut self, id: u64) -> Result<(), NodeError> {
        let node = self.running.remove(&id).unwrap();
        wait("a node to stop", || (node.health().condition == Condition::Stopped).then_some(()));
        node.join()
    }

    pub fn leader(&self) -> u64 {
        let leads =
            |(id, node): (&u64, &Node)| (node.health().status.leader == Some(NodeId(*id))).then_some(*id);
        wait("a leader", || self.running.iter().find_map(leads))
    }

    /// Applies a change exactly once, through the node `id`.
    pub fn write(&self, id: u64, change: &Change) {
        let node = self.node(id);
        let session = wait("a session", || node.open_session().wait().ok());
        let command = session.command();
        wait("a write", || match node.write_once(command.number(), change.clone()).wait() {
            Ok(_) | Err(Error::Unknown(Cause::ResponseNotRetained)) => Some(()),
            Err(error) => {
                assert!(error.is_transient(), "{error}");
                None
            }
        });
    }

    /// Fills the log, until each of `ids` has discarded all entries that any node has so far.
    pub fn compact(&self, ids: &[u64]) {
        let last = self.running.values().map(|node| node.health().last).max().unwrap();
        wait("a compaction", || {
            let _ = self.node(ids[0]).write(Change::Pad("x".repeat(8 << 10))).wait();
            ids.iter().all(|id| self.node(*id).health().status.snapshot.0 > last.0 + 2).then_some(())
        });
    }

    /// Adds 5 without node 3, which then needs a copy. None is made before that node starts again. `start` starts a node.
    pub fn outrun_node_3(&mut self, start: impl Fn(&mut Self, u64)) {
        let restart_others = |fixture: &mut Self| {
            [1, 2].into_iter().for_each(|id| fixture.stop(id));
            [1, 2].into_iter().for_each(|id| start(fixture, id));
        };
        self.stop(3);
        // A leader would make a copy for a follower that it has heard a moment ago.
        restart_others(self);
        self.write(1, &Change::Add(5));
        self.compact(&[1, 2]);
        // The compaction is durable once a later entry is.
        self.write(1, &Change::Add(0));
        // A link retains its messages until the next attempt to connect, so it might still deliver the discarded entries.
        restart_others(self);
    }

    pub fn reader(&self, id: u64) -> ReadGuard<Tally> {
        wait("a linearizable read", || self.node(id).reader().wait().ok())
    }

    /// One linearizable read at each running node must find `sum`.
    #[track_caller]
    pub fn expect_sum(&self, sum: u64) {
        for id in self.running.keys() {
            assert_eq!(self.reader(*id).sum(), sum, "at node {id}");
        }
    }

    pub fn checkpoints(&self) -> u64 {
        self.controls.keys().map(|id| self.checkpoints_of(*id)).sum()
    }

    pub fn checkpoints_of(&self, id: u64) -> u64 {
        self.controls(id).checkpoints.load(SeqCst)
    }

    /// Returns the file of the backup.
    pub fn back_up(&self, id: u64) -> Result<PathBuf, BackupError> {
        let file = self.root.path().join("backup");
        wait("a backup", || match self.node(id).backup(&file, |_, _| {}) {
            Err(BackupError::Request(_)) => None,
            result => Some(result.map(|_| file.clone())),
        })
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.controls.values().for_each(|controls| controls.is_held.store(false, SeqCst));
        self.running.values().for_each(Node::shutdown_now);
        self.running.values().for_each(|node| _ = node.join());
    }
}
