//! The oracle of all tests. Callers submit the values 1, 2, 3 and so on, and each family turns a value into
//! an *effect*: an entry in a list, a booking, a run of a handler. The effects must match what the callers
//! were told.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// The level of services and sagas in the last release, and in this one.
pub const OLD_LEVEL: u8 = 2;
pub const NEW_LEVEL: u8 = 3;

/// The program that a node runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Release {
    Old,
    /// This release with `max_level = OLD_LEVEL`, so that the node can be rolled back.
    Held,
    New,
}

/// A value as it is stored and sent. It has named fields, so this release adds a checksum of its layout.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Item {
    pub value: u64,
    text: String,
}

impl Item {
    pub fn new(value: u64) -> Self {
        Self { value, text: format!("item {value}") }
    }

    /// The value of an item that was read back.
    pub fn checked(&self) -> u64 {
        assert_eq!(*self, Self::new(self.value), "the item was misread");
        self.value
    }
}

/// What a caller was told about its value.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Outcome {
    Done,
    NoEffect,
    Unknown,
}

/// In the families that can abort or undo, the application does that to these values.
pub fn is_refused(value: u64) -> bool {
    value.is_multiple_of(5)
}

#[derive(Default)]
pub struct History(BTreeMap<u64, Outcome>);

impl History {
    /// The next value. Its outcome is unknown until `finish`.
    pub fn begin(&mut self) -> u64 {
        let value = self.last() + 1;
        self.0.insert(value, Outcome::Unknown);
        value
    }

    pub fn finish(&mut self, value: u64, outcome: Outcome) {
        self.0.insert(value, outcome);
    }

    pub fn last(&self) -> u64 {
        self.0.len() as u64
    }

    pub fn done(&self) -> impl Iterator<Item = u64> {
        self.0.iter().filter(|(_, outcome)| **outcome == Outcome::Done).map(|(value, _)| *value)
    }

    pub fn check(&self, effects: &[u64]) -> Result<(), String> {
        let mut seen = BTreeSet::new();
        for value in effects {
            if !seen.insert(*value) {
                return Err(format!("{value} has taken effect twice"));
            }
            match self.0.get(value) {
                None => return Err(format!("{value} was never submitted")),
                Some(Outcome::NoEffect) => return Err(format!("{value} has failed, but has taken effect")),
                Some(Outcome::Done | Outcome::Unknown) => {}
            }
        }
        match self.done().find(|value| !seen.contains(value)) {
            Some(value) => Err(format!("{value} was acknowledged, and is lost")),
            None => Ok(()),
        }
    }
}
