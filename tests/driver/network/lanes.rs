//! Each kind of work has threads of its own, so it never waits behind a user's blocking calls.

use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Condvar, Mutex};

use quorate::driver::coordination::KeyspaceNode;
use quorate::driver::link::MemoryNetwork;
use quorate::driver::service::Setup;
use quorate::driver::transactions::{self, BranchId, Resource, ResourceError, Vote};
use quorate::id::NodeId;
use quorate::time::Delay;

use crate::fixture::{CLUSTER, PATIENCE, eventually};

/// It blocks each caller until it is opened.
#[derive(Default)]
struct Gate {
    is_open: Mutex<bool>,
    opened: Condvar,
    arrivals: AtomicUsize,
}

impl Gate {
    fn pass(&self) {
        self.arrivals.fetch_add(1, SeqCst);
        drop(self.opened.wait_while(self.is_open.lock().unwrap(), |is_open| !*is_open));
    }

    fn open(&self) {
        *self.is_open.lock().unwrap() = true;
        self.opened.notify_all();
    }
}

/// What a prepare does.
type Work = u64;
const QUICK: Work = 0;
const BLOCKS: Work = 1;
const BLOCKS_AND_REFUSES: Work = 2;

#[derive(Default)]
struct Database {
    gate: Gate,
    prepares: AtomicUsize,
    commits: AtomicUsize,
    aborts: AtomicUsize,
}

impl Resource<Work> for Database {
    async fn prepare(&self, _: &BranchId, &work: &Work) -> Result<Vote, ResourceError> {
        if work != QUICK {
            self.gate.pass();
        }
        self.prepares.fetch_add(1, SeqCst);
        Ok(if work == BLOCKS_AND_REFUSES { Vote::No } else { Vote::Yes })
    }

    async fn commit(&self, _: &BranchId, _: &Work) -> Result<(), ResourceError> {
        self.commits.fetch_add(1, SeqCst);
        Ok(())
    }

    async fn abort(&self, _: &BranchId) -> Result<(), ResourceError> {
        self.aborts.fetch_add(1, SeqCst);
        Ok(())
    }

    async fn prepared(&self, _: &str) -> Result<Vec<String>, ResourceError> {
        Ok(Vec::new())
    }
}

#[test]
fn a_commit_and_an_abort_pass_blocked_prepares() {
    const PLACES_OF_PREPARES: usize = 32;
    let directory = tempfile::tempdir().unwrap();
    let [busy, other] = [(); 2].map(|()| Arc::new(Database::default()));
    let mut setup = transactions::Setup::<Work>::new().on_event(|_| {});
    // Only the gates end a blocked prepare.
    setup.config.vote_timeout = Delay::exactly(10 * PATIENCE);
    setup.config.prepare_timeout = setup.config.vote_timeout;
    let setup = setup.resource("busy", Arc::clone(&busy)).resource("other", Arc::clone(&other));
    let node = setup.open(directory.path()).unwrap();

    let commits = node.run([("busy", QUICK), ("other", BLOCKS)]);
    let aborts = node.run([("busy", QUICK), ("other", BLOCKS_AND_REFUSES)]);
    eventually("both wait for their last vote", || other.gate.arrivals.load(SeqCst) == 2);
    // One set of resources gets only three quarters of the places, so two sets fill them.
    let block = |_| [node.run([("busy", BLOCKS)]), node.run([("busy", BLOCKS), ("other", QUICK)])];
    let _blocked: Vec<_> = (0..PLACES_OF_PREPARES).map(block).collect();
    eventually("prepares take all their places", || busy.gate.arrivals.load(SeqCst) == PLACES_OF_PREPARES);

    other.gate.open();
    eventually("both have ended", || busy.commits.load(SeqCst) == 1 && busy.aborts.load(SeqCst) >= 1);
    assert!(commits.wait().is_ok() && aborts.wait().is_err());
    assert_eq!(busy.prepares.load(SeqCst), 2);
    busy.gate.open();
}

#[test]
fn renewals_and_writes_pass_the_blocked_threads_of_tokio() {
    let directory = tempfile::tempdir().unwrap();
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.max_blocking_threads(1).enable_all().build().unwrap();
    let gate = Arc::new(Gate::default());
    let blocked = Arc::clone(&gate);
    runtime.spawn_blocking(move || blocked.pass());
    eventually("the only thread is blocked", || gate.arrivals.load(SeqCst) == 1);

    let work = async {
        let setup = Setup::new(CLUSTER, NodeId(1), [(NodeId(1), "n1:1")]);
        let setup = setup.with_link(MemoryNetwork::new().link(NodeId(1))).on_tokio();
        setup.create(directory.path()).unwrap();
        let node = KeyspaceNode::start(setup, directory.path()).unwrap();
        let lease = node.grant(PATIENCE).await?;
        node.renew(lease).await?;
        node.put("key", "value").await
    };
    let result = runtime.block_on(async { tokio::time::timeout(PATIENCE, work).await });
    gate.open();
    result.expect("no work waits for the blocked thread").unwrap();
}
