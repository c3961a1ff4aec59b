//! The replicated state machine: keys and values.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use quorate::raft::Index;
use quorate::replicated::StateMachine;
use rapidhash::v3::rapidhash_v3;

use crate::command::{Op, Outcome, READ_BYTES_MAX, Read, parse_integer, parse_word};

/// The number of maps. While a snapshot is being saved, a change copies at most one of them.
const MAPS: usize = 16_384;

/// The state after a prefix of the log. Keys are spread over many maps, which a snapshot shares until they change.
#[derive(Debug)]
pub(crate) struct State {
    maps: Vec<Arc<BTreeMap<Key, Bytes>>>,
    keys: i64,
    digest: u64,
    version: u32,
}

impl Default for State {
    fn default() -> Self {
        Self { maps: vec![Arc::default(); MAPS], keys: 0, digest: 0, version: 0 }
    }
}

/// Commands and queries are lists, so that a pipeline keeps its order and a transaction is atomic.
impl StateMachine for State {
    type Command = Vec<Op>;
    type Response = Vec<Outcome>;
    type Query = Vec<Read>;
    type Answer = Vec<Outcome>;
    type Snapshot = Box<dyn Iterator<Item = (Bytes, Bytes)> + Send>;

    /// From version 1 on, `INCR` refuses values such as `007`.
    const VERSION: u32 = 1;
    const APPLICATION: &'static str = "kv";

    fn apply(&mut self, _: Index, ops: Vec<Op>) -> Vec<Outcome> {
        self.run_all(ops)
    }

    fn query(&self, reads: Vec<Read>) -> Vec<Outcome> {
        reads.into_iter().map(|read| self.read(read)).collect()
    }

    fn snapshot(&self) -> Self::Snapshot {
        let entries = self.maps.clone().into_iter().flat_map(Arc::unwrap_or_clone);
        Box::new(entries.map(|(key, value)| (key.bytes, value)))
    }

    fn restore(&mut self, (key, value): (Bytes, Bytes)) {
        self.put(key, value);
    }

    fn may_grow(ops: &Vec<Op>) -> bool {
        ops.iter().any(Op::may_grow)
    }

    fn set_version(&mut self, version: u32) {
        self.version = version;
    }

    /// The response to a `SET` would not show a wrong value.
    fn digest(&self) -> Option<u64> {
        Some(self.digest)
    }
}

/// The operations, on any store of values.
pub(crate) trait Values {
    fn get(&self, key: Bytes) -> Option<&Bytes>;
    fn put(&mut self, key: Bytes, value: Bytes);
    fn remove(&mut self, key: Bytes) -> bool;
    /// The number of all keys, and their digest.
    fn summary(&self) -> (i64, u64);
    fn parse_number(&self, value: &[u8]) -> Option<i64>;

    fn run_all(&mut self, ops: Vec<Op>) -> Vec<Outcome> {
        let mut bytes_left = READ_BYTES_MAX;
        ops.into_iter().map(|op| within(&mut bytes_left, self.run(op))).collect()
    }

    fn run(&mut self, op: Op) -> Outcome {
        match op {
            Op::Read(read) => self.read(read),
            Op::Set(pairs) => {
                pairs.into_iter().for_each(|(key, value)| self.put(key, value));
                Outcome::Ok
            }
            Op::SetIf { key, value, exists } if self.get(key.clone()).is_some() == exists => {
                self.put(key, value);
                Outcome::Ok
            }
            Op::SetIf { .. } => Outcome::Value(None),
            Op::Del(keys) => Outcome::Integer(keys.into_iter().map(|key| i64::from(self.remove(key))).sum()),
            Op::Incr { key, by } => {
                let old = self.get(key.clone()).map_or(Some(0), |value| self.parse_number(value));
                let Some(old) = old else { return Outcome::NotAnInteger };
                let Some(new) = old.checked_add(by) else { return Outcome::Overflow };
                self.put(key, new.to_string().into());
                Outcome::Integer(new)
            }
        }
    }

    fn read(&self, read: Read) -> Outcome {
        match read {
            Read::Get(key) => Outcome::Value(self.get(key).cloned()),
            Read::GetMany(keys) => {
                Outcome::Values(keys.into_iter().map(|key| self.get(key).cloned()).collect())
            }
            Read::Exists(keys) => {
                Outcome::Integer(keys.into_iter().map(|key| i64::from(self.get(key).is_some())).sum())
            }
            Read::Count => Outcome::Integer(self.summary().0),
            Read::Digest => Outcome::Integer(self.summary().1.cast_signed()),
        }
    }
}

impl Values for State {
    fn summary(&self) -> (i64, u64) {
        (self.keys, self.digest)
    }

    fn parse_number(&self, value: &[u8]) -> Option<i64> {
        if self.version == 0 { parse_word(value) } else { parse_integer(value) }
    }

    fn get(&self, key: Bytes) -> Option<&Bytes> {
        let key = Key::new(key);
        self.maps[key.map()].get(&key)
    }

    fn put(&mut self, key: Bytes, value: Bytes) {
        let key = Key::new(key);
        let key_hash = key.hash;
        self.digest ^= hash_entry(&value, key_hash);
        match Arc::make_mut(&mut self.maps[key.map()]).insert(key, value) {
            Some(old) => self.digest ^= hash_entry(&old, key_hash),
            None => self.keys += 1,
        }
    }

    fn remove(&mut self, key: Bytes) -> bool {
        let key = Key::new(key);
        let Some(old) = Arc::make_mut(&mut self.maps[key.map()]).remove(&key) else { return false };
        self.digest ^= hash_entry(&old, key.hash);
        self.keys -= 1;
        true
    }
}

/// Subtracts the values in `outcome` from `bytes_left`, or replaces them by an error.
fn within(bytes_left: &mut usize, outcome: Outcome) -> Outcome {
    let bytes = match &outcome {
        Outcome::Value(Some(value)) => value.len(),
        Outcome::Values(values) => values.iter().flatten().map(Bytes::len).sum(),
        _ => 0,
    };
    let Some(left) = bytes_left.checked_sub(bytes) else { return Outcome::TooLarge };
    *bytes_left = left;
    outcome
}

/// Keys are ordered by their hashes first, so that a search does not load the bytes of other keys.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    hash: u64,
    bytes: Bytes,
}

impl Key {
    fn new(bytes: Bytes) -> Self {
        Self { hash: rapidhash_v3(&bytes), bytes }
    }

    /// The position of the map that contains this key.
    fn map(&self) -> usize {
        (self.hash >> 32) as usize % MAPS
    }
}

fn hash_entry(value: &[u8], key_hash: u64) -> u64 {
    rapidhash_v3([key_hash, rapidhash_v3(value)].map(u64::to_le_bytes).as_flattened())
}
