//! The prepares of one resource that wait or run, with a bulkhead for each class.
//!
//! Transactions of one coordinator over the same resources form a *class*. The prepares of one class may stall, for example at a locked row. So a class
//! runs at most three quarters of the prepares that the resource serves at once, and the rest remain for other classes. Several
//! stalled classes can fill the resource.
//!
//! The prepares of a class begin in the order of their arrival, and the classes take turns (round robin).

use alloc::collections::{BTreeMap, VecDeque};

use crate::commit::{Nodes, TxId};
use crate::id::NodeId;

/// The coordinator belongs to a class, because all coordinators give their local resources the same ids.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Class {
    coordinator: NodeId,
    participants: Nodes,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Prepares {
    /// A queue for each class, none of them empty. The class whose turn is next comes first.
    waiting: VecDeque<(Class, VecDeque<TxId>)>,
    /// A prepare counts until it returns, also after its transaction has aborted.
    running: BTreeMap<TxId, Class>,
    max_running: usize,
    max_per_class: usize,
}

impl Prepares {
    /// For a resource that states no limit. The share is rounded up, so one class can use all of a `max_calls` below 4.
    pub(super) const fn new(max_calls: usize) -> Self {
        Self {
            waiting: VecDeque::new(),
            running: BTreeMap::new(),
            max_running: max_calls,
            max_per_class: max_calls - max_calls / 4,
        }
    }

    /// The resource serves only `limit` prepares at once. The share is rounded down, so a limit of 2 or 3 leaves one to other classes.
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

    /// The next prepare that may begin. It counts as running.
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
