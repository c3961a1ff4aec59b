//! Schedules the prepare calls of one resource, with a bulkhead between classes of transactions.
//!
//! A *class* consists of one coordinator's transactions over the same set of resources. The prepares of a
//! class may stall, for example on a locked row. So one class may run only about three quarters of the
//! prepares that the resource can serve concurrently, which leaves the rest for other classes. Several
//! stalled classes together can still fill the resource.
//!
//! The prepares of a class begin in the order of their arrival, and the classes take turns (round robin).

use alloc::collections::{BTreeMap, VecDeque};

use crate::commit::{Nodes, TxId};
use crate::id::NodeId;

/// The key by which prepares are grouped. It includes the coordinator, because all coordinators number their
/// local resources alike, so equal `participants` could otherwise mean different resources.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Class {
    coordinator: NodeId,
    participants: Nodes,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Prepares {
    /// A queue for each class, none of them empty. The class whose turn is next comes first.
    waiting: VecDeque<(Class, VecDeque<TxId>)>,
    /// The prepares in flight. Each counts until the call returns, even if its transaction has aborted
    /// meanwhile.
    running: BTreeMap<TxId, Class>,
    max_running: usize,
    max_per_class: usize,
}

impl Prepares {
    /// Creates the queue for a resource that sets no limit of its own. The per-class share of three quarters
    /// is rounded up, so one class can use everything if `max_calls` is below 4.
    pub(super) const fn new(max_calls: usize) -> Self {
        Self {
            waiting: VecDeque::new(),
            running: BTreeMap::new(),
            max_running: max_calls,
            max_per_class: max_calls - max_calls / 4,
        }
    }

    /// Applies the resource's own `limit` on concurrent prepares. Here the per-class share is rounded down,
    /// so that even a limit of 2 or 3 leaves one call for other classes.
    pub(super) fn limit(&mut self, limit: usize) {
        self.max_running = self.max_running.min(limit).max(1);
        self.max_per_class = (self.max_running - self.max_running.div_ceil(4)).max(1);
    }

    pub(super) fn push(&mut self, tx: TxId, participants: Nodes) {
        let class = Class { coordinator: tx.coordinator, participants };
        match self.waiting.iter_mut().find(|(other, _)| *other == class) {
            Some((_, queue)) => queue.push_back(tx),
            None => self.waiting.push_back((class, VecDeque::from([tx]))),
        }
    }

    /// Removes a prepare that has not begun.
    pub(super) fn cancel(&mut self, tx: TxId) {
        self.waiting.retain_mut(|(_, queue)| {
            if let Some(at) = queue.iter().position(|other| *other == tx) {
                queue.remove(at);
            }
            !queue.is_empty()
        });
    }

    /// Takes the next prepare that the limits allow, and counts it as running.
    pub(super) fn pop(&mut self) -> Option<TxId> {
        if self.running.len() >= self.max_running {
            return None;
        }
        let at = self.waiting.iter().position(|(class, _)| self.has_room(class))?;
        let (class, mut queue) = self.waiting.remove(at)?;
        let tx = queue.pop_front()?;
        self.running.insert(tx, class.clone());
        if !queue.is_empty() {
            self.waiting.push_back((class, queue));
        }
        Some(tx)
    }

    pub(super) fn returned(&mut self, tx: TxId) {
        self.running.remove(&tx);
    }

    fn has_room(&self, class: &Class) -> bool {
        self.running.values().filter(|other| *other == class).count() < self.max_per_class
    }
}
