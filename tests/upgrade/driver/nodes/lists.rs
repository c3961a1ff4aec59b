//! A state machine that appends each item to one of several lists, as a service and as shards.

use std::sync::Arc;

use super::quorate::driver::{service, sharding};
use super::quorate::id::NodeId;
use super::quorate::raft::Index;
use super::quorate::replicated::{self, StateMachine};
use super::quorate::sharding::{Key, KeyRange, Keyed, Measure, Partitioning, Table};
use super::shared::{CLUSTER, hand_over, hold_level, members, stop};
use crate::cluster::{Boot, Fallible, Node};
use crate::history::{Item, Outcome};

const LISTS: u64 = 8;

#[derive(Default)]
pub struct Lists(Table<Vec<Item>>);

/// The key of the list for `value`. The keys are spread over all shards.
fn key(value: u64) -> Key {
    Key::ordered([(value % LISTS * (256 / LISTS)) as u8])
}

impl StateMachine for Lists {
    type Command = Item;
    /// The item and its position in its list.
    type Response = (Item, usize);
    /// Any value of the list.
    type Query = u64;
    type Answer = Vec<Item>;
    type Snapshot = Table<Vec<Item>>;
    const APPLICATION: &str = "lists";

    fn apply(&mut self, _: Index, item: Item) -> (Item, usize) {
        let mut list = self.query(item.value);
        let position = list.len();
        list.push(item.clone());
        self.0.insert(key(item.value), list);
        (item, position)
    }

    fn query(&self, value: u64) -> Vec<Item> {
        self.0.get(&key(value)).cloned().unwrap_or_default()
    }

    fn snapshot(&self) -> Table<Vec<Item>> {
        self.0.clone()
    }

    fn restore(&mut self, (key, list): (Key, Vec<Item>)) {
        self.import(key, list);
    }
}

impl Keyed for Lists {
    type Value = Vec<Item>;
    const PARTITIONING: Partitioning = Partitioning::Order;

    fn command_keys(item: &Item) -> Vec<Key> {
        vec![key(item.value)]
    }

    fn query_keys(value: &u64) -> Vec<Key> {
        vec![key(*value)]
    }

    fn export(&self, range: &KeyRange) -> impl Iterator<Item = (Key, Vec<Item>)> {
        self.0.export(range)
    }

    fn import(&mut self, key: Key, list: Vec<Item>) {
        self.0.insert(key, list);
    }

    fn drop_range(&mut self, range: &KeyRange, limit: usize) -> usize {
        self.0.drop_range(range, limit)
    }

    fn measure(&self, range: &KeyRange) -> Measure {
        self.0.measure(range)
    }
}

/// Checks the response to a write against a read that began after it, unless that read has failed.
pub fn confirm(value: u64, (item, position): (Item, usize), list: Option<Vec<Item>>) -> Outcome {
    assert_eq!(item.checked(), value);
    if let Some(list) = list {
        assert_eq!(list.get(position), Some(&item), "a read does not have the write at its position");
    }
    Outcome::Done
}

fn read_all<E: std::error::Error + 'static>(
    read: impl Fn(u64) -> Result<Vec<Item>, E>,
) -> Fallible<Vec<u64>> {
    let lists = (0..LISTS).map(read).collect::<Result<Vec<_>, _>>()?;
    Ok(lists.iter().flatten().map(Item::checked).collect())
}

fn setup(boot: &Boot) -> service::Setup {
    let mut setup = service::Setup::new(CLUSTER, NodeId(boot.me), members(boot));
    hold_level(boot, &mut setup.config.max_level);
    // With a log this short, the releases also exchange snapshots.
    setup.config.compact_after_bytes = 512;
    setup.config.raft.trailing_entries = 0;
    setup
}

pub fn service(boot: &Boot) -> Fallible<Arc<service::Service<Lists>>> {
    if boot.is_first {
        setup(boot).create(&boot.directory)?;
    }
    Ok(Arc::new(setup(boot).start(&boot.directory)?))
}

impl Node for service::Service<Lists> {
    fn submit(&self, value: u64) -> Outcome {
        match self.write(Item::new(value)).wait() {
            Ok(response) => confirm(value, response, self.read(value).wait().ok()),
            Err(replicated::Error::NotApplied(_)) => Outcome::NoEffect,
            Err(replicated::Error::Unknown(_)) => Outcome::Unknown,
        }
    }

    fn effects(&self, _: u64) -> Fallible<Vec<u64>> {
        assert_eq!(self.health().status.diverged, None);
        read_all(|list| self.read(list).wait())
    }

    fn stop(&self, is_graceful: bool) {
        stop!(self, is_graceful);
    }

    fn hand_over(&self, to: u64) -> bool {
        hand_over!(self, NodeId(to))
    }

    fn levels(&self) -> Vec<u32> {
        vec![self.health().status.level]
    }
}

pub fn shards(boot: &Boot) -> Fallible<Arc<sharding::Node<Lists>>> {
    let setup = sharding::Setup::from(setup(boot));
    if boot.is_first {
        setup.create(&boot.directory)?;
    }
    Ok(Arc::new(setup.start(&boot.directory)?))
}

impl Node for sharding::Node<Lists> {
    fn submit(&self, value: u64) -> Outcome {
        match self.write(Item::new(value)).wait() {
            Ok(response) => confirm(value, response, self.read(value).wait().ok()),
            Err(sharding::Error::NotApplied(_)) => Outcome::NoEffect,
            Err(_) => Outcome::Unknown,
        }
    }

    fn effects(&self, _: u64) -> Fallible<Vec<u64>> {
        self.health().iter().for_each(|(_, health)| assert_eq!(health.status.diverged, None));
        read_all(|list| self.read(list).wait())
    }

    fn stop(&self, is_graceful: bool) {
        stop!(self, is_graceful);
    }

    /// Moves the first of the three shards back and forth between the groups of the other two.
    fn hand_over(&self, to: u64) -> bool {
        let layout = self.layout();
        let &[first, second, third] = &Vec::from_iter(layout.shards().map(|shard| shard.group))[..] else {
            return false;
        };
        assert_ne!(second, third);
        let destination = if to == 3 { third } else { second };
        // If a request fails, the test calls us again. Balancing would move the shard back.
        if layout.is_balancing() {
            _ = self.set_balancing(false).wait();
        } else if first != destination && layout.moves().next().is_none() {
            _ = self.move_shard(key(0), destination).wait();
        }
        first == destination
    }

    fn levels(&self) -> Vec<u32> {
        self.health().iter().map(|(_, health)| health.status.level).collect()
    }
}
