//! The table of callers that wait for an answer of a machine or a peer.

use std::collections::BTreeMap;

use crate::id::RequestId;

/// The waiting callers, by request id. `W` is whatever is needed to answer one, usually a promise.
///
/// The owner keeps the table behind a lock, and must release that lock before it completes a promise.
/// Completing one calls a waker, which is user code and could take the lock again.
#[derive(Debug)]
pub(crate) struct Callers<W> {
    last: RequestId,
    waiting: BTreeMap<RequestId, W>,
    limit: usize,
    is_closed: bool,
}

/// Why the table cannot accept another caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoRoom {
    Full,
    Closed,
}

impl NoRoom {
    /// Maps this reason to the matching one of the caller's two errors.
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

    /// Adds `caller` under the [next id](Self::next_id). If the table is full or closed, gives `caller` back.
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

    /// Removes and returns the callers for which `is_due` returns true.
    pub(crate) fn take_if(&mut self, mut is_due: impl FnMut(&W) -> bool) -> Vec<W> {
        self.waiting.extract_if(.., |_, caller| is_due(caller)).map(|(_, caller)| caller).collect()
    }

    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Removes and returns all callers, for example to fail them when we lose the leadership. Their ids are
    /// not reused.
    pub(crate) fn take_all(&mut self) -> impl Iterator<Item = W> + use<W> {
        core::mem::take(&mut self.waiting).into_values()
    }

    /// Rejects new callers from now on. Those already in the table keep waiting.
    pub(crate) const fn refuse(&mut self) {
        self.is_closed = true;
    }

    /// Rejects new callers from now on, and removes and returns the waiting ones.
    pub(crate) fn close(&mut self) -> impl Iterator<Item = W> + use<W> {
        self.refuse();
        self.take_all()
    }
}
