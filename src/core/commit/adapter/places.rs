//! Admission control: limits how many branches can be prepared at a local resource.
//!
//! A *place* is a permit for one prepared branch at one resource. Before a transaction begins, it takes a
//! place at each of its resources, either all or none. So it holds neither locks nor places while it waits,
//! and cannot deadlock here. A place is released once the transaction is decided and the branch at that
//! resource has finished.
//!
//! **Transactions that wait for one slow resource must not use up the places of the others.** Transactions
//! over the same set of resources form a *class*. A class gets another place only while it holds fewer than
//! are still free (the "dynamic threshold" scheme for shared buffers). So a stuck class holds at most half of
//! the places (rounded up), a second one half of the rest, and so on.

use alloc::collections::BTreeMap;

use crate::commit::{Nodes, TxId};
use crate::id::RequestId;

/// A transaction that counts against the limit of a resource. The variants are its stages, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Holder {
    Beginning(RequestId),
    Undecided(TxId),
    /// It will prepare no further branch, so its place is free once its branch is gone.
    Ending(TxId),
}

/// The places of one resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Places {
    pub(super) limit: Option<usize>,
    holders: BTreeMap<Holder, Nodes>,
    /// How many of the `holders` belong to each class.
    taken: BTreeMap<Nodes, usize>,
}

impl Places {
    /// Returns the limit if a transaction of `class` must wait, because its class holds at least as many places as are free.
    pub(super) fn exhausted_for(&self, class: &Nodes) -> Option<usize> {
        let own = self.taken.get(class).copied().unwrap_or(0);
        self.limit.filter(|limit| own >= limit.saturating_sub(self.holders.len()))
    }

    pub(super) fn take(&mut self, holder: Holder, class: Nodes) {
        *self.taken.entry(class.clone()).or_default() += 1;
        self.holders.insert(holder, class);
    }

    /// Gives the place of `from` to `to`. Returns whether `from` had one.
    pub(super) fn pass(&mut self, from: Holder, to: Holder) -> bool {
        self.holders.remove(&from).map(|class| self.holders.insert(to, class)).is_some()
    }

    pub(super) fn release(&mut self, holder: Holder) {
        let Some(class) = self.holders.remove(&holder) else { return };
        if let Some(count @ 2..) = self.taken.remove(&class) {
            self.taken.insert(class, count - 1);
        }
    }
}
