//! The map as a state on disk: one node in virtual time, whose jobs the tests run themselves.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use embedded::Fallible;
use embedded::kv::{self, Change, Map};
use quorate::driver::service::{
    BackupError, Batch, DiskJob, DiskNotice, DiskReplica, DiskStateMachine, OpenDatabase, ReadGuard,
};
use quorate::driver::{StartError, StoreError};
use quorate::durable::{Identity, Image};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::node::{BlockingStore, WireAction, WireNode, WireOptions};
use quorate::raft::{self, StoreId};
use quorate::replicated::backup::NewCluster;
use quorate::replicated::{Config, Halt, Member, Notice, Operation, Request};
use quorate::testing::check_disk_state;
use quorate::time::Time;
use redb::Database;
use tempfile::TempDir;

const ME: NodeId = NodeId(1);
const ID: RequestId = RequestId(1);
const OLD: ClusterId = ClusterId(1);
const NEW: ClusterId = ClusterId(2);
const NOW: Duration = Duration::from_secs(1_800_000_000);

type Store = Image<raft::Cell, raft::Entry<Operation>>;
type Answer = Notice<(), ReadGuard<Arc<Database>>>;

/// The map, on a disk that fails at each deletion.
struct Fragile(Map);

impl DiskStateMachine for Fragile {
    type Command = Change;
    type Response = ();
    type Reader = Arc<Database>;
    type Options = ();
    const VERSION: u32 = 2;

    fn open(directory: &Path, (): &()) -> Fallible<(Self, Arc<Database>, Option<Vec<u8>>)> {
        Map::open(directory, &()).map(|(map, reader, stamp)| (Self(map), reader, stamp))
    }

    fn apply(&mut self, batch: Batch<Change>) -> Fallible<Vec<()>> {
        let deletes = batch.commands.iter().any(|(_, change)| matches!(change, Change::Delete { .. }));
        if deletes { Err("the disk is on fire".into()) } else { self.0.apply(batch) }
    }

    fn sync(&mut self) -> Fallible {
        self.0.sync()
    }

    fn checkpoint(reader: &Arc<Database>, directory: &Path) -> Fallible {
        Map::checkpoint(reader, directory)
    }
}

struct Node {
    node: WireNode<DiskReplica<Fragile>>,
    store: Store,
    now: Time,
    /// The jobs that have not run, while this is `Some`.
    held: Option<Vec<DiskJob>>,
    failures: Vec<String>,
}

impl Node {
    fn start(cluster: ClusterId, store: Store, directory: &Path) -> Fallible<Self> {
        let options = WireOptions::new(Identity { cluster, node: ME }, 1 << 20);
        let database = OpenDatabase::open(directory, (), &store)?;
        let recover = |member| DiskReplica::recover(member, &store, database);
        let node = WireNode::recover_with(options, alone(cluster), &store, recover)?;
        let mut node = Self { node, store, now: Time::ZERO, held: None, failures: Vec::new() };
        node.run();
        Ok(node)
    }

    /// Runs for three seconds, and returns the notices of the replica.
    fn run(&mut self) -> Vec<Answer> {
        let end = self.now.after(Duration::from_secs(3));
        let mut notices = Vec::new();
        while self.now < end {
            while let Some(action) = self.node.poll(self.now) {
                match action {
                    WireAction::Store(job) => self.node.done(job.run(&mut self.store).unwrap(), self.now),
                    WireAction::Notify(DiskNotice::Job(job)) => match &mut self.held {
                        Some(held) => held.push(job),
                        None => self.node.request(job.run().into(), self.now),
                    },
                    WireAction::Notify(DiskNotice::Replica(notice)) => notices.push(notice),
                    WireAction::Notify(DiskNotice::Failure(error)) => self.failures.push(error.to_string()),
                    WireAction::Send { .. } | WireAction::Warn(_) => {
                        panic!("a node without peers sends or warns")
                    }
                }
            }
            self.now = self.node.deadline().unwrap_or(end).clamp(self.now, end);
        }
        notices
    }

    fn ask(&mut self, request: Request<Change, ()>) -> Option<Answer> {
        self.node.request(request.into(), self.now);
        self.run().into_iter().find(|notice| notice.request().is_some())
    }

    fn put(&mut self, value: &str) -> bool {
        let answer = self.ask(Request::Write { id: ID, command: put("key", value), number: None });
        matches!(answer, Some(Notice::Applied { .. }))
    }

    fn get(&mut self) -> Option<String> {
        match self.ask(Request::Read { id: ID, query: () }) {
            Some(Notice::Answered { answer, .. }) => kv::get(&answer, "key").unwrap(),
            other => panic!("{other:?}"),
        }
    }

