//! A bounded channel whose `Overflow` setting decides what happens when it is full: the sender blocks, or an
//! item is rejected or dropped.

use core::future::poll_fn;
use core::mem;
use core::task::{Poll, Waker};
use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Mutex, block_on, lock};
use crate::config::ConfigError;
use crate::resilience::backpressure::{Buffer, Overflow, Pushed};

/// Creates a channel around a [`Buffer`], for threads and for the tasks of any runtime. Blocked producers continue in no
/// particular order. A free place wakes only a few of them, so poll or drop each future that waits.
///
/// # Errors
/// [`ConfigError`], if `max_items` is 0.
pub fn channel<T>(max_items: usize, overflow: Overflow) -> Result<(Producer<T>, Consumer<T>), ConfigError> {
    let buffer = Buffer::new(max_items, overflow)?;
    let shared =
        Arc::new(Mutex::new(State { buffer, is_closed: false, waiting: Default::default(), tickets: 0 }));
    Ok((Producer(Arc::new(Side(Arc::clone(&shared)))), Consumer(Side(shared))))
}

/// The sending side of a [`channel`]. It can be cloned.
#[derive(Debug)]
pub struct Producer<T>(Arc<Side<T>>);

/// The receiving side of a [`channel`].
#[derive(Debug)]
pub struct Consumer<T>(Side<T>);

/// An item that was not sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SendError<T> {
    /// The channel is full, and its rule is [`Overflow::Refuse`].
    #[error("the channel is full")]
    Full(T),
    /// The consumer was dropped.
    #[error("the channel has no consumer")]
    Closed(T),
}

#[derive(Debug)]
struct State<T> {
    buffer: Buffer<T>,
    is_closed: bool,
    /// The wakers of the blocked senders and of the blocked receivers, indexed by [`Role`]. Each is keyed by
    /// an increasing ticket number, and is removed when it is woken.
    waiting: [BTreeMap<u64, Waker>; 2],
    tickets: u64,
}

#[derive(Clone, Copy)]
enum Role {
    Sends,
    Receives,
}

/// One end of the channel: the consumer, or all producers together. Dropping it closes the channel.
#[derive(Debug)]
struct Side<T>(Arc<Mutex<State<T>>>);

impl<T> Side<T> {
    /// Calls `attempt` under the lock until it returns a result, sleeping in between. Each attempt wakes one
    /// waiter of the other role, because it may have added an item or freed a slot. Waking them all would
    /// take quadratic time.
    async fn until<R>(&self, role: Role, mut attempt: impl FnMut(&mut State<T>) -> Option<R>) -> R {
        let mut waiter = Waiter { side: self, role, ticket: None };
        poll_fn(|cx| waiter.poll(cx.waker(), &mut attempt)).await
    }

    fn close(&self) {
        let mut state = lock(&self.0);
        state.is_closed = true;
        let waiting = mem::take(&mut state.waiting);
        drop(state);
        waiting.into_iter().flat_map(BTreeMap::into_values).for_each(Waker::wake);
    }
}

impl<T> Drop for Side<T> {
    fn drop(&mut self) {
        self.close();
    }
}

/// The waiting state of one `send` or `receive`. Wakers are user code, so they are cloned, woken and dropped
/// only while the lock is not held.
struct Waiter<'a, T> {
    side: &'a Side<T>,
    role: Role,
    /// Our key in `State::waiting`. It is set from the first time that we have to wait until we complete.
    ticket: Option<u64>,
}

impl<T> Waiter<'_, T> {
    fn poll<R>(&mut self, waker: &Waker, attempt: impl FnOnce(&mut State<T>) -> Option<R>) -> Poll<R> {
        let (waker, own) = (waker.clone(), self.role as usize);
        let mut state = lock(&self.side.0);
        let result = attempt(&mut state);
        let _previous = if result.is_some() {
            self.ticket.take().and_then(|ticket| state.waiting[own].remove(&ticket))
        } else {
            state.tickets += 1;
            let ticket = *self.ticket.get_or_insert(state.tickets);
            state.waiting[own].insert(ticket, waker)
        };
        let other = state.waiting[1 - own].pop_first();
        drop(state);
        other.into_iter().for_each(|(_, waker)| waker.wake());
        result.map_or(Poll::Pending, Poll::Ready)
    }
}

/// Only one waiter is woken for each item or free slot. If that waiter is dropped before it acts, it must
/// wake the next one, or the wake-up would be lost.
impl<T> Drop for Waiter<'_, T> {
    fn drop(&mut self) {
        let Some(ticket) = self.ticket else { return };
        let mut state = lock(&self.side.0);
        let waiting = &mut state.waiting[self.role as usize];
        let own = waiting.remove(&ticket);
        let next = if own.is_none() { waiting.pop_first() } else { None };
        drop(state);
        next.into_iter().for_each(|(_, waker)| waker.wake());
    }
}

/// Drops the buffered items now instead of when the last producer goes, because they may hold permits, or
/// reply channels that producers are waiting on. Each is dropped outside the lock, since its destructor is
/// user code.
impl<T> Drop for Consumer<T> {
    fn drop(&mut self) {
        self.0.close();
        core::iter::from_fn(|| lock(&self.0.0).buffer.pop()).for_each(drop);
    }
}

impl<T> Clone for Producer<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Producer<T> {
    /// Sends an item. Returns the item that a full channel dropped, if any. Waits only under [`Overflow::Block`].
    ///
    /// # Errors
    /// [`SendError`], with the item.
    pub async fn send(&self, item: T) -> Result<Option<T>, SendError<T>> {
        let mut item = Some(item);
        let push = |state: &mut State<T>| {
            if state.is_closed {
                return Some(Err(SendError::Closed(item.take()?)));
            }
            match state.buffer.push(item.take()?) {
                Pushed::Stored => Some(Ok(None)),
                Pushed::Dropped(dropped) => Some(Ok(Some(dropped))),
                Pushed::Refused(refused) => Some(Err(SendError::Full(refused))),
                Pushed::Blocked(blocked) => {
                    item = Some(blocked);
                    None
                }
            }
        };
        self.0.until(Role::Sends, push).await
    }

    /// Like [`send`](Self::send), but blocks this thread.
    ///
    /// # Errors
    /// [`SendError`], with the item.
    pub fn send_blocking(&self, item: T) -> Result<Option<T>, SendError<T>> {
        block_on(self.send(item))
    }
}

impl<T> Consumer<T> {
    /// Waits for the oldest item. `None` once the channel is empty and all producers are dropped.
    pub async fn receive(&self) -> Option<T> {
        self.0
            .until(Role::Receives, |state| {
                Some(state.buffer.pop()).filter(|item| item.is_some() || state.is_closed)
            })
            .await
    }

    /// Like [`receive`](Self::receive), but blocks this thread.
    #[must_use]
    pub fn receive_blocking(&self) -> Option<T> {
        block_on(self.receive())
    }
}
