//! The quota, on disks of a few kilobytes.

mod followers;

use std::sync::Arc;
use std::time::Duration;

use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::raft::{self, Index};
use quorate::replicated::{
    Cause, CommandNumber, Config, Error, Member, Notice, Replica, Request, StateMachine,
};
use quorate::testing::{Cluster, Node};
use serde::{Deserialize, Serialize};

const ID: RequestId = RequestId(1);
const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const DISK_BYTES: u64 = 64_000;

#[derive(Clone, Debug, Default, PartialEq)]
struct Blobs(Vec<Vec<u8>>);

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Command {
    Push(Vec<u8>),
    Replace(Vec<u8>),
    /// A short command that adds many bytes.
    Zeros(usize),
    Clear,
    DeleteNothing,
}

impl StateMachine for Blobs {
    type Command = Command;
    type Response = usize;
    type Query = ();
    type Answer = usize;
    type Snapshot = Vec<Vec<u8>>;

    fn apply(&mut self, _: Index, command: Command) -> usize {
        match command {
            Command::Push(blob) => self.0.push(blob),
            Command::Replace(blob) => self.0 = vec![blob],
            Command::Zeros(length) => self.0.push(vec![0; length]),
            Command::Clear => self.0.clear(),
            Command::DeleteNothing => {}
        }
        self.0.len()
    }
    fn query(&self, (): ()) -> usize {
        self.0.len()
    }
    fn snapshot(&self) -> Vec<Vec<u8>> {
        self.0.clone()
    }
    fn restore(&mut self, blob: Vec<u8>) {
        self.0.push(blob);
    }
    fn may_grow(command: &Command) -> bool {
        !matches!(command, Command::Clear | Command::DeleteNothing)
    }
}

fn push() -> Command {
    Command::Push(vec![1; 500])
}

/// Three replicas. After each message they learn the space on their disks, none of which may overflow.
struct Fixture {
    cluster: Cluster<Replica<Blobs>>,
    disks: [u64; 3],
}

impl Fixture {
    fn new(disks: [u64; 3], configure: impl FnOnce(&mut Config)) -> Self {
        let mut config = Config::new(raft::Config::new(ClusterId(1), NODES));
        (config.raft.max_chunk_bytes, config.raft.max_command_bytes) = (512, 1000);
        configure(&mut config);
        let mut cluster = Cluster::new(1);
        for me in NODES {
            cluster.add_node(
                Node::new(me, Member { me, config: Arc::new(config.clone()) }).with_check(Replica::check),
            );
        }
        let mut fixture = Self { cluster, disks };
        fixture.wait(2);
        fixture
    }

    fn measure(&mut self) {
        for (node, capacity) in NODES.into_iter().zip(self.disks) {
            let logs = [raft::LOG, raft::CHUNKS[0], raft::CHUNKS[1]].into_iter();
            // To count the bytes on an ample disk would only take time.
            let entries =
                logs.filter(|_| capacity <= DISK_BYTES).flat_map(|log| self.cluster.disk(node).log(log));
            let used_bytes = entries.map(|(_, entry)| stored_bytes(entry)).sum();
            let free_bytes = capacity.checked_sub(used_bytes).expect("the disk does not overflow");
            if self.cluster.node(node).is_up() {
                self.cluster.request(node, Request::DiskSpace { used_bytes, free_bytes });
            }
        }
    }

    fn settle(&mut self) {
        self.measure();
        while self.cluster.deliver_one() {
            self.measure();
        }
    }

    fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds * 4 {
            self.settle();
            self.cluster.advance(Duration::from_millis(250));
        }
    }

    fn answer(&mut self, node: NodeId, request: Request<Command, ()>) -> Notice<usize, usize> {
        self.cluster.request(node, request);
        self.settle();
        self.cluster.expect_notice(node, |notice| notice.request().is_some())
    }

    fn write(
        &mut self,
        node: NodeId,
        command: Command,
        number: Option<CommandNumber>,
    ) -> Result<usize, Error> {
        match self.answer(node, Request::Write { id: ID, command, number }) {
            Notice::Applied { response, .. } => Ok(response),
            Notice::Failed { error, .. } => Err(error),
            other => panic!("{other:?}"),
        }
    }

    /// Returns the number of blobs, and the refusal.
    fn fill(&mut self, node: NodeId) -> (usize, Error) {
        let error = (0..200).find_map(|_| self.write(node, push(), None).err()).expect("a refusal");
        (self.cluster.machine(node).state().0.len(), error)
    }
}

