//! The transactions that may not begin yet. The dispatcher queues them for `first_scan.rs` and `places.rs`, and
//! the host queues those that the congestion window would refuse (see `commit/congestion.rs`).
//!
//! They hold no locks, and their vote timeout has not started, so we serve them in order of arrival.

use alloc::collections::{BTreeMap, VecDeque};

use crate::commit::Nodes;
use crate::id::{NodeId, RequestId};
use crate::time::Time;

/// A queue for each set of resources, so that a slow resource does not delay the transactions that do not use
/// it. Empty queues are removed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Backlog<T>(BTreeMap<Nodes, VecDeque<Waiting<T>>>);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Waiting<T> {
    pub(super) id: RequestId,
    pub(super) deadline: Time,
    pub(super) transaction: T,
}

impl<T> Backlog<T> {
    pub(super) const EMPTY: Self = Self(BTreeMap::new());

    pub(super) fn len(&self) -> usize {
        self.0.values().map(VecDeque::len).sum()
    }

    pub(super) fn queue(&self, class: &Nodes) -> Option<&VecDeque<Waiting<T>>> {
        self.0.get(class)
    }

    pub(super) fn push(&mut self, class: Nodes, waiting: Waiting<T>) {
        self.0.entry(class).or_default().push_back(waiting);
    }

    /// Takes the oldest transaction that is first in its queue, and for whose class and deadline `is_due` holds.
    pub(super) fn pop(&mut self, is_due: impl Fn(&Nodes, Time) -> bool) -> Option<(Nodes, Waiting<T>)> {
        let due = self
            .0
            .iter_mut()
            .filter(|(class, queue)| queue.front().is_some_and(|it| is_due(class, it.deadline)));
        let (class, queue) = due.min_by_key(|(_, queue)| queue.front().map(|first| first.id))?;
        let popped = (class.clone(), queue.pop_front()?);
        self.0.retain(|_, queue| !queue.is_empty());
        Some(popped)
    }
}

pub(super) fn class_of<W>(branches: &[(NodeId, W)]) -> Nodes {
    branches.iter().map(|(node, _)| *node).collect()
}
