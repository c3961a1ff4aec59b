//! A replicated counter behind `Service`.

use std::net::TcpListener;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate::driver::service::{Address, Service, Setup};
use quorate::driver::{MemoryStore, NodeError, StartError, StoreError};
use quorate::id::NodeId;
use quorate::raft::{Cell, Entry, Index, MemberChange, Status};
use quorate::replicated::{Cause, Error, Halt, Operation, StateMachine};
use quorate::time::Delay;

use crate::loopback::{CLUSTER, eventually, listener, runtime};

/// The snapshot of this sum panics.
pub(crate) const PANICS_IN_SNAPSHOT: u64 = 1 << 60;

#[derive(Default)]
pub(crate) struct Counter(u64);

impl StateMachine for Counter {
    type Command = u64;
    type Response = u64;
    type Query = ();
    type Answer = u64;
    type Snapshot = [u64; 1];
    const VERSION: u32 = 1;

    fn apply(&mut self, _: Index, amount: u64) -> u64 {
        self.0 = self.0.checked_add(amount).expect("as the test asked");
        self.0
    }
    fn query(&self, (): ()) -> u64 {
        self.0
    }
    fn snapshot(&self) -> [u64; 1] {
        assert_ne!(self.0, PANICS_IN_SNAPSHOT, "as the test asked");
        [self.0]
    }
    fn restore(&mut self, sum: u64) {
        self.0 = sum;
    }
}

type Node = Service<Counter>;

/// The port and the disk of a node. Even nodes run on tokio.
struct Host {
    id: NodeId,
    listener: TcpListener,
    store: MemoryStore<Cell, Entry<Operation>>,
}

impl Host {
    fn new(id: u64) -> Self {
        Self { id: NodeId(id), listener: listener(), store: MemoryStore::new() }
    }

    fn address(&self) -> Address {
        Address { socket: self.listener.local_addr().unwrap(), metadata: format!("host of {}", self.id) }
    }

    fn setup(&self, others: &[Self]) -> Setup {
        let mut setup =
            Setup::new(CLUSTER, self.id, others.iter().chain([self]).map(|host| (host.id, host.address())));
        setup.options.listener = Some(self.listener.try_clone().unwrap());
        setup.options.runtime = runtime(cfg!(feature = "tokio") && self.id.0.is_multiple_of(2));
        setup.config.request_timeout = Duration::from_secs(60);
        // A transfer of the leadership must end within an election timeout, also on a busy machine.
        setup.config.raft.election_timeout = Delay::between(Duration::from_secs(1), Duration::from_secs(2));
        setup.config.raft.disk_timeout = setup.config.request_timeout;
        setup
    }

    fn start(&self, setup: Setup) -> Node {
        setup.start_with(self.store.reopen()).unwrap()
    }
}

/// Three nodes that have registered with each other.
fn three() -> [Node; 3] {
    let hosts = [1, 2, 3].map(Host::new);
    let nodes = hosts.each_ref().map(|host| host.start(host.setup(&hosts)));
    nodes.iter().for_each(|node| assert_eq!(node.read(()).wait(), Ok(0)));
    nodes
}

fn stop(node: &Node) {
    node.shutdown();
    node.join().unwrap();
}

#[test]
fn a_retry_at_another_node_runs_once() {
    let nodes = three();
    let leader = NodeId(1);
    eventually("node 1 leads", || {
        nodes.iter().for_each(|node| _ = node.transfer_leadership(leader).wait());
        nodes[0].status().wait().unwrap().leader == Some(leader)
    });
    let mut session = nodes[0].open_session().wait().unwrap();
    let (first, second) = (session.begin(), session.begin());
    assert_eq!(nodes[0].write_once(first, 5).wait(), Ok(5));
    stop(&nodes[0]);
    assert_eq!(nodes[0].write_once(first, 5).wait(), Err(Error::Unknown(Cause::Stopped)));
    assert_eq!(nodes[1].write_once(second, 1).wait(), Ok(6));
    assert_eq!(nodes[2].write_once(first, 5).wait(), Ok(5));
    session.finish(first);
    assert_eq!(nodes[2].write_once(session.renew(second), 1).wait(), Ok(6));
    assert_eq!(nodes[1].write_once(first, 5).wait(), Err(Error::Unknown(Cause::Acknowledged)));
}

