//! A state machine for loads of large writes. The overload benchmark uses it too.

use std::iter::empty;

use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate::sharding::{Key, KeyRange, Keyed, Measure};

/// Discards its commands, which all have the same key.
#[derive(Default)]
pub struct Sink;

impl StateMachine for Sink {
    type Command = String;
    type Response = ();
    type Query = ();
    type Answer = ();
    type Snapshot = [u8; 0];

    fn apply(&mut self, _: Index, _: String) {}
    fn query(&self, (): ()) {}
    fn snapshot(&self) -> [u8; 0] {
        []
    }
    fn restore(&mut self, _: u8) {}
}

impl Keyed for Sink {
    type Value = ();

    fn command_keys(_: &String) -> Vec<Key> {
        Self::query_keys(&())
    }
    fn query_keys((): &()) -> Vec<Key> {
        vec![Key::slot("key")]
    }
    fn export(&self, _: &KeyRange) -> impl Iterator<Item = (Key, ())> {
        empty()
    }
    fn import(&mut self, _: Key, (): ()) {}
    fn drop_range(&mut self, _: &KeyRange, _: usize) -> usize {
        0
    }
    fn measure(&self, _: &KeyRange) -> Measure {
        Measure::new(0, 0, None)
    }
}