    /// Drops the node, and returns its store and the jobs that were held.
    fn stop(self) -> (Store, Vec<DiskJob>) {
        (self.store, self.held.unwrap_or_default())
    }
}

fn alone(cluster: ClusterId) -> Member {
    Member { me: ME, config: Config::new(raft::Config::new(cluster, [ME])).into() }
}

fn put(key: &str, value: &str) -> Change {
    Change::Put { key: key.into(), value: value.into() }
}

/// A node that has applied one write.
fn with_value(value: &str) -> (Node, TempDir) {
    let directory = TempDir::new().unwrap();
    let mut node = Node::start(OLD, Store::default(), directory.path()).unwrap();
    assert!(node.put(value));
    (node, directory)
}

fn restore(backup: &[u8], store: &mut Store, directory: &Path) -> Result<(), BackupError> {
    let cluster = NewCluster::new(alone(NEW), store, StoreId(99), NOW, 1 << 19).unwrap();
    DiskReplica::<Fragile>::restore(cluster, backup, directory, (), |records| Ok(store.persist(records)?))
        .map(drop)
}

#[test]
fn the_map_passes_the_suite_for_databases() {
    let commands =
        [put("a", "1"), put("b", "2"), Change::Delete { key: "a".into() }, put("b", "3"), put("c", "4")];
    check_disk_state::<Map>((), &commands, |database| {
        Ok(format!("{:?}", [kv::get(database, "a")?, kv::get(database, "b")?, kv::get(database, "c")?]))
    });
}

#[test]
fn a_node_is_ready_at_the_version_of_its_database() {
    let (node, _directory) = with_value("one");
    assert!(node.node.machine().is_ready());
    assert_eq!(node.node.machine().status().version, Fragile::VERSION);
}

#[test]
fn the_jobs_of_an_earlier_run_do_not_reach_the_next() {
    let (mut node, directory) = with_value("one");
    node.held = Some(Vec::new());
    assert!(!node.put("two"));
    let (store, jobs) = node.stop();
    assert!(!jobs.is_empty());
    let error = Node::start(OLD, store.clone(), directory.path()).err().unwrap();
    assert!(matches!(error.downcast_ref(), Some(StartError::Store(StoreError::Locked { .. }))), "{error}");

    let results: Vec<_> = jobs.into_iter().map(DiskJob::run).collect();
    let mut node = Node::start(OLD, store, directory.path()).unwrap();
    results.into_iter().for_each(|result| node.node.request(result.into(), node.now));
    assert_eq!(node.get().as_deref(), Some("two"));
    assert_eq!(node.failures, [""; 0]);
}

#[test]
fn a_log_without_its_database_is_refused_each_time() {
    let (node, directory) = with_value("one");
    let (store, _) = node.stop();
    let wrong = directory.path().join("elsewhere");
    for _ in 0..2 {
        let error = Node::start(OLD, store.clone(), &wrong).err().unwrap().to_string();
        assert!(error.contains("has no quorate.state"), "{error}");
    }
}

#[test]
fn a_failure_of_the_database_is_explained_and_halts_the_node() {
    let (mut node, _directory) = with_value("one");
    let command = Change::Delete { key: "key".into() };
    node.node.request(Request::Write { id: ID, command, number: None }.into(), node.now);
    assert!(node.run().iter().any(|notice| matches!(notice, Notice::Halted(Halt::StateFailed(_)))));
    assert!(matches!(&node.failures[..], [failure] if failure.contains("on fire")), "{:?}", node.failures);
    assert!(!node.node.machine().is_ready());
}

#[test]
fn a_backup_founds_a_cluster_and_a_corrupt_one_does_not() {
    let (mut node, _directory) = with_value("one");
    let Some(Notice::BackupReady { permit, .. }) = node.ask(Request::Backup { id: ID, unix_time: NOW })
    else {
        panic!("no permit")
    };
    let mut backup = Vec::new();
    node.node.machine().backup(permit).write_to(&mut backup).unwrap();

    for length in [3, backup.len() - 1] {
        let directory = TempDir::new().unwrap();
        let mut store = Store::default();
        assert!(restore(&backup[..length], &mut store, directory.path()).is_err());
        assert!(Node::start(NEW, store, directory.path()).is_err());
    }
    let directory = TempDir::new().unwrap();
    let mut store = Store::default();
    restore(&backup, &mut store, directory.path()).unwrap();
    assert_eq!(Node::start(NEW, store, directory.path()).unwrap().get().as_deref(), Some("one"));
}
