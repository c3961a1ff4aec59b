//! A request with its retries, for asynchronous and for blocking code.

use core::fmt;
use core::pin::Pin;
use core::task::{Context, Poll};
use core::time::Duration;

use super::CoordinationError;
use crate::driver::monitor::{block_for, block_on};

/// A request to a [`KeyspaceNode`](super::KeyspaceNode): a future for any executor, or for [`wait`](Self::wait).
///
/// The request is sent when the future is first polled. Dropping it ends the retries, but a write may still take effect.
#[must_use = "nothing is sent before `.await` or `.wait()`"]
pub struct KeyspaceCall<T, E = CoordinationError>(Pin<Box<dyn Future<Output = Result<T, E>> + Send>>);

impl<T, E> KeyspaceCall<T, E> {
    pub(super) fn new(future: impl Future<Output = Result<T, E>> + Send + 'static) -> Self {
        Self(Box::pin(future))
    }

    /// Blocks until the request has ended. In asynchronous code use `.await`: the node may need this thread.
    ///
    /// # Errors
    /// The error of the request.
    pub fn wait(self) -> Result<T, E> {
        block_on(self)
    }

    /// As [`wait`](Self::wait), at most for `timeout`.
    ///
    /// # Errors
    /// The call itself, if it is still pending.
    pub fn wait_timeout(mut self, timeout: Duration) -> Result<Result<T, E>, Self> {
        block_for(timeout, &mut self).ok_or(self)
    }
}

impl<T, E> Future for KeyspaceCall<T, E> {
    type Output = Result<T, E>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.as_mut().poll(cx)
    }
}

impl<T, E> fmt::Debug for KeyspaceCall<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyspaceCall").finish_non_exhaustive()
    }
}
