//! The cost of a write to a shard, of a move, and of a layout with 100,000 shards on 1,000 nodes.

use std::hint::black_box;

use criterion::Criterion;
use quorate::id::{GroupId, NodeId};
use quorate::raft::Index;
use quorate::replicated::{CommandNumber, SessionId, StateMachine};
use quorate::sharding::{
    Change, Group, GroupAnswer, GroupCommand, GroupQuery, GroupResponse, Key, KeyRange, Keyed, Layout,
    Measure, Mover, MoverCall, NodeInfo, Partitioning, Table,
};

use crate::bench;

const KEYS: u64 = 100_000;

/// Sets a key to 100 bytes.
#[derive(Default)]
struct Texts(Table<String>);

impl StateMachine for Texts {
    type Command = u64;
    type Response = bool;
    type Query = u64;
    type Answer = bool;
    type Snapshot = Table<String>;

    fn apply(&mut self, _: Index, number: u64) -> bool {
        self.0.insert(key(number), "x".repeat(100)).is_some()
    }

    fn query(&self, number: u64) -> bool {
        self.0.get(&key(number)).is_some()
    }

    fn snapshot(&self) -> Table<String> {
        self.0.clone()
    }

    fn restore(&mut self, (key, text): (Key, String)) {
        self.import(key, text);
    }
}

impl Keyed for Texts {
    type Value = String;
    const PARTITIONING: Partitioning = Partitioning::Order;

    fn command_keys(number: &u64) -> Vec<Key> {
        vec![key(*number)]
    }

    fn query_keys(number: &u64) -> Vec<Key> {
        vec![key(*number)]
    }

    fn export(&self, range: &KeyRange) -> impl Iterator<Item = (Key, String)> {
        self.0.export(range)
    }

    fn import(&mut self, key: Key, text: String) {
        self.0.insert(key, text);
    }

    fn drop_range(&mut self, range: &KeyRange, limit: usize) -> usize {
        self.0.drop_range(range, limit)
    }

    fn measure(&self, range: &KeyRange) -> Measure {
        self.0.measure(range)
    }
}

/// One of `KEYS` keys that are spread over the key space.
fn key(number: u64) -> Key {
    Key::ordered((number % KEYS).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes())
}

/// A layout with `count` nodes and groups, of which the first `owners` have a shard.
fn founded(count: u32, owners: u32) -> Layout {
    let mut layout = Layout::default();
    for id in 1..=count {
        let node = NodeId(id.into());
        layout.apply(&Change::AddNode { id: node, node: NodeInfo::new("host") }).expect("a new node");
        layout.apply(&Change::CreateGroup { id: GroupId(id), members: vec![node] }).expect("a new group");
    }
    let groups = (1..=owners).map(GroupId).collect();
    layout.apply(&Change::Found { partitioning: Partitioning::Order, groups }).expect("an empty layout");
    layout
}

fn run_move(layout: &mut Layout, groups: &mut [Group<Texts>]) {
    let mut mover = Mover::new(layout.moves().next().expect("a move").clone());
    while let Some(call) = mover.call() {
        match call {
            MoverCall::Map(change) => mover.on_map(layout.apply(&change)),
            MoverCall::Write(id, step) => {
                match groups[id.0 as usize - 1].apply(Index(1), GroupCommand::Step(step)) {
                    GroupResponse::Step(reply) => mover.on_group(reply),
                    other => panic!("{other:?}"),
                }
            }
            MoverCall::Read(id, export) => {
                match groups[id.0 as usize - 1].query(GroupQuery::Export(export)) {
                    GroupAnswer::Step(reply) => mover.on_group(reply),
                    other => panic!("{other:?}"),
                }
            }
        }
    }
}

pub(crate) fn all(criterion: &mut Criterion) {
    let (mut layout, mut groups) = (founded(2, 1), [Group::default(), Group::default()]);
    run_move(&mut layout, &mut groups);
    let mut numbers = 0..;
    let mut write = |group: &mut Group<Texts>| {
        let command = numbers.next().expect("no end");
        let number = Some(CommandNumber { session: SessionId(1), number: command, acknowledged: command });
        assert!(matches!(
            group.apply(Index(1), GroupCommand::Write { command, number }),
            GroupResponse::Written(_)
        ));
    };
    (0..KEYS).for_each(|_| write(&mut groups[0]));
    bench(criterion, "sharding", "write in a session", 1, |bencher| bencher.iter(|| write(&mut groups[0])));
    bench(criterion, "sharding", "snapshot and write", 1, |bencher| {
        bencher.iter(|| (groups[0].snapshot(), write(&mut groups[0])));
    });
    bench(criterion, "sharding", "move keys of 100 bytes", 2 * KEYS, |bencher| {
        bencher.iter(|| {
            for (from, to) in [(GroupId(1), GroupId(2)), (GroupId(2), GroupId(1))] {
                layout.apply(&Change::Move { range: KeyRange::all(), from, to }).expect("idle groups");
                run_move(&mut layout, &mut groups);
            }
        });
    });
    large_layout(criterion);
}

fn large_layout(criterion: &mut Criterion) {
    let mut layout = founded(1000, 1000);
    for task in layout.clone().moves() {
        layout.apply(&Change::Forget(task.id)).expect("a decided move");
    }
    for number in 0..KEYS {
        layout.apply(&Change::Split { at: key(number) }).expect("a new boundary");
    }
    let mut keys = (0..).map(key);
    bench(criterion, "sharding", "look up one of 100,000 shards", 1, |bencher| {
        bencher.iter(|| keys.next().and_then(|key| layout.shard(&key)).map(|shard| shard.group));
    });
    bench(criterion, "sharding", "clone the layout and merge", 1, |bencher| {
        bencher.iter(|| {
            keys.next().map(|at| black_box(layout.clone()).apply(&Change::Merge { at }).expect("one owner"))
        });
    });
}