fn stored_bytes(entry: &raft::Entry<quorate::replicated::Operation>) -> u64 {
    quorate::wire::Encoding::Postcard.encode(entry).unwrap().len() as u64
}

#[test]
fn a_full_cluster_reads_deletes_and_then_writes_again() {
    let mut fixture = Fixture::new([DISK_BYTES; 3], |_| {});
    for node in NODES {
        let (blobs, error) = fixture.fill(node);
        assert!(matches!(error, Error::NotApplied(Cause::DiskFull(_))) && !error.is_transient(), "{error:?}");
        assert!(blobs as u64 * 500 > DISK_BYTES / 4, "{blobs}");
        NODES.into_iter().for_each(|node| fixture.cluster.restart(node));
        fixture.wait(3);
        assert_eq!(
            fixture.answer(node, Request::Read { id: ID, query: () }),
            Notice::Answered { id: ID, answer: blobs }
        );
        assert_eq!(fixture.write(node, Command::Clear, None), Ok(0));
        fixture.wait(3);
    }
}

#[test]
fn a_small_state_is_overwritten_without_end() {
    let mut fixture = Fixture::new([DISK_BYTES; 3], |_| {});
    for _ in 0..300 {
        assert_eq!(fixture.write(NODES[0], Command::Replace(vec![1; 500]), None), Ok(1));
    }
}

#[test]
fn a_small_disk_that_the_quorum_needs_counts_at_every_node() {
    let mut fixture = Fixture::new([1 << 40, 1 << 40, DISK_BYTES], |_| {});
    fixture.cluster.crash(NODES[1], 0);
    fixture.wait(5);
    let full = Error::NotApplied(Cause::DiskFull(NODES[2]));
    assert_eq!(fixture.fill(NODES[0]).1, full);
    fixture.wait(10);
    let (blobs, error) = fixture.fill(NODES[2]);
    assert_eq!(error, full);
    assert_eq!(fixture.cluster.machine(NODES[0]).state().0.len(), blobs);
    fixture.cluster.restart(NODES[1]);
    fixture.cluster.crash(NODES[2], 0);
    fixture.wait(5);
    assert_eq!(fixture.write(NODES[0], push(), None), Ok(blobs + 1));
}

/// One of the small nodes leads at first. The fixture checks that no disk overflows.
#[test]
fn a_majority_with_room_outgrows_a_small_disk() {
    const BLOBS: usize = 200;
    for small in 0..3 {
        let mut disks = [1 << 40; 3];
        disks[small] = DISK_BYTES;
        let mut fixture = Fixture::new(disks, |config| {
            config.compact_after_bytes = DISK_BYTES;
            config.raft.max_cached_entries = 16;
            config.raft.trailing_entries = 0;
        });
        let large = NODES[(small + 1) % 3];
        let blobs_at = |fixture: &Fixture, node| fixture.cluster.machine(node).state().0.len();
        for count in 0..BLOBS {
            if fixture.write(large, push(), None).is_err() || count % 50 == 0 {
                fixture.wait(4);
            }
        }
        let blobs = blobs_at(&fixture, large);
        assert!(blobs > BLOBS - 5, "{blobs} blobs");
        assert!(fixture.cluster.machine(large).status().term.0 <= 2, "the leadership has moved twice");

        fixture.disks[small] = 1 << 40;
        fixture.wait(5);
        assert_eq!(blobs_at(&fixture, NODES[small]), blobs);
    }
}

#[test]
fn concurrent_writes_do_not_overshoot() {
    let mut fixture = Fixture::new([DISK_BYTES; 3], |_| {});
    for node in NODES.into_iter().cycle().take(600) {
        fixture.cluster.request(node, Request::Write { id: ID, command: push(), number: None });
    }
    fixture.settle();
    let blobs = fixture.cluster.machine(NODES[0]).state().0.len() as u64;
    assert!((10..DISK_BYTES / 2 / 500).contains(&blobs), "{blobs}");
}

#[test]
fn a_retry_gets_its_response_from_a_full_cluster() {
    let mut fixture = Fixture::new([DISK_BYTES; 3], |_| {});
    let Notice::SessionOpened { session, .. } = fixture.answer(NODES[0], Request::OpenSession { id: ID })
    else {
        panic!("no session")
    };
    let number = |number| Some(CommandNumber { session, number, acknowledged: 0 });
    assert_eq!(fixture.write(NODES[0], push(), number(0)), Ok(1));
    fixture.fill(NODES[0]);
    assert_eq!(fixture.write(NODES[0], push(), number(0)), Ok(1));
    assert!(matches!(fixture.write(NODES[0], push(), number(1)), Err(Error::Unknown(Cause::DiskFull(_)))));
}