#[test]
fn a_panic_in_apply_stops_the_node_and_answers_its_clients() {
    for host in [1, 2].map(Host::new) {
        let node = host.start(host.setup(&[]));
        eventually("the version is set", || node.status().wait().unwrap().version == 1);
        assert_eq!(node.write(1).wait(), Ok(1));
        let index = Index(node.status().wait().unwrap().applied.index.0 + 1);
        assert_eq!(node.write(u64::MAX).wait(), Err(Error::Unknown(Cause::Stopped)));
        let names_entry = |node: &Node| matches!(node.join(), Err(NodeError::Halted(halt)) if halt.downcast_ref() == Some(&Halt::Panicked(index)));
        assert!(names_entry(&node));
        assert!(names_entry(&host.start(host.setup(&[]))), "a restart does not skip the entry");
        assert_eq!(node.write(1).wait(), Err(Error::NotApplied(Cause::Stopped)));
        while node.next_event().is_some() {}
    }
}

#[test]
fn a_replica_that_halts_stops_its_node() {
    let host = Host::new(1);
    let mut setup = host.setup(&[]);
    setup.config.clock_interval = Duration::from_millis(10);
    let node = host.start(setup);
    eventually("the version is set", || node.status().wait().unwrap().version == 1);
    stop(&node);
    let mut setup = host.setup(&[]);
    setup.config.max_version = 0;
    assert!(matches!(host.start(setup).join(), Err(NodeError::Halted(_))));
}

/// Starts a node that knows no other, and adds it as a learner.
fn add(host: &Host, leader: &Node) -> Node {
    let node = host.start(host.setup(&[]).joining());
    eventually("the store is known", || node.joining_store().is_some());
    let add = MemberChange::Add {
        node: host.id,
        store: node.joining_store().unwrap(),
        address: host.address().to_bytes(),
    };
    eventually("the node is added", || leader.change_members([add.clone()]).wait().is_ok());
    node
}

#[test]
fn a_new_member_learns_all_addresses_and_replaces_the_old() {
    let [old, new] = [1, 2].map(Host::new);
    let first = old.start(old.setup(&[]));
    let second = add(&new, &first);
    assert_eq!(second.write(3).wait(), Ok(3));
    assert_eq!((second.members(), second.joining_store()), (first.members(), None));
    assert_eq!(second.members()[0].address, Some(old.address()));
    first.change_members([MemberChange::Promote { node: new.id, replaces: Some(old.id) }]).wait().unwrap();
    eventually(
        "it is the only voter",
        || matches!(&second.members()[..], [only] if only.status == Status::Voter),
    );
    stop(&first);
    assert_eq!(second.write(4).wait(), Ok(7));
}

#[test]
fn a_member_finds_a_leader_that_moved_while_it_was_down() {
    let [mut moving, other] = [1, 2].map(Host::new);
    let leader = moving.start(moving.setup(&[]));
    let learner = add(&other, &leader);
    assert_eq!(learner.write(3).wait(), Ok(3));
    [&learner, &leader].into_iter().for_each(stop);
    moving.listener = listener();
    let _leader = moving.start(moving.setup(&[]));
    assert_eq!(other.start(other.setup(&[]).joining()).read(()).wait(), Ok(3));
}

