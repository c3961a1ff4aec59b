//! The state machine of one group: the same operations as without shards, on keys that are ordered by their hash slots.

use std::ops::RangeInclusive;

use bytes::Bytes;
use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate::sharding::{Key, KeyRange, Keyed, Measure, Table};
use serde::{Deserialize, Serialize};

use crate::command::{Op, Outcome, Read, parse_integer};
use crate::state::Values;

#[derive(Debug, Default)]
pub(crate) struct Shards(Table<Bytes>);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Query {
    Reads(Vec<Read>),
    /// The number of keys in these slots of one shard.
    Count(RangeInclusive<u16>),
}

impl StateMachine for Shards {
    type Command = Vec<Op>;
    type Response = Vec<Outcome>;
    type Query = Query;
    type Answer = Vec<Outcome>;
    type Snapshot = Table<Bytes>;

    const APPLICATION: &'static str = "kv-shards";

    fn apply(&mut self, _: Index, ops: Vec<Op>) -> Vec<Outcome> {
        self.run_all(ops)
    }

    fn query(&self, query: Query) -> Vec<Outcome> {
        match query {
            Query::Reads(reads) => reads.into_iter().map(|read| self.read(read)).collect(),
            Query::Count(slots) => {
                let [start, end] = [*slots.start(), slots.end().saturating_add(1)].map(Key::slot_start);
                vec![Outcome::Integer(self.0.measure(&KeyRange { start, end: Some(end) }).keys.cast_signed())]
            }
        }
    }

    fn snapshot(&self) -> Table<Bytes> {
        self.0.clone()
    }

    fn restore(&mut self, (key, value): (Key, Bytes)) {
        self.import(key, value);
    }

    fn may_grow(ops: &Vec<Op>) -> bool {
        ops.iter().any(Op::may_grow)
    }
}

impl Keyed for Shards {
    type Value = Bytes;

    fn command_keys(ops: &Vec<Op>) -> Vec<Key> {
        ops.iter().flat_map(Op::keys).map(Key::slot).collect()
    }

    fn query_keys(query: &Query) -> Vec<Key> {
        match query {
            Query::Reads(reads) => reads.iter().flat_map(Read::keys).map(Key::slot).collect(),
            // A slot is never split, so the owner of its start owns all of it.
            Query::Count(slots) => vec![Key::slot_start(*slots.start()), Key::slot_start(*slots.end())],
        }
    }

    fn export(&self, range: &KeyRange) -> impl Iterator<Item = (Key, Bytes)> {
        self.0.export(range)
    }

    fn import(&mut self, key: Key, value: Bytes) {
        self.0.insert(key, value);
    }

    fn drop_range(&mut self, range: &KeyRange, limit: usize) -> usize {
        self.0.drop_range(range, limit)
    }

    fn measure(&self, range: &KeyRange) -> Measure {
        self.0.measure(range)
    }
}

impl Values for Shards {
    fn get(&self, key: Bytes) -> Option<&Bytes> {
        self.0.get(&Key::slot(key))
    }

    fn put(&mut self, key: Bytes, value: Bytes) {
        self.0.insert(Key::slot(key), value);
    }

    fn remove(&mut self, key: Bytes) -> bool {
        self.0.remove(&Key::slot(key)).is_some()
    }

    /// Never asked: a read of all keys names none, so the group refuses it.
    fn summary(&self) -> (i64, u64) {
        (0, 0)
    }

    fn parse_number(&self, value: &[u8]) -> Option<i64> {
        parse_integer(value)
    }
}
