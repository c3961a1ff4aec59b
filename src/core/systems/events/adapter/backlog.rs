//! Client-side batching for one producer or consumer: messages or verdicts that are submitted while a write
//! is in flight are queued, and go out together in the next write.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::mem::take;

use super::{Next, Outcome, STOPPED};
use crate::events::broker::BrokerError;
use crate::replicated::{Cause, Error};

/// Limits the memory used by writes that wait in the background: queued items, or writes whose caller has
/// dropped the reply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Budget {
    used_bytes: u64,
}

impl Budget {
    /// The most bytes that may be reserved at a time.
    pub const MAX_BYTES: u64 = 64 << 20;
    /// The estimated memory overhead of one write and its retry state, not counting its content.
    pub const WRITE_BYTES: u64 = 1024;

    /// Reserves `bytes` and returns true, or reserves nothing and returns false if that would exceed the
    /// limit.
    pub fn reserve(&mut self, bytes: u64) -> bool {
        let used_bytes = self.used_bytes.saturating_add(bytes);
        let has_room = used_bytes <= Self::MAX_BYTES;
        if has_room {
            self.used_bytes = used_bytes;
        }
        has_room
    }

    /// Gives back `bytes` that were reserved earlier.
    pub fn release(&mut self, bytes: u64) {
        self.used_bytes = self.used_bytes.saturating_sub(bytes);
    }
}

/// The results of one batch of a [`Sender`]. They belong to its oldest unfinished items, in order.
pub type Results<S> = Vec<Result<<S as Sender>::Done, BrokerError>>;

/// A machine that writes items in order, one batch at a time.
pub trait Sender {
    /// A message or a verdict.
    type Item;
    /// The result of an item that has succeeded.
    type Done;

    /// The bytes to charge to the `Budget` while `item` is queued. Fails if the item is invalid.
    fn measure(item: &Self::Item) -> Result<u64, BrokerError>;

    /// Whether all later items must be rejected once one item could not be queued. A named producer needs
    /// this.
    fn is_strict(&self) -> bool;

    /// Hands the sender its next items. Call it only after all earlier items have received their results.
    fn load(&mut self, items: VecDeque<Self::Item>);

    /// Drives the write of one batch, following the `step` protocol described in `client.rs`.
    fn step(&mut self, outcome: Outcome) -> Next<Results<Self>>;
}

/// The items that wait for a [`Sender`]. Each has a waiter `W` for its result.
///
/// The backlog owns the sender only while it is idle. `push` moves it out to the task that will send, and
/// `reload` takes it back when the queue is empty. So only one task sends at a time, and that task holds no
/// lock while it waits.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Backlog<S, I, W> {
    idle: Option<S>,
    items: VecDeque<I>,
    waiters: VecDeque<W>,
    budget: Budget,
    is_strict: bool,
    has_refused: bool,
}

impl<S: Sender, W> Backlog<S, S::Item, W> {
    /// An empty backlog.
    pub fn new(sender: S) -> Self {
        Self {
            is_strict: sender.is_strict(),
            idle: Some(sender),
            items: VecDeque::new(),
            waiters: VecDeque::new(),
            budget: Budget::default(),
            has_refused: false,
        }
    }

    /// Queues `item`. If the caller could not build the item (say, encoding failed), it passes the error,
    /// which counts as a rejected item. `waiter` returns `None` if the node is stopping.
    ///
    /// If the sender was idle, it is returned, and the caller must start sending by passing it to
    /// [`reload`](Self::reload).
    pub fn push(
        &mut self,
        item: Result<S::Item, BrokerError>,
        waiter: impl FnOnce() -> Option<W>,
    ) -> Result<Option<S>, BrokerError> {
        let queued = item.and_then(|item| self.enqueue(item, waiter));
        // After a crash, the application resumes a named producer from its count of stored messages. If we
        // stored a later message after rejecting this one, the count would skip the missing message. So
        // reject everything from now on.
        self.has_refused |= self.is_strict && queued.is_err();
        queued.map(|()| self.idle.take())
    }

    fn enqueue(&mut self, item: S::Item, waiter: impl FnOnce() -> Option<W>) -> Result<(), BrokerError> {
        if self.has_refused {
            return Err(BrokerError::ProducerExpired);
        }
        let mut budget = self.budget;
        if !budget.reserve(S::measure(&item)?) {
            return Err(Error::NotApplied(Cause::Full).into());
        }
        self.waiters.push_back(waiter().ok_or(STOPPED)?);
        self.items.push_back(item);
        self.budget = budget;
        Ok(())
    }

    /// Moves all queued items into `sender`, and returns it with the waiters of those items. If nothing is
    /// queued, the backlog keeps the sender as idle and returns `None`.
    pub fn reload(&mut self, mut sender: S) -> Option<(S, VecDeque<W>)> {
        if self.items.is_empty() {
            self.idle = Some(sender);
            return None;
        }
        sender.load(take(&mut self.items));
        self.budget = Budget::default();
        Some((sender, take(&mut self.waiters)))
    }
}
