//! The systems that transactions and sagas act on. They outlive the nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

use crate::cluster::Node;
use crate::history::Release;

#[derive(Clone, Default)]
pub struct Accounts {
    pub alice: Account,
    pub bob: Account,
}

#[derive(Clone, Default)]
pub struct Account(pub Arc<Mutex<Books>>);

#[derive(Default)]
pub struct Books {
    /// The value of each prepared branch, by its id.
    pub prepared: BTreeMap<String, u64>,
    pub booked: Vec<u64>,
}

#[derive(Default)]
pub struct Shop {
    /// By the key of the saga and the name of the action.
    pub calls: Mutex<BTreeMap<(String, String), Calls>>,
    /// Until this is set, the sagas of `PARKED` cannot finish.
    pub is_repaired: AtomicBool,
}

/// All calls of one step or compensation.
#[derive(Debug, Default)]
pub struct Calls {
    pub call_keys: BTreeSet<String>,
    pub callers: BTreeSet<Release>,
}

/// The sagas that the last release leaves behind: the key, the status until the repair, and the final one.
pub const PARKED: [(&str, &str, &str); 16] = [
    ("completed", "Completed", "Completed"),
    ("compensated", "Compensated", "Compensated"),
    ("given-up", "GivenUp", "GivenUp"),
    ("mid-call", "Running", "Completed"),
    ("polling", "Running", "Completed"),
    ("retrying", "Running", "Completed"),
    ("waiting", "Running", "Completed"),
    ("paused", "Paused", "Completed"),
    ("compensating", "Compensating", "Compensated"),
    ("stuck", "Stuck", "Completed"),
    ("trip", "Running", "Completed"),
    ("trip/stay/0", "Running", "Completed"),
    ("trip/stay/1", "Running", "Completed"),
    ("doomed-trip", "Running", "Compensated"),
    ("doomed-trip/stay/0", "Running", "Compensated"),
    ("doomed-trip/stay/1", "Running", "Compensated"),
];

pub trait SagaNode: Node {
    /// Starts the sagas of `PARKED`.
    fn park(&self);

    /// Does what the parked sagas need from a user or an operator.
    fn resume(&self);

    fn status(&self, key: &str) -> Result<String, String>;
}
