//! The result of one request to an adapter, for asynchronous and for blocking code.

use core::pin::Pin;
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use std::sync::{Arc, Mutex};

use crate::driver::event_loop::drain::Ticket;
use crate::driver::runtime::lock;
use crate::driver::runtime::monitor::{block_for, block_on};

/// The future result of a request that is already submitted. It works with any executor. Dropping it does not cancel the
/// request.
#[derive(Debug)]
#[must_use = "the request may fail"]
pub struct ReplyFuture<T, E>(Arc<Mutex<Slot<T, E>>>);

/// The sending end of a [`ReplyFuture`].
pub(in crate::driver) struct Promise<T, E>(Arc<Mutex<Slot<T, E>>>);

#[derive(Debug)]
struct Slot<T, E> {
    result: Option<Result<T, E>>,
    waker: Option<Waker>,
    /// Set while the request is pending, if a clean stop must wait for it.
    work: Option<Work<E>>,
}

/// A request that a clean stop waits for (see `event_loop/drain.rs`).
#[derive(Debug)]
struct Work<E> {
    ticket: Ticket,
    /// Returns true for errors after which the request counts as lost work. `None` if losing the request is
    /// harmless, as for a read.
    is_unfinished: Option<fn(&E) -> bool>,
}

impl<T, E> ReplyFuture<T, E> {
    #[allow(dead_code, reason = "each adapter is a feature")]
    pub(in crate::driver) fn new() -> (Promise<T, E>, Self) {
        Self::with(None)
    }

    /// Creates the reply to a write, which a clean stop waits for. If the caller drops the reply, nobody
    /// would see a failure. So `join` then reports the write if it is still pending when the node stops, or
    /// if it fails during the stop with an error for which `is_unfinished` returns true.
    #[allow(dead_code, reason = "each adapter is a feature")]
    pub(in crate::driver) fn reported(
        ticket: Ticket,
        is_unfinished: fn(&E) -> bool,
    ) -> (Promise<T, E>, Self) {
        Self::with(Some(Work { ticket, is_unfinished: Some(is_unfinished) }))
    }

    /// The reply to a request that a clean stop waits for, but whose loss is harmless, such as a read.
    #[allow(dead_code, reason = "each adapter is a feature")]
    pub(in crate::driver) fn awaited(ticket: Ticket) -> (Promise<T, E>, Self) {
        Self::with(Some(Work { ticket, is_unfinished: None }))
    }

    fn with(work: Option<Work<E>>) -> (Promise<T, E>, Self) {
        let slot = Arc::new(Mutex::new(Slot { result: None, waker: None, work }));
        (Promise(Arc::clone(&slot)), Self(slot))
    }

    #[allow(dead_code, reason = "each adapter is a feature")]
    pub(in crate::driver) fn failed(error: E) -> Self {
        Self::ready(Err(error))
    }

    pub(in crate::driver) fn ready(result: Result<T, E>) -> Self {
        Self(Arc::new(Mutex::new(Slot { result: Some(result), waker: None, work: None })))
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

impl<T, E> Future for ReplyFuture<T, E> {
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

impl<T, E> Drop for ReplyFuture<T, E> {
    fn drop(&mut self) {
        if let Some(Work { ticket, is_unfinished: Some(_) }) = &mut lock(&self.0).work {
            ticket.unwatch();
        }
    }
}

impl<T, E> Promise<T, E> {
    /// Sets the result, and wakes the waiting task. Don't hold a lock while calling this, because a waker
    /// runs the user's code.
    #[allow(dead_code, reason = "a service wakes its clients after the burst")]
    pub(in crate::driver) fn complete(self, result: Result<T, E>) {
        self.set(result).into_iter().for_each(Waker::wake);
    }

    /// Sets the result, and returns the task to wake.
    #[must_use]
    pub(in crate::driver) fn set(self, result: Result<T, E>) -> Option<Waker> {
        let mut slot = lock(&self.0);
        let work = slot.work.take();
        let is_unfinished = work.as_ref().and_then(|work| work.is_unfinished);
        let has_failed = is_unfinished.is_some_and(|is_unfinished| result.as_ref().is_err_and(is_unfinished));
        slot.result = Some(result);
        let waker = slot.waker.take();
        drop(slot);
        // Release the ticket only after the result is set. Dropping the last ticket lets a stopping node
        // exit, and the caller must find its result by then.
        if let Some(work) = work.filter(|_| has_failed) {
            work.ticket.fail();
        }
        waker
    }

    /// Whether the reply was dropped.
    pub(in crate::driver) fn is_abandoned(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }
}
