//! The result of one request to an adapter, for asynchronous and for blocking code.

use core::pin::Pin;
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use std::sync::{Arc, Mutex};

use super::lock;
use super::monitor::{block_for, block_on};

/// The future result of a request that is already submitted. It works with any executor. Dropping it does not cancel the
/// request.
#[derive(Debug)]
#[must_use = "the request may fail"]
pub struct Reply<T, E>(Arc<Mutex<Slot<T, E>>>);

/// The sending end of a [`Reply`].
pub(super) struct Promise<T, E>(Arc<Mutex<Slot<T, E>>>);

#[derive(Debug)]
struct Slot<T, E> {
    result: Option<Result<T, E>>,
    waker: Option<Waker>,
}

impl<T, E> Reply<T, E> {
    pub(super) fn new() -> (Promise<T, E>, Self) {
        let slot = Arc::new(Mutex::new(Slot { result: None, waker: None }));
        (Promise(Arc::clone(&slot)), Self(slot))
    }

    pub(super) fn failed(error: E) -> Self {
        Self::ready(Err(error))
    }

    pub(super) fn ready(result: Result<T, E>) -> Self {
        Self(Arc::new(Mutex::new(Slot { result: Some(result), waker: None })))
    }

    /// Blocks until the request has ended. In asynchronous code use `.await`: the node may need this thread.
    ///
    /// # Errors
    /// The error of the request.
    pub fn wait(self) -> Result<T, E> {
        block_on(self)
    }

    /// As [`wait`](Self::wait), at most for `timeout`, which may be zero.
    ///
    /// # Errors
    /// The reply itself, if the request is still pending.
    pub fn wait_timeout(mut self, timeout: Duration) -> Result<Result<T, E>, Self> {
        block_for(timeout, &mut self).ok_or(self)
    }
}

impl<T, E> Future for Reply<T, E> {
    type Output = Result<T, E>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut slot = lock(&self.0);
        if let Some(result) = slot.result.take() {
            return Poll::Ready(result);
        }
        slot.waker = Some(cx.waker().clone());
        Poll::Pending
    }
}

impl<T, E> Promise<T, E> {
    /// Sets the result, and wakes the waiting task. Call it without a lock: wakers are code of the user.
    #[allow(dead_code, reason = "a service wakes its clients after the burst")]
    pub(super) fn complete(self, result: Result<T, E>) {
        self.set(result).into_iter().for_each(Waker::wake);
    }

    /// Sets the result, and returns the task to wake.
    #[must_use]
    pub(super) fn set(self, result: Result<T, E>) -> Option<Waker> {
        let mut slot = lock(&self.0);
        slot.result = Some(result);
        slot.waker.take()
    }

    /// Whether the reply was dropped.
    #[cfg(any(feature = "raft", feature = "saga"))]
    pub(super) fn is_abandoned(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }
}
