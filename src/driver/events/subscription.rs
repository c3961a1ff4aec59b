//! `Subscription`, a stream of items that fetches the next batch only when the application has consumed the
//! previous one.

use core::fmt;
use core::future::poll_fn;
use core::pin::Pin;
use core::task::{Context, Poll, ready};
use core::time::Duration;
use std::collections::VecDeque;

use crate::driver::runtime::monitor::{block_for, block_on};
use crate::events::{EventError, StoredEvent};

/// A subscription: a [`Stream`](futures_core::Stream) for tasks, and an [iterator](IntoIterator) for threads.
///
/// It fetches the next batch only when the previous one is consumed. So a slow consumer holds one batch in memory, and delays
/// nobody else. When its node stops, it returns an error and ends. It keeps its node running, like a clone of the handle.
#[must_use = "a subscription does nothing until it is read"]
pub struct Subscription<T = StoredEvent, E = EventError> {
    batch: VecDeque<T>,
    fetch: Option<Fetch<T, E>>,
}

/// A future that resolves to one batch and, unless the subscription is over, the future for the next batch.
struct Fetch<T, E>(Pin<Box<dyn Future<Output = Fetched<T, E, Self>> + Send>>);

type Fetched<T, E, Next> = (Result<Vec<T>, E>, Option<Next>);

/// The iterator of a [`Subscription`]. It blocks until there is an item.
#[derive(Debug)]
pub struct BlockingSubscription<T = StoredEvent, E = EventError>(Subscription<T, E>);

/// No item has arrived in time. The subscription continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[error("nothing has arrived in time")]
pub struct Elapsed;

impl<T: 'static, E: 'static> Fetch<T, E> {
    fn new<S: Send + 'static, F>(state: S, mut step: impl FnMut(S) -> F + Send + 'static) -> Self
    where
        F: Future<Output = Fetched<T, E, S>> + Send,
    {
        Self(Box::pin(async move {
            let (batch, state) = step(state).await;
            (batch, state.map(|state| Self::new(state, step)))
        }))
    }
}

impl<T: 'static, E: 'static> Subscription<T, E> {
    /// Builds a subscription that calls `step` for each batch. `step` returns the batch and the state for its
    /// next call, or no state to end the subscription.
    pub(super) fn unfold<S: Send + 'static, F>(state: S, step: impl FnMut(S) -> F + Send + 'static) -> Self
    where
        F: Future<Output = Fetched<T, E, S>> + Send,
    {
        Self { batch: VecDeque::new(), fetch: Some(Fetch::new(state, step)) }
    }
}

impl<T, E> Subscription<T, E> {
    /// Waits for the next item. Cancelling the call loses nothing.
    pub async fn recv(&mut self) -> Option<Result<T, E>> {
        poll_fn(|cx| self.poll_item(cx)).await
    }

    /// Waits for the next items, at least one. Events end with a whole append. Cancelling the call loses nothing.
    pub async fn recv_batch(&mut self) -> Option<Result<Vec<T>, E>> {
        let filled = poll_fn(|cx| self.poll_fill(cx)).await;
        let batch = Vec::from(core::mem::take(&mut self.batch));
        filled.map(|()| (!batch.is_empty()).then_some(batch)).transpose()
    }

    /// Blocks until the next item, at most for `timeout`.
    ///
    /// # Errors
    /// [`Elapsed`].
    pub fn recv_timeout(&mut self, timeout: Duration) -> Result<Option<Result<T, E>>, Elapsed> {
        block_for(timeout, self.recv()).ok_or(Elapsed)
    }

    fn poll_item(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<T, E>>> {
        self.poll_fill(cx).map(|filled| filled.map(|()| self.batch.pop_front()).transpose())
    }

    /// Fetches until `batch` has an item. If this returns `Ok` and `batch` is still empty, the subscription
    /// is over.
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), E>> {
        while self.batch.is_empty()
            && let Some(Fetch(fetch)) = &mut self.fetch
        {
            let (batch, next) = ready!(fetch.as_mut().poll(cx));
            self.fetch = next;
            self.batch = batch?.into();
        }
        Poll::Ready(Ok(()))
    }
}

impl<T, E> Unpin for Subscription<T, E> {}

impl<T, E> futures_core::Stream for Subscription<T, E> {
    type Item = Result<T, E>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_item(cx)
    }
}

impl<T, E> IntoIterator for Subscription<T, E> {
    type Item = Result<T, E>;
    type IntoIter = BlockingSubscription<T, E>;

    fn into_iter(self) -> Self::IntoIter {
        BlockingSubscription(self)
    }
}

impl<T, E> Iterator for BlockingSubscription<T, E> {
    type Item = Result<T, E>;

    fn next(&mut self) -> Option<Self::Item> {
        block_on(self.0.recv())
    }
}

impl<T, E> fmt::Debug for Subscription<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription").field("buffered", &self.batch.len()).finish_non_exhaustive()
    }
}