#[test]
fn a_store_is_created_once_and_survives_a_restart() {
    let (host, directory) = (Host::new(1), tempfile::tempdir().unwrap());
    let start = || host.setup(&[]).start::<Counter>(&directory);
    assert!(matches!(start(), Err(StartError::Store(StoreError::Missing { .. }))));
    let mut invalid = host.setup(&[]);
    invalid.options.limits.message_bytes = 1 << 20;
    assert!(
        matches!(invalid.create(&directory), Err(StartError::Options(error)) if error.field == "limits.message_bytes")
    );
    host.setup(&[]).create(&directory).unwrap();
    for sum in [2, 4] {
        let node = start().unwrap();
        assert_eq!(node.write(2).wait(), Ok(sum));
        stop(&node);
    }
    assert!(matches!(host.setup(&[]).create(&directory), Err(StartError::Store(StoreError::Exists { .. }))));
}

#[test]
fn dropped_sessions_end_and_detached_ones_stay() {
    let host = Host::new(1);
    let mut setup = host.setup(&[]);
    (setup.config.sessions.max_sessions, setup.config.sessions.max_responses) = (2, 2);
    let node = host.start(setup);
    let mut kept = node.open_session().wait().unwrap();
    let (number, _) = (kept.begin(), kept.detach());
    (0..5).for_each(|_| drop(node.open_session().wait().unwrap()));
    let session = node.open_session().wait().unwrap();
    // Tasks that are cancelled before their replies arrive.
    (0..5).for_each(|_| drop(node.write_once(session.command().number(), 0)));
    let command = session.command();
    let last = command.number();
    drop(session);
    assert_eq!(node.write_once(last, 1).wait(), Ok(1));
    drop(command);
    assert_eq!(node.write_once(last, 1).wait(), Err(Error::Unknown(Cause::SessionExpired)));
    assert_eq!(node.write_once(number, 1).wait(), Ok(2));
}

/// Counts commands. A query divides the count, and a snapshot waits for [`GATE`].
#[derive(Default)]
struct Awkward(u64);

static GATE: Mutex<()> = Mutex::new(());
static IS_AT_GATE: AtomicBool = AtomicBool::new(false);

impl StateMachine for Awkward {
    type Command = Vec<u8>;
    type Response = ();
    type Query = u64;
    type Answer = u64;
    type Snapshot = [u64; 1];

    fn apply(&mut self, _: Index, _: Vec<u8>) {
        self.0 += 1;
    }
    fn query(&self, divisor: u64) -> u64 {
        self.0 / divisor
    }
    fn snapshot(&self) -> [u64; 1] {
        IS_AT_GATE.store(true, Ordering::SeqCst);
        drop(GATE.lock());
        [self.0]
    }
    fn restore(&mut self, count: u64) {
        self.0 = count;
    }
}

#[test]
fn a_panic_in_a_query_fails_only_that_query() {
    for host in [1, 2].map(Host::new) {
        let node = host.setup(&[]).start_with::<Awkward>(host.store.reopen()).unwrap();
        let failed = Err(Error::NotApplied(Cause::QueryPanicked));
        let replies = [node.read(0), node.read_local(0), node.read(1)];
        assert_eq!(replies.map(|reply| reply.wait()), [failed, failed, Ok(0)]);
    }
}

#[test]
fn a_node_runs_while_its_snapshot_is_copied() {
    let host = Host::new(1);
    let mut setup = host.setup(&[]);
    setup.config.compact_after_bytes = 1000;
    let node = setup.start_with::<Awkward>(host.store.reopen()).unwrap();
    let gate = GATE.lock();
    let first = node.write(vec![0; 1000]);
    eventually("the snapshot begins", || IS_AT_GATE.load(Ordering::SeqCst));
    let (second, read) = (node.write(Vec::new()), node.read_local(1));
    assert_eq!(node.status().wait_timeout(Duration::from_secs(60)).unwrap().unwrap().pending, 2);
    drop(gate);
    assert_eq!((first.wait(), second.wait(), read.wait().is_ok()), (Ok(()), Ok(()), true));
    eventually("the snapshot is saved", || node.status().wait().unwrap().snapshots_saved == 1);
    node.shutdown();
    node.join().unwrap();
    assert_eq!(host.setup(&[]).start_with::<Awkward>(host.store.reopen()).unwrap().read(1).wait(), Ok(2));
}
