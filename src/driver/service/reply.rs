//! The result of one request, for asynchronous and for blocking code.

use core::pin::Pin;
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use std::sync::{Arc, Mutex};

use crate::driver::lock;
use crate::driver::monitor::{block_for, block_on};
use crate::replicated::Error;

/// The future result of a request that is already submitted. It works with any executor.
///
/// For pipelining, submit many requests first, and wait for their replies later. Dropping a reply does not cancel its request.
/// Each request ends, at the latest when it [times out](crate::replicated::Config::request_timeout) or its node stops.
#[derive(Debug)]
#[must_use = "the request may fail"]
pub struct Reply<T>(Arc<Mutex<Slot<T>>>);

/// The sending end of a [`Reply`].
pub(super) struct Promise<T>(Arc<Mutex<Slot<T>>>);

#[derive(Debug)]
struct Slot<T> {
    result: Option<Result<T, Error>>,
    waker: Option<Waker>,
}

impl<T> Reply<T> {
    pub(super) fn new() -> (Promise<T>, Self) {
        let slot = Arc::new(Mutex::new(Slot { result: None, waker: None }));
        (Promise(Arc::clone(&slot)), Self(slot))
    }

    pub(super) fn failed(error: Error) -> Self {
        Self(Arc::new(Mutex::new(Slot { result: Some(Err(error)), waker: None })))
    }

    /// Blocks until the request has ended. In asynchronous code use `.await`: the node may need this thread.
    ///
    /// # Errors
    /// Whether the request may have taken effect, and the cause.
    pub fn wait(self) -> Result<T, Error> {
        block_on(self)
    }

    /// As [`wait`](Self::wait), at most for `timeout`, which may be zero.
    ///
    /// # Errors
    /// The reply itself, if the request is still pending.
    pub fn wait_timeout(mut self, timeout: Duration) -> Result<Result<T, Error>, Self> {
        block_for(timeout, &mut self).ok_or(self)
    }
}

impl<T> Future for Reply<T> {
    type Output = Result<T, Error>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut slot = lock(&self.0);
        if let Some(result) = slot.result.take() {
            return Poll::Ready(result);
        }
        slot.waker = Some(cx.waker().clone());
        Poll::Pending
    }
}

impl<T> Promise<T> {
    /// Sets the result, and returns the task to wake.
    #[must_use]
    pub(super) fn complete(self, result: Result<T, Error>) -> Option<Waker> {
        let mut slot = lock(&self.0);
        slot.result = Some(result);
        slot.waker.take()
    }
}
