//! `Deferred`, a future for work that calls application code, such as an aggregate or a view. That code may
//! be slow, so the work runs on the thread or task that waits for it, not on the node's background executor.

use core::fmt;
use core::pin::Pin;
use core::task::{Context, Poll};
use core::time::Duration;

use super::Elapsed;
use crate::driver::runtime::monitor::{block_for, block_on};

/// Work that starts when you `.await` it, on any executor, or block with [`wait`](Self::wait). Dropping it cancels the rest.
#[must_use = "it does nothing until you await it, or call `wait`"]
pub struct Deferred<F>(Pin<Box<F>>);

impl<F: Future> Deferred<F> {
    pub(super) fn new(work: F) -> Self {
        Self(Box::pin(work))
    }

    /// Runs the work on this thread. In asynchronous code use `.await`: the node may need this thread.
    #[must_use = "the work may fail"]
    pub fn wait(self) -> F::Output {
        block_on(self)
    }

    /// As [`wait`](Self::wait), but cancels the work after `timeout`.
    ///
    /// # Errors
    /// [`Elapsed`]. A write may still take effect.
    pub fn wait_timeout(self, timeout: Duration) -> Result<F::Output, Elapsed> {
        block_for(timeout, self).ok_or(Elapsed)
    }
}

impl<F: Future> Future for Deferred<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        self.0.as_mut().poll(cx)
    }
}

impl<F> fmt::Debug for Deferred<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Deferred").finish_non_exhaustive()
    }
}
