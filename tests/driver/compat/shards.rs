//! A sharded service continues from the stores of `8ab20df7`, `0423ce6b` and `02338dec`, and finishes a move.
//!
//! Three nodes hold the map and three data groups. Balancing is off. The 64 counters are in four shards, and the last
//! shard is moving from the third group to the first. Its first chunk is copied, and a counter in that chunk has changed
//! since. The map and each data group have a snapshot.
//!
//! The groups of the two later archives are at level 2, and their map has a repair delay. These archives also
//! have a backup, which was taken during the move.

use std::fs::File;
use std::time::Duration;

use quorate::driver::sharding::{self, Setup};
use quorate::id::{ClusterId, GroupId, NodeId};
use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate::sharding::{Key, KeyRange, Keyed, Measure, MovePhase, Partitioning, Table};

use crate::fixture::{CLUSTER, Fixture, NODES, Network, PATIENCE, SMALL_LOG_BYTES, ok, wait_until};
use crate::snapshots::replay_and_restore;

/// The first counter of the moving shard.
const MOVING: Name = 192;
const ADDED_DURING_THE_MOVE: u64 = 1000;
const REPAIR_DELAY: Duration = Duration::from_secs(3600);
const BACKUP: &str = "shards.backup";
/// A new cluster refuses a backup that has its own id.
const RESTORED_CLUSTER: ClusterId = ClusterId(2);

type Node = sharding::Node<Counters>;
type Name = u8;

#[derive(Default)]
struct Counters(Table<u64>);

fn key(name: Name) -> Key {
    Key::ordered([name])
}

impl StateMachine for Counters {
    /// Adds an amount to a counter, and responds with the sum.
    type Command = (Name, u64);
    type Response = u64;
    type Query = Name;
    type Answer = u64;
    type Snapshot = Table<u64>;
    const APPLICATION: &str = "counters";

    fn apply(&mut self, _: Index, (name, amount): (Name, u64)) -> u64 {
        let sum = self.query(name) + amount;
        self.0.insert(key(name), sum);
        sum
    }

    fn query(&self, name: Name) -> u64 {
        self.0.get(&key(name)).copied().unwrap_or(0)
    }

    fn snapshot(&self) -> Table<u64> {
        self.0.clone()
    }

    fn restore(&mut self, (key, value): (Key, u64)) {
        self.import(key, value);
    }
}

impl Keyed for Counters {
    type Value = u64;
    const PARTITIONING: Partitioning = Partitioning::Order;

    fn command_keys((name, _): &(Name, u64)) -> Vec<Key> {
        vec![key(*name)]
    }

    fn query_keys(name: &Name) -> Vec<Key> {
        vec![key(*name)]
    }

    fn export(&self, range: &KeyRange) -> impl Iterator<Item = (Key, u64)> {
        self.0.export(range)
    }

    fn import(&mut self, key: Key, value: u64) {
        self.0.insert(key, value);
    }

    fn drop_range(&mut self, range: &KeyRange, limit: usize) -> usize {
        self.0.drop_range(range, limit)
    }

    fn measure(&self, range: &KeyRange) -> Measure {
        self.0.measure(range)
    }
}

fn names() -> impl Iterator<Item = Name> {
    (0..=Name::MAX).step_by(4)
}

fn first_amount(name: Name) -> u64 {
    u64::from(name) + 1
}

fn setup(network: &Network, cluster: ClusterId, me: NodeId) -> Setup {
    let mut setup = Setup::from(network.service_setup(cluster, me, &NODES));
    setup.timing.request_timeout = PATIENCE;
    // A slow machine must neither replace a node nor undo the move.
    setup.timing.down_after = PATIENCE;
    setup.timing.stuck_after = PATIENCE;
    setup
}

fn start(fixture: &Fixture, change: fn(&mut Setup)) -> [Node; 3] {
    let network = Network::new();
    NODES.map(|me| {
        let mut setup = setup(&network, CLUSTER, me);
        change(&mut setup);
        setup.start(fixture.store(me)).unwrap()
    })
}

fn stop(nodes: &[Node]) {
    nodes.iter().for_each(Node::shutdown_now);
    nodes.iter().for_each(|node| ok(node.join_async()));
}

/// The group of each shard, in the order of the keys.
fn owners(node: &Node) -> Vec<GroupId> {
    node.layout().shards().map(|shard| shard.group).collect()
}

fn write(fixture: &Fixture) {
    stop(&begin_move(fixture));
}

fn write_with_backup(fixture: &Fixture) {
    let nodes = begin_move(fixture);
    ok(nodes[0].set_repair_delay(Some(REPAIR_DELAY)));
    nodes[0].backup(fixture.path(BACKUP)).unwrap();
    assert!(nodes[0].layout().moves().map(|it| it.phase).eq([MovePhase::Copying]));
    stop(&nodes);
}

