//! A small sharded service, and its refused starts.

use std::collections::BTreeMap;
use std::path::Path;

use quorate::driver::link::MemoryNetwork;
use quorate::driver::sharding::Setup;
use quorate::id::NodeId;
use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate::sharding::{Key, KeyRange, Keyed, Measure, Partitioning};
use tempfile::TempDir;

use crate::fixture::{CLUSTER, block_on, eventually};

/// A set of numbers. Without `IS_ORDERED`, its keys are hashed.
#[derive(Default)]
pub(crate) struct Marks<const IS_ORDERED: bool>(BTreeMap<Key, u8>);

impl<const IS_ORDERED: bool> Marks<IS_ORDERED> {
    fn key(number: u8) -> Key {
        if IS_ORDERED { Key::ordered([number]) } else { Key::slot([number]) }
    }
}

impl<const IS_ORDERED: bool> StateMachine for Marks<IS_ORDERED> {
    type Command = u8;
    type Response = ();
    type Query = u8;
    type Answer = bool;
    type Snapshot = Vec<u8>;

    fn apply(&mut self, _: Index, number: u8) {
        self.restore(number);
    }
    fn query(&self, number: u8) -> bool {
        self.0.contains_key(&Self::key(number))
    }
    fn snapshot(&self) -> Vec<u8> {
        self.0.values().copied().collect()
    }
    fn restore(&mut self, number: u8) {
        self.0.insert(Self::key(number), number);
    }
}

impl<const IS_ORDERED: bool> Keyed for Marks<IS_ORDERED> {
    type Value = u8;
    const PARTITIONING: Partitioning = if IS_ORDERED { Partitioning::Order } else { Partitioning::Slots };

    fn command_keys(number: &u8) -> Vec<Key> {
        vec![Self::key(*number)]
    }
    fn query_keys(number: &u8) -> Vec<Key> {
        vec![Self::key(*number)]
    }
    fn export(&self, range: &KeyRange) -> impl Iterator<Item = (Key, u8)> {
        self.0.iter().filter(|(key, _)| range.contains(key)).map(|(key, number)| (key.clone(), *number))
    }
    fn import(&mut self, key: Key, number: u8) {
        self.0.insert(key, number);
    }
    fn drop_range(&mut self, range: &KeyRange, limit: usize) -> usize {
        let keys: Vec<_> = self.export(range).take(limit).collect();
        keys.iter().filter_map(|(key, _)| self.0.remove(key)).count()
    }
    fn measure(&self, range: &KeyRange) -> Measure {
        let keys = self.export(range).count() as u64;
        Measure::new(keys, keys, None)
    }
}

fn setup() -> Setup {
    Setup::new(CLUSTER, NodeId(1), [(NodeId(1), "n1:1")]).with_link(MemoryNetwork::new().link(NodeId(1)))
}

/// The directory of a cluster of one node, with hashed keys.
fn founded() -> TempDir {
    let directory = TempDir::new().unwrap();
    setup().create(&directory).unwrap();
    let node = setup().start::<Marks<false>>(&directory).unwrap();
    block_on(node.ready()).unwrap();
    eventually("a write succeeds", || node.write(1).wait().is_ok());
    node.shutdown();
    node.join().unwrap();
    directory
}

/// Runs `test` as the only task of a tokio runtime with one thread.
fn on_one_thread(test: impl AsyncFnOnce(&Path) + Send + 'static) {
    let directory = founded();
    let thread = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(test(directory.path()));
    });
    eventually("the test ends", || thread.is_finished());
    thread.join().unwrap();
}

#[test]
fn a_refused_layout_frees_the_directory_at_once() {
    on_one_thread(async |directory| {
        let refusal = setup().on_tokio().start::<Marks<true>>(directory).unwrap_err().to_string();
        assert!(refusal.contains("PARTITIONING"), "{refusal}");
        let node = setup().on_tokio().start::<Marks<false>>(directory).unwrap();
        node.shutdown();
        node.join_async().await.unwrap();
    });
}

#[test]
fn a_group_that_cannot_start_ends_the_start() {
    on_one_thread(async |directory| {
        // The node must create the map at its start, but the id of a removed group is never used again.
        let host = setup().service.start_host(directory).unwrap();
        host.remove_group(quorate::sharding::MAP).unwrap();
        host.shutdown();
        host.join().unwrap();
        assert!(setup().on_tokio().start::<Marks<false>>(directory).is_err());
        // The directory is free once the tasks have had the thread.
        while setup().service.start_host(directory).is_err() {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    });
}
