//! Group commit for one client: items that arrive during a write share the next one.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::mem::take;

use super::{Next, Outcome, STOPPED};
use crate::events::broker::BrokerError;
use crate::replicated::{Cause, Error};

/// The memory of writes that wait, and that no caller holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Budget {
    used_bytes: u64,
}

impl Budget {
    /// The limit.
    pub const MAX_BYTES: u64 = 64 << 20;
    /// The memory of a write with its retries, without its content.
    pub const WRITE_BYTES: u64 = 1024;

    /// Returns whether there is room. If not, nothing is reserved.
    pub fn reserve(&mut self, bytes: u64) -> bool {
        let used_bytes = self.used_bytes.saturating_add(bytes);
        let has_room = used_bytes <= Self::MAX_BYTES;
        if has_room {
            self.used_bytes = used_bytes;
        }
        has_room
    }

    /// Ends a reservation.
    pub fn release(&mut self, bytes: u64) {
        self.used_bytes = self.used_bytes.saturating_sub(bytes);
    }
}

/// The results of the oldest items of a [`Sender`], in order.
pub type Results<S> = Vec<Result<<S as Sender>::Done, BrokerError>>;

/// A machine that writes items in order, one batch at a time.
pub trait Sender {
    /// A message or a verdict.
    type Item;
    /// The result of an item that has succeeded.
    type Done;

    /// The memory of `item` while it waits. Fails if the item is invalid.
    fn measure(item: &Self::Item) -> Result<u64, BrokerError>;

    /// Whether an item that is refused before the queue ends this sender.
    fn is_strict(&self) -> bool;

    /// Takes the next items, once all earlier ones have their results.
    fn load(&mut self, items: VecDeque<Self::Item>);

    /// Sends one batch. It is a step as that of every client.
    fn step(&mut self, outcome: Outcome) -> Next<Results<Self>>;
}

/// The items that wait for a [`Sender`]. Each has a waiter `W` for its result.
///
/// The backlog holds the sender while it is idle. So only one task sends at a time, and no lock is held meanwhile.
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

    /// Adds an item, unless its caller has failed to make it. `waiter` is `None` if the node is stopping.
    ///
    /// Returns the sender if it was idle: pass it to [`reload`](Self::reload).
    pub fn push(
        &mut self,
        item: Result<S::Item, BrokerError>,
        waiter: impl FnOnce() -> Option<W>,
    ) -> Result<Option<S>, BrokerError> {
        let queued = item.and_then(|item| self.enqueue(item, waiter));
        // A named producer counts its messages, so a later one would hide this gap.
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

    /// Loads all items into `sender`, and returns it with their waiters. Without items, the sender becomes idle.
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
