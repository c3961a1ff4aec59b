//! The table of callers that wait for an answer of a machine or a peer.

use std::collections::BTreeMap;

use crate::id::RequestId;

/// The waiting callers by the ids of their requests. `W` is what an answer needs, usually a promise.
///
/// The owner keeps the table behind a lock, and completes a promise after it has released the lock: wakers are code of the user.
#[derive(Debug)]
pub(crate) struct Callers<W> {
    last: RequestId,
    waiting: BTreeMap<RequestId, W>,
    limit: usize,
    is_closed: bool,
}

/// Why a table takes no further caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoRoom {
    Full,
    Closed,
}

impl NoRoom {
    /// The error of an adapter for this reason.
    pub(crate) fn pick<E>(self, if_full: E, if_closed: E) -> E {
        match self {
            Self::Full => if_full,
            Self::Closed => if_closed,
        }
    }
}

impl<W> Callers<W> {
    /// A table for up to `limit` callers. The first id is 1.
    pub(crate) const fn new(limit: usize) -> Self {
        Self::after(RequestId(0), limit)
    }

    /// A table whose first id follows `last`.
    pub(crate) const fn after(last: RequestId, limit: usize) -> Self {
        Self { last, waiting: BTreeMap::new(), limit, is_closed: false }
    }

    /// The id that the next caller gets.
    pub(crate) fn next_id(&self) -> Result<RequestId, NoRoom> {
        if self.is_closed {
            return Err(NoRoom::Closed);
        }
        if self.waiting.len() >= self.limit {
            return Err(NoRoom::Full);
        }
        Ok(RequestId(self.last.0.wrapping_add(1)))
    }

    /// Adds a caller under the [next id](Self::next_id), or returns it.
    pub(crate) fn insert(&mut self, caller: W) -> Result<RequestId, (W, NoRoom)> {
        match self.next_id() {
            Ok(id) => {
                self.last = id;
                self.waiting.insert(id, caller);
                Ok(id)
            }
            Err(reason) => Err((caller, reason)),
        }
    }

    pub(crate) fn get(&self, id: RequestId) -> Option<&W> {
        self.waiting.get(&id)
    }

    pub(crate) fn remove(&mut self, id: RequestId) -> Option<W> {
        self.waiting.remove(&id)
    }

    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Removes all callers, for example after the loss of a leadership. Their ids are not used again.
    pub(crate) fn take_all(&mut self) -> impl Iterator<Item = W> + use<W> {
        core::mem::take(&mut self.waiting).into_values()
    }

    /// Refuses further callers. Those in the table stay.
    pub(crate) const fn refuse(&mut self) {
        self.is_closed = true;
    }

    /// Refuses further callers, and removes all.
    pub(crate) fn close(&mut self) -> impl Iterator<Item = W> + use<W> {
        self.refuse();
        self.take_all()
    }
}
