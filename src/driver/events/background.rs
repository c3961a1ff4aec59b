//! Work that must proceed although no caller polls it: batches, fetches, wake-ups, and writes whose replies were dropped.
//!
//! One executor runs all such futures of a node, and ends with the node. It calls no code of the application but its wakers.

use core::fmt;
use core::pin::Pin;
use core::task::{Context, Poll, ready};
use std::io;
use std::sync::{Arc, Mutex};

use super::queues::Lobbies;
use super::version::KnownVersion;
use super::wakeups::Subscribers;
use super::{EventNode, EventReply};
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
    dropped_writes: Mutex<Budget>,
}

impl Background {
    pub(super) fn start(service: &Service<EventLog>) -> io::Result<Arc<Self>> {
        let background = Self::on(Executor::start(service.runtime(), "quorate-events")?);
        let is_stopping = Arc::clone(&background.is_stopping);
        service.drain().on_stop(move || is_stopping.change(|it| *it = true));
        // This wait ends only with the node, and does not keep it running.
        let stopped = service.applied_after(Index(u64::MAX));
        let executor = Arc::clone(&background.executor);
        background.spawn(async move {
            let _ = stopped.await;
            executor.close();
        });
        Ok(background)
    }

    /// Stops a node that has got no executor.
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
            dropped_writes: Mutex::default(),
        })
    }

    /// Runs `job`, which must not block. The end of the node drops it, perhaps before its first poll.
    pub(super) fn spawn(&self, job: impl Future<Output = ()> + Send + 'static) {
        // A panic in a waker of the application must not end the other jobs.
        self.executor.spawn(async move { drop(catching(job).await) });
    }
}

/// Each job that has work holds the background. So without a handle and without work, its task ends before the node does.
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
    /// Starts a write with `bytes` of content. If its reply is dropped, its retries continue in the background, and a clean stop
    /// waits for them.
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

/// A write with its retries.
struct Write<T: 'static, E: WriteError> {
    /// `None` once it has ended.
    attempts: Option<Boxed<Result<T, E>>>,
    /// The handle that the attempts use.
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
        // Without room, the write ends with its current attempt.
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

/// The reservation of a dropped write.
struct Room {
    background: Arc<Background>,
    bytes: u64,
    /// Until the state machine has answered.
    ticket: Option<Ticket>,
}

impl Drop for Room {
    fn drop(&mut self) {
        lock(&self.background.dropped_writes).release(self.bytes);
        self.ticket.take().into_iter().for_each(Ticket::fail);
    }
}
