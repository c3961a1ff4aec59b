//! Work that must make progress although no caller polls it: sending batches, fetching messages, waking
//! subscribers, and retrying writes whose replies were dropped.
//!
//! Each node has one executor for all these futures (its *jobs*), which closes when the node stops. The only
//! application code that it calls is wakers, so a slow handler cannot delay it.

use core::fmt;
use core::pin::Pin;
use core::task::{Context, Poll, ready};
use std::io;
use std::sync::{Arc, Mutex};

use super::queues::Lobbies;
use super::version::KnownVersion;
use super::wakeups::Subscribers;
use super::{EventNode, EventReply};
use crate::driver::adapter::semaphore::Semaphore;
use crate::driver::event_loop::drain::Ticket;
use crate::driver::runtime::monitor::Monitor;
use crate::driver::runtime::{Boxed, Executor, catching, lock};
use crate::driver::service::Service;
use crate::events::EventLog;
use crate::internal::events::{Budget, WriteError};
use crate::raft::Index;

pub(super) struct Background {
    pub(super) executor: Arc<Executor>,
    /// Whether a clean stop has begun.
    pub(super) is_stopping: Arc<Monitor<bool>>,
    pub(super) subscribers: Monitor<Subscribers>,
    pub(super) lobbies: Mutex<Lobbies>,
    pub(super) version: KnownVersion,
    /// The writes that the service has refused because it was full. This semaphore has no capacity of its
    /// own: each write that leaves the service admits one waiter.
    pub(super) refused_writes: Semaphore,
    dropped_writes: Mutex<Budget>,
}

impl Background {
    pub(super) fn start(service: &Service<EventLog>) -> io::Result<Arc<Self>> {
        let background = Self::on(Executor::start(service.runtime(), "quorate-events")?);
        let is_stopping = Arc::clone(&background.is_stopping);
        service.drain().on_stop(move || is_stopping.change(|it| *it = true));
        // No entry ever has index `u64::MAX`, so this future resolves only when the node stops. It holds no
        // handle, so it does not keep the node running.
        let stopped = service.applied_after(Index(u64::MAX));
        let executor = Arc::clone(&background.executor);
        background.spawn(async move {
            let _ = stopped.await;
            executor.close();
        });
        Ok(background)
    }

    /// The fallback for when the executor's thread cannot be started: stops the node, and returns a
    /// `Background` whose executor is already closed.
    pub(super) fn stopped(service: &Service<EventLog>) -> Arc<Self> {
        service.shutdown_now();
        let executor = Executor::new(service.runtime());
        executor.close();
        Self::on(executor)
    }

    fn on(executor: Arc<Executor>) -> Arc<Self> {
        let is_stopping = Arc::default();
        Arc::new(Self {
            executor,
            is_stopping,
            subscribers: Monitor::default(),
            lobbies: Mutex::default(),
            version: KnownVersion::default(),
            refused_writes: Semaphore::new(0),
            dropped_writes: Mutex::default(),
        })
    }

    /// Runs `job`, which must not block. When the node stops, the job is dropped, possibly without ever
    /// having been polled.
    pub(super) fn spawn(&self, job: impl Future<Output = ()> + Send + 'static) {
        // Jobs call the application's wakers, which may panic. Catch that, or it would take down the executor
        // with all other jobs.
        self.executor.spawn(async move { drop(catching(job).await) });
    }
}

/// Every handle and every job with work to do holds an `Arc<Background>`. When the last one is gone, nothing
/// can use the executor any more, so close it without waiting for the node to stop.
impl Drop for Background {
    fn drop(&mut self) {
        self.executor.close();
    }
}

impl fmt::Debug for Background {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Background").field("dropped_writes", &self.dropped_writes).finish_non_exhaustive()
    }
}

impl EventNode {
    /// Starts `write`, whose content has `bytes` bytes. If the caller drops the reply, the retries continue
    /// in the background and a clean stop waits for them (see `Write::drop`).
    pub(super) fn start_write<T: Send + 'static, E: WriteError, F>(
        &self,
        bytes: usize,
        write: impl FnOnce(Self) -> F,
    ) -> EventReply<T, E>
    where
        F: Future<Output = Result<T, E>> + Send + 'static,
    {
        let node = self.for_work(false);
        let attempts = Box::pin(write(node.clone()));
        EventReply::started(Write {
            attempts: Some(attempts),
            node,
            bytes: Budget::WRITE_BYTES + bytes as u64,
        })
    }
}

/// The future of a write and its retries. If it is dropped before it completes, it moves the remaining work
/// to the background executor.
struct Write<T: 'static, E: WriteError> {
    /// The future that performs and retries the write. `None` once it has completed.
    attempts: Option<Boxed<Result<T, E>>>,
    /// The handle that `attempts` writes through. `drop` marks it as accepted, so that retries are still
    /// allowed during a clean stop.
    node: EventNode,
    bytes: u64,
}

impl<T, E: WriteError> Future for Write<T, E> {
    type Output = Result<T, E>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Some(attempts) = &mut self.attempts else { return Poll::Pending };
        let result = ready!(attempts.as_mut().poll(cx));
        self.attempts = None;
        Poll::Ready(result)
    }
}

impl<T, E: WriteError> Drop for Write<T, E> {
    fn drop(&mut self) {
        let Some(attempts) = self.attempts.take() else { return };
        let Some(mut ticket) = self.node.service().drain().accept_follow_up() else { return };
        // The memory for dropped writes is limited. If it is used up, stop retrying. An attempt that has
        // already been submitted may still take effect.
        if !lock(&self.node.background.dropped_writes).reserve(self.bytes) {
            return;
        }
        ticket.unwatch();
        self.node.mark_accepted();
        let background = &self.node.background;
        let room = Room { background: Arc::clone(background), bytes: self.bytes, ticket: Some(ticket) };
        background.spawn(async move {
            let mut room = room;
            if !attempts.await.is_err_and(|error| error.is_unfinished()) {
                room.ticket = None;
            }
        });
    }
}

/// What a write holds while it continues in the background: its share of the `dropped_writes` budget, and the
/// ticket that makes a clean stop wait for it.
struct Room {
    background: Arc<Background>,
    bytes: u64,
    /// Cleared once the state machine has responded to the write. If it is still set on drop, the ticket is
    /// failed, so that a clean stop in progress reports the write as unfinished.
    ticket: Option<Ticket>,
}

impl Drop for Room {
    fn drop(&mut self) {
        lock(&self.background.dropped_writes).release(self.bytes);
        self.ticket.take().into_iter().for_each(Ticket::fail);
    }
}
