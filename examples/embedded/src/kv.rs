//! The replicated state: a map from keys to values.

use std::collections::BTreeMap;

use quorate::raft::Index;
use quorate::replicated::StateMachine;
use serde::{Deserialize, Serialize};

/// The map. The replica saves and restores its snapshots, and decides when to do so.
#[derive(Debug, Default)]
pub struct Map(BTreeMap<String, String>);

/// A change of the map. Changes are stored in the log, so add new variants only at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Sets the value of a key.
    Put {
        /// The key.
        key: String,
        /// Its new value.
        value: String,
    },
    /// Removes a key, if it exists.
    Delete {
        /// The key.
        key: String,
    },
}

impl StateMachine for Map {
    type Command = Change;
    type Response = ();
    type Query = String;
    type Answer = Option<String>;
    type Snapshot = BTreeMap<String, String>;

    fn apply(&mut self, _: Index, change: Change) {
        match change {
            Change::Put { key, value } => self.0.insert(key, value),
            Change::Delete { key } => self.0.remove(&key),
        };
    }

    fn query(&self, key: String) -> Option<String> {
        self.0.get(&key).cloned()
    }

    fn snapshot(&self) -> Self::Snapshot {
        self.0.clone()
    }

    fn restore(&mut self, (key, value): (String, String)) {
        self.0.insert(key, value);
    }

    /// A replica whose disk is nearly full still accepts deletions, so that a client can free space.
    fn may_grow(change: &Change) -> bool {
        matches!(change, Change::Put { .. })
    }
}
