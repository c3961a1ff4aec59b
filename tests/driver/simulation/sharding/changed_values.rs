//! A release in which the type of the values has changed replays a move.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use quorate::driver::service::Condition;
use quorate::driver::sharding::Node;
use quorate::id::NodeId;
use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate::sharding::{Key, KeyRange, Keyed, Measure, Table};
use serde::{Deserialize, Deserializer, Serialize, de};

use super::fixture::{Fixture, eventually, launch, scenario, setup_of};

/// Whether the nodes run the release with the changed type.
static IS_CHANGED: AtomicBool = AtomicBool::new(false);

#[derive(Clone, Copy, Debug, Serialize)]
struct Balance(u64);

impl<'de> Deserialize<'de> for Balance {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        struct Balance(u64);

        let Balance(amount) = Balance::deserialize(deserializer)?;
        if IS_CHANGED.load(Relaxed) { Err(de::Error::custom("another type")) } else { Ok(Self(amount)) }
    }
}

/// One account. Its commands contain no `Balance`, so only a move brings that type into the log.
#[derive(Default)]
struct Account(Table<Balance>);

fn key() -> Key {
    Key::slot("ada")
}

impl StateMachine for Account {
    type Command = u64;
    type Response = ();
    type Query = ();
    type Answer = Option<u64>;
    type Snapshot = Table<Balance>;

    fn apply(&mut self, _: Index, amount: u64) {
        self.import(key(), Balance(amount));
    }

    fn query(&self, (): ()) -> Option<u64> {
        self.0.get(&key()).map(|balance| balance.0)
    }

    fn snapshot(&self) -> Table<Balance> {
        self.0.clone()
    }

    fn restore(&mut self, (key, balance): (Key, Balance)) {
        self.import(key, balance);
    }

    fn empty(&self) -> Self {
        Self::default()
    }
}

impl Keyed for Account {
    type Value = Balance;

    fn command_keys(_: &u64) -> Vec<Key> {
        vec![key()]
    }

    fn query_keys((): &()) -> Vec<Key> {
        vec![key()]
    }

    fn export(&self, range: &KeyRange) -> impl Iterator<Item = (Key, Balance)> {
        self.0.export(range)
    }

    fn import(&mut self, key: Key, balance: Balance) {
        self.0.insert(key, balance);
    }

    fn drop_range(&mut self, range: &KeyRange, limit: usize) -> usize {
        self.0.drop_range(range, limit)
    }

    fn measure(&self, range: &KeyRange) -> Measure {
        self.0.measure(range)
    }
}

#[test]
fn a_replica_that_cannot_read_a_moved_shard_halts_and_loses_nothing() {
    scenario(|sim| {
        IS_CHANGED.store(false, Relaxed);
        sim.tolerate_node_errors();
        let fixture = Fixture::<Account>::with_program(2, |boot| {
            let mut setup = setup_of(boot);
            setup.goals.replicas = 1;
            launch(boot, setup)
        });
        let node = fixture.node(1);
        node.stop_balancing();
        node.run(|node| node.write(70)).unwrap();
        let owner = || node.layout().shard(&key()).unwrap().group;
        let to = node.layout().shards().map(|shard| shard.group).find(|group| *group != owner()).unwrap();
        node.run(|node| node.move_shard(key(), to)).unwrap();
        eventually("the shard has moved", || owner() == to);
        node.rest();

        let NodeId(host) = node.layout().group(to).unwrap().leader;
        fixture.kill(host);
        IS_CHANGED.store(true, Relaxed);
        fixture.start(host);
        eventually("the group halts", || {
            let health = fixture.node(host).with(Node::health);
            health.iter().any(|(group, it)| *group == to && it.condition == Condition::Stopped)
        });

        fixture.kill(host);
        IS_CHANGED.store(false, Relaxed);
        fixture.start(host);
        assert_eq!(fixture.node(host).run(|node| node.read(())), Ok(Some(70)));
    });
}
