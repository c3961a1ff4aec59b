//! The result of an operation that may take several requests.

use core::fmt;
use core::pin::Pin;
use core::task::{Context, Poll, Waker};
use core::time::Duration;

use crate::driver::monitor::{block_for, block_on};
use crate::events::EventError;

pub(super) type Boxed<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The future result of an operation of an [`EventNode`](super::EventNode). It works with any executor.
///
/// The first request is already submitted, so operations can be pipelined; they take effect in any order. Retries happen while
/// the caller waits. So a write whose reply is dropped may or may not take effect.
#[must_use = "the operation may fail"]
pub struct EventReply<T, E = EventError>(Boxed<Result<T, E>>);

impl<T: Send + 'static, E: Send + 'static> EventReply<T, E> {
    /// Runs `work` until it first waits.
    pub(super) fn new(work: impl Future<Output = Result<T, E>> + Send + 'static) -> Self {
        let mut work = Box::pin(work);
        match work.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => Self(Box::pin(core::future::ready(result))),
            Poll::Pending => Self(work),
        }
    }
}

impl<T, E> EventReply<T, E> {
    /// Blocks until the operation has ended. In asynchronous code use `.await`: the node may need this thread.
    ///
    /// # Errors
    /// The error of the operation.
    pub fn wait(self) -> Result<T, E> {
        block_on(self)
    }

    /// As [`wait`](Self::wait), at most for `timeout`, which may be zero.
    ///
    /// # Errors
    /// The reply itself, if the operation is still pending.
    pub fn wait_timeout(mut self, timeout: Duration) -> Result<Result<T, E>, Self> {
        block_for(timeout, &mut self).ok_or(self)
    }
}

impl<T, E> Future for EventReply<T, E> {
    type Output = Result<T, E>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.as_mut().poll(cx)
    }
}

impl<T, E> fmt::Debug for EventReply<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EventReply").finish_non_exhaustive()
    }
}