#[test]
fn a_snapshot_that_does_not_fit_is_abandoned() {
    let me = NODES[0];
    let mut config = Config::new(raft::Config::new(ClusterId(1), [me]));
    (config.raft.max_chunk_bytes, config.raft.max_command_bytes, config.compact_after_bytes) =
        (512, 1000, 600);
    let mut cluster = Cluster::<Replica<Blobs>>::new(1);
    cluster.add(me, Member { me, config: Arc::new(config) });
    cluster.advance(Duration::from_secs(1));
    cluster.request(me, Request::Write { id: ID, command: Command::Zeros(100_000), number: None });
    cluster.node_mut(me).disk_works = false;
    cluster.request(me, Request::Write { id: ID, command: push(), number: None });
    // The disk takes one record at a time, so the node learns its space after each chunk.
    let mut most = 0;
    while cluster.node_mut(me).write_next().is_some() {
        let used_bytes = cluster.disk(me).log(raft::CHUNKS[0]).map(|(_, chunk)| stored_bytes(chunk)).sum();
        most = most.max(used_bytes);
        cluster.request(
            me,
            Request::DiskSpace { used_bytes, free_bytes: DISK_BYTES.saturating_sub(used_bytes) },
        );
    }
    assert!((DISK_BYTES / 2..DISK_BYTES).contains(&most), "{most}");
    assert_eq!(
        (cluster.disk(me).last_index(raft::CHUNKS[0]), cluster.machine(me).room()),
        (None, Some((me, 0)))
    );
    cluster.node_mut(me).disk_works = true;
    cluster.request(me, Request::Write { id: ID, command: Command::Clear, number: None });
    cluster.advance(Duration::from_secs(2));
    assert!(cluster.machine(me).room().unwrap().1 > DISK_BYTES / 4);
}

#[test]
fn a_configured_limit_counts_and_can_be_overridden() {
    let mut fixture = Fixture::new([1 << 40; 3], |config| config.max_disk_bytes = DISK_BYTES);
    let (blobs, _) = fixture.fill(NODES[0]);
    Arc::make_mut(&mut fixture.cluster.node_mut(NODES[0]).config.config).enforce_quota = false;
    fixture.cluster.restart(NODES[0]);
    fixture.wait(2);
    (1..10).for_each(|more| assert_eq!(fixture.write(NODES[0], push(), None), Ok(blobs + more)));
}

#[test]
fn the_last_bytes_of_a_disk_are_kept_for_reads() {
    let mut fixture = Fixture::new([DISK_BYTES; 3], |_| {});
    fixture.cluster.request(NODES[0], Request::DiskSpace { used_bytes: DISK_BYTES, free_bytes: 100 });
    let full = Error::NotApplied(Cause::DiskFull(NODES[0]));
    assert_eq!(fixture.write(NODES[0], Command::Clear, None), Err(full));
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn useless_deletions_cause_few_snapshots_and_a_real_one_still_counts() {
    // The pause between two snapshots doubles, which allows six in 70 s.
    assert_snapshots_for_useless_deletions(2, 6);
    // From level 3 on, a comparison of responses follows each of these deletions. On so small a disk, the
    // log then reaches its limit of a kilobyte before the longer pauses end.
    assert_snapshots_for_useless_deletions(3, 10);
}

fn assert_snapshots_for_useless_deletions(level: u32, most: u64) {
    let (mut fixture, node) = (Fixture::new([DISK_BYTES; 3], |config| config.max_level = level), NODES[0]);
    // Each snapshot frees the overhead of the log.
    for _ in 0..3 {
        fixture.fill(node);
        fixture.wait(2);
    }
    let saved = |fixture: &Fixture| fixture.cluster.machine(node).status().snapshots_saved;
    let before = saved(&fixture);
    for _ in 0..70 {
        fixture.write(node, Command::DeleteNothing, None).unwrap();
        fixture.wait(1);
    }
    assert!((1..=most).contains(&(saved(&fixture) - before)), "{}", saved(&fixture) - before);
    assert_eq!(fixture.write(node, Command::Clear, None), Ok(0));
    fixture.wait(33);
    assert!(fixture.fill(node).0 as u64 * 500 > DISK_BYTES / 4);
    // The pause is short again.
    assert_eq!(fixture.write(node, Command::Clear, None), Ok(0));
    fixture.wait(4);
    assert_eq!(fixture.write(node, push(), None), Ok(1));
}
