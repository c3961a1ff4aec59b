//! A keyed state machine with append-only values. So each value shows which writes have run, and in which order.

use std::time::Duration;

use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate::sharding::{Key, KeyRange, Keyed, Measure, Partitioning, Table};
use quorate::testing::simulation::Sim;
use serde::{Deserialize, Serialize};

/// The name of a journal. Names spread over the whole order of keys.
pub type Name = u8;
pub type Token = u32;
pub type Journal = Vec<Token>;
pub type Node = quorate::driver::sharding::Node<Journals>;

/// This journal gives its machine a deadline, which the machine cannot export.
pub const ALARM: Name = Name::MAX;
/// What the planner counts for a journal of any length.
pub const WEIGHT: u64 = 1000;

#[derive(Default)]
pub struct Journals {
    table: Table<Journal>,
    flaw: Option<Flaw>,
}

/// What is wrong with the replicas of one node.
#[derive(Clone, Copy)]
pub enum Flaw {
    Bug,
    /// Each command takes this long.
    Slow(Duration),
    /// Each token is this much too high. Only such replicas have a digest, which covers journal 0.
    AddsToTokens(Token),
}

/// Appends a token. The response is the new length of the journal.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Append {
    pub name: Name,
    pub token: Token,
    pub takes: Option<Duration>,
}

pub const fn append(name: Name) -> Append {
    Append { name, token: 0, takes: None }
}

pub const fn append_slowly(name: Name, duration: Duration) -> Append {
    Append { takes: Some(duration), ..append(name) }
}

pub fn key(name: Name) -> Key {
    Key::ordered([name, 1])
}

impl Journals {
    pub fn with_flaw(flaw: Flaw) -> Self {
        Self { flaw: Some(flaw), ..Self::default() }
    }
}

impl StateMachine for Journals {
    type Command = Append;
    type Response = usize;
    type Query = Name;
    type Answer = Journal;
    type Snapshot = Table<Journal>;

    fn apply(&mut self, _: Index, mut command: Append) -> usize {
        let takes = match self.flaw {
            Some(Flaw::Bug) => panic!("this replica has a bug"),
            Some(Flaw::Slow(duration)) => Some(duration),
            Some(Flaw::AddsToTokens(error)) => {
                command.token += error;
                command.takes
            }
            None => command.takes,
        };
        if let Some(duration) = takes {
            let sim = Sim::current().unwrap();
            sim.block_on(sim.sleep(duration));
        }
        let mut journal = self.query(command.name);
        journal.push(command.token);
        let length = journal.len();
        self.import(key(command.name), journal);
        length
    }

    fn query(&self, name: Name) -> Journal {
        self.table.get(&key(name)).cloned().unwrap_or_default()
    }

    fn snapshot(&self) -> Table<Journal> {
        self.table.clone()
    }

    fn empty(&self) -> Self {
        Self { flaw: self.flaw, ..Self::default() }
    }

    fn restore(&mut self, (key, journal): (Key, Journal)) {
        self.import(key, journal);
    }

    fn digest(&self) -> Option<u64> {
        matches!(self.flaw, Some(Flaw::AddsToTokens(_)))
            .then(|| self.query(0).into_iter().map(u64::from).sum())
    }

    fn next_deadline(&self) -> Option<Duration> {
        self.table.get(&key(ALARM)).map(|_| Duration::from_secs(3600))
    }
}

impl Keyed for Journals {
    type Value = Journal;
    const PARTITIONING: Partitioning = Partitioning::Order;

    fn command_keys(command: &Append) -> Vec<Key> {
        vec![key(command.name)]
    }

    fn query_keys(name: &Name) -> Vec<Key> {
        vec![key(*name)]
    }

    fn export(&self, range: &KeyRange) -> impl Iterator<Item = (Key, Journal)> {
        self.table.export(range)
    }

    fn import(&mut self, key: Key, journal: Journal) {
        self.table.insert(key, journal);
    }

    fn drop_range(&mut self, range: &KeyRange, limit: usize) -> usize {
        self.table.drop_range(range, limit)
    }

    fn measure(&self, range: &KeyRange) -> Measure {
        let Measure { keys, middle, .. } = self.table.measure(range);
        Measure::new(keys, keys * WEIGHT, middle)
    }
}
