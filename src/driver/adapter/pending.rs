//! The result of an operation that may take several requests, for asynchronous and for blocking code.

use core::fmt;
use core::pin::Pin;
use core::task::{Context, Poll};
use core::time::Duration;

use crate::driver::runtime::monitor::{block_for, block_on};

/// An operation with its retries: a future for any executor, or for [`wait`](Self::wait).
///
/// The retries happen while the caller waits. So a write whose future is dropped may or may not take effect.
#[must_use = "the operation needs `.await` or `.wait()`"]
pub struct Pending<T, E>(Pin<Box<dyn Future<Output = Result<T, E>> + Send>>);

impl<T, E> Pending<T, E> {
    /// `work` begins when the result is first polled.
    pub(in crate::driver) fn lazy(work: impl Future<Output = Result<T, E>> + Send + 'static) -> Self {
        Self(Box::pin(work))
    }

    /// Polls `work` once right away, so that it submits its first request even if the caller never awaits it.
    #[cfg(feature = "events")]
    pub(in crate::driver) fn started(work: impl Future<Output = Result<T, E>> + Send + 'static) -> Self
    where
        T: Send + 'static,
        E: Send + 'static,
    {
        let mut pending = Self::lazy(work);
        match pending.0.as_mut().poll(&mut Context::from_waker(core::task::Waker::noop())) {
            Poll::Ready(result) => Self::lazy(core::future::ready(result)),
            Poll::Pending => pending,
        }
    }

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
    /// The operation itself, if it is still pending.
    pub fn wait_timeout(mut self, timeout: Duration) -> Result<Result<T, E>, Self> {
        block_for(timeout, &mut self).ok_or(self)
    }
}

impl<T, E> Future for Pending<T, E> {
    type Output = Result<T, E>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.as_mut().poll(cx)
    }
}

impl<T, E> fmt::Debug for Pending<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pending").finish_non_exhaustive()
    }
}