fn begin_move(fixture: &Fixture) -> [Node; 3] {
    for me in NODES {
        setup(&Network::new(), CLUSTER, me).create(fixture.store(me)).unwrap();
    }
    let nodes = start(fixture, |setup| setup.service.config.compact_after_bytes = SMALL_LOG_BYTES / 4);
    ok(nodes[0].ready());
    ok(nodes[0].set_balancing(false));
    ok(nodes[0].split(key(MOVING)));
    names().for_each(|name| _ = ok(nodes[0].write((name, first_amount(name)))));
    let mut replicas = nodes.iter().flat_map(Node::health);
    assert!(replicas.all(|(_, health)| health.status.snapshot > Index(0)));
    stop(&nodes);

    // At this pace, the mover pauses for many seconds after its first chunk.
    let nodes = start(fixture, |setup| {
        setup.timing.chunk_bytes = 32;
        setup.timing.copy_bytes_per_second = 1;
    });
    assert_eq!(owners(&nodes[0]), [1, 2, 3, 3].map(GroupId));
    ok(nodes[0].move_shard(key(MOVING), GroupId(1)));
    wait_until("the first chunk", || nodes.iter().any(|node| node.copied_bytes() > 0));
    ok(nodes[0].write((MOVING, ADDED_DURING_THE_MOVE)));
    assert!(nodes[0].layout().moves().map(|it| it.phase).eq([MovePhase::Copying]));
    nodes
}

#[test]
fn shards_continue_and_their_move_completes() {
    replay_and_restore("8ab20df7/shards", write, |fixture| {
        let nodes = start(fixture, |_| {});
        assert_move_completes(&nodes);
        assert_counters_continue(&nodes);
        stop(&nodes);
    });
}

#[test]
fn shards_continue_their_move_at_level_2() {
    replay_and_restore("0423ce6b/shards", write_with_backup, assert_move_continues_at_level_2);
}

#[test]
fn shards_of_0_1_4_continue_their_move() {
    replay_and_restore("02338dec/shards", write_with_backup, assert_move_continues_at_level_2);
}

fn assert_move_continues_at_level_2(fixture: &Fixture) {
    // Without a majority, the map and the three data groups can only have their level from the store.
    let alone: Node = setup(&Network::new(), CLUSTER, NODES[0]).start(fixture.store(NODES[0])).unwrap();
    wait_until("the stored level", || alone.health().into_iter().map(|(_, it)| it.status.level).eq([2; 4]));
    stop(&[alone]);

    let nodes = start(fixture, |_| {});
    assert_move_completes(&nodes);
    assert_eq!(nodes[0].layout().repair_delay(), Some(REPAIR_DELAY));
    assert_counters_continue(&nodes);
    stop(&nodes);
}

#[test]
fn a_backup_of_moving_shards_restores_each_key_once() {
    assert_backup_restores_each_key_once("0423ce6b/shards");
}

#[test]
fn a_backup_of_shards_of_0_1_4_is_restored() {
    assert_backup_restores_each_key_once("02338dec/shards");
}

fn assert_backup_restores_each_key_once(archive: &str) {
    let (_exclusive, fixture) = Fixture::unpack(archive, write_with_backup);
    let backup = sharding::verify_backup(File::open(fixture.path(BACKUP)).unwrap()).unwrap();
    assert_eq!((backup.cluster, backup.missing), (CLUSTER, vec![]));

    let network = Network::new();
    let nodes: [Node; 3] = NODES.map(|me| {
        let directory = fixture.path(&format!("restored-{}", me.0));
        let setup = setup(&network, RESTORED_CLUSTER, me).restoring();
        setup.create(&directory).unwrap();
        setup.start(directory).unwrap()
    });
    let rescued = nodes[0].restore(fixture.path(BACKUP)).unwrap();
    assert_eq!((rescued.keys, rescued.lost), (names().count() as u64, vec![]));
    assert_counters_continue(&nodes);
    stop(&nodes);
}

fn assert_move_completes(nodes: &[Node; 3]) {
    let progress = ok(nodes[0].rest());
    assert_eq!((progress.halted, progress.obstacles), (vec![], vec![]));
    assert_eq!(owners(&nodes[0]), [1, 2, 3, 1].map(GroupId));
    assert_eq!(nodes[0].layout().shard(&key(MOVING)).unwrap().range.start, key(MOVING));
    assert!(!nodes[0].layout().is_balancing());
    assert!(nodes.iter().any(|node| node.copied_bytes() > 0), "the move had already ended in the archive");
}

fn assert_counters_continue(nodes: &[Node; 3]) {
    let stored = |name| first_amount(name) + if name == MOVING { ADDED_DURING_THE_MOVE } else { 0 };
    let reads = Vec::from_iter(names().map(|name| nodes[1].read(name)));
    assert_eq!(Vec::from_iter(reads.into_iter().map(ok)), Vec::from_iter(names().map(stored)));

    // Each shard accepts writes. A new session must not receive the stored response of an old one.
    for (name, node) in [0, 100, 180, MOVING].into_iter().zip(nodes.iter().cycle()) {
        assert_eq!(ok(node.write((name, 7))), stored(name) + 7);
    }
}
