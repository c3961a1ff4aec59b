//! A bounded channel with a choice of backpressure.

use core::fmt;
use std::sync::Arc;

use crate::config::ConfigError;
use crate::driver::monitor::{Monitor, block_on};
use crate::resilience::backpressure::{Buffer, Overflow, Pushed};

/// Creates a channel around a [`Buffer`], for threads and for the tasks of any runtime. Blocked producers continue in no
/// particular order.
///
/// # Errors
/// [`ConfigError`], if `max_items` is 0.
pub fn channel<T>(max_items: usize, overflow: Overflow) -> Result<(Producer<T>, Consumer<T>), ConfigError> {
    let shared =
        Arc::new(Monitor::new(State { buffer: Buffer::new(max_items, overflow)?, is_closed: false }));
    Ok((Producer(Arc::new(Side(Arc::clone(&shared)))), Consumer(Side(shared))))
}

/// The sending side of a [`channel`]. It can be cloned.
#[derive(Debug)]
pub struct Producer<T>(Arc<Side<T>>);

/// The receiving side of a [`channel`].
#[derive(Debug)]
pub struct Consumer<T>(Side<T>);

/// An item that was not sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendError<T> {
    /// The channel is full, and its rule is [`Overflow::Refuse`].
    Full(T),
    /// The consumer was dropped.
    Closed(T),
}

impl<T> fmt::Display for SendError<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Full(_) => "the channel is full",
            Self::Closed(_) => "the channel has no consumer",
        })
    }
}

impl<T: fmt::Debug> core::error::Error for SendError<T> {}

#[derive(Debug)]
struct State<T> {
    buffer: Buffer<T>,
    is_closed: bool,
}

/// Closes the channel when it is dropped.
#[derive(Debug)]
struct Side<T>(Arc<Monitor<State<T>>>);

impl<T> Drop for Side<T> {
    fn drop(&mut self) {
        self.0.change(|state| state.is_closed = true);
    }
}

/// Drops the buffered items, outside of the lock. They may hold permits, or channels on which producers wait.
impl<T> Drop for Consumer<T> {
    fn drop(&mut self) {
        self.0.0.change(|state| state.is_closed = true);
        while self.0.0.change(|state| state.buffer.pop()).is_some() {}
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
        self.0.0.until(push).await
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
            .0
            .until(|state| Some(state.buffer.pop()).filter(|item| item.is_some() || state.is_closed))
            .await
    }

    /// Like [`receive`](Self::receive), but blocks this thread.
    #[must_use]
    pub fn receive_blocking(&self) -> Option<T> {
        block_on(self.receive())
    }
}
