//! The handle of a node, and its requests with retries.

use core::time::Duration;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Instant;

use super::background::Background;
use super::queues::PrefetchTimer;
use crate::driver::monitor::Monitor;
use crate::driver::service::{BackupError, Reply, Restored, Service, Setup, alone};
use crate::driver::{NodeError, StartError};
use crate::events::{EventAnswer, EventCommand, EventLog, EventQuery, EventResponse};
use crate::id::ClusterId;
use crate::replicated::{Cause, Error};

/// No attempt of a request begins later than this after the first one.
const RETRY_FOR: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(20);

/// The handle of an event store. Clones refer to the same node, which stops when the last one is dropped.
///
/// Any node of a cluster accepts any operation. The handle repeats a request for 10 s after a transient error, such as an
/// election or a full queue.
///
/// # From one node to three
/// A directory from [`open`](Self::open) belongs to node 1 of the cluster in [`Service::health`]. [`start`](Self::start) it with a
/// [`Setup`] that has these ids and an address. Start each new node with [`Setup::joining`], and add it with
/// [`Service::change_members`]. It receives all events.
#[derive(Clone, Debug)]
pub struct EventNode {
    service: Service<EventLog>,
    pauses: Arc<Monitor<Pauses>>,
    pub(super) prefetch_timer: Arc<PrefetchTimer>,
    pub(super) background: Arc<Background>,
    /// Whether this handle serves work that has a ticket, and so continues during a clean stop.
    is_for_accepted: Arc<AtomicBool>,
}

#[derive(Debug, Default)]
struct Pauses {
    is_running: bool,
    ended: u64,
}

impl EventNode {
    /// Runs a single node in `directory`, on threads and without a socket. Creates the store if the directory is missing or
    /// empty. Blocks while it reads the store.
    ///
    /// # Errors
    /// [`StartError`], also if the store is open already, or belongs to a cluster of several nodes.
    pub fn open(directory: impl AsRef<Path>) -> Result<Self, StartError> {
        fn open(directory: &Path) -> Result<EventNode, StartError> {
            alone::open(directory).map(EventNode::from)
        }
        open(directory.as_ref())
    }

    /// Prepares the empty `directory` for [`open`](Self::open), from a [backup](Service::backup) of a node or of a cluster.
    ///
    /// # Errors
    /// As [`Setup::restore`].
    pub fn restore(backup: impl AsRef<Path>, directory: impl AsRef<Path>) -> Result<Restored, BackupError> {
        fn restore(backup: &Path, directory: &Path) -> Result<Restored, BackupError> {
            alone::restore::<EventLog>(backup, directory)
        }
        restore(backup.as_ref(), directory.as_ref())
    }

    /// The setup of node 1 alone, without a socket: to [`start`](Self::start) it with other limits, or on tokio.
    #[must_use]
    pub fn single(cluster: ClusterId) -> Setup {
        alone::setup(cluster)
    }

    /// Runs a node in `directory`, which [`Setup::create`] or [`Setup::restore`] has prepared. Blocks while it reads the store.
    ///
    /// # Errors
    /// [`StartError`].
    pub fn start(setup: Setup, directory: impl AsRef<Path>) -> Result<Self, StartError> {
        fn start(setup: Setup, directory: &Path) -> Result<EventNode, StartError> {
            setup.start(directory).map(EventNode::from)
        }
        start(setup, directory.as_ref())
    }

    /// The service below: members, health, backups, and a graceful stop.
    #[must_use]
    pub const fn service(&self) -> &Service<EventLog> {
        &self.service
    }

    /// As [`Service::health`].
    #[must_use]
    pub fn health(&self) -> crate::driver::service::Health {
        self.service().health()
    }

    /// The node's counters since its start.
    #[must_use]
    pub fn metrics(&self) -> crate::driver::Metrics {
        self.service().metrics()
    }

    /// Begins the stop of [`close`](Self::close), and returns at once. Then call [`join`](Self::join).
    pub fn shutdown(&self) {
        self.service().shutdown();
    }

    /// Blocks until the node has stopped, and its directory is free.
    ///
    /// # Errors
    /// As [`close`](Self::close).
    pub fn join(&self) -> Result<(), NodeError> {
        self.service().join()
    }

    /// As [`join`](Self::join), for asynchronous code.
    ///
    /// # Errors
    /// As [`close`](Self::close).
    pub async fn join_async(&self) -> Result<(), NodeError> {
        self.service().join_async().await
    }

    /// Stops the node cleanly, and blocks until its directory can be opened again. Subscriptions end.
    ///
    /// It refuses new operations. It first finishes the pending publishes, verdicts and appends, and returns prefetched messages to
    /// their groups. That takes at most [`stop_timeout`](crate::driver::Limits::stop_timeout).
    ///
    /// # Errors
    /// [`NodeError::Unfinished`] counts the writes that may be lost, and whose replies were dropped. A write that had failed before
    /// this call is not counted. Any other [`NodeError`] means that the node has stopped because of a failure.
    pub fn close(&self) -> Result<(), NodeError> {
        self.service.shutdown();
        self.service.join()
    }
}

/// Requests with retries.
impl EventNode {
    /// A handle for the background work of producers and consumers.
    pub(super) fn for_accepted(&self) -> Self {
        Self { is_for_accepted: Arc::new(true.into()), ..self.clone() }
    }

    /// A handle for one write, which may [get a ticket](Self::mark_accepted) later.
    pub(super) fn for_one_write(&self) -> Self {
        Self { is_for_accepted: Arc::default(), ..self.clone() }
    }

    /// The work of this handle and its clones has got a ticket.
    pub(super) fn mark_accepted(&self) {
        self.is_for_accepted.store(true, Ordering::Relaxed);
    }

    fn is_for_accepted(&self) -> bool {
        self.is_for_accepted.load(Ordering::Relaxed)
    }

    /// One attempt of a write.
    pub(super) fn submit(&self, command: EventCommand) -> Reply<EventResponse> {
        if self.is_for_accepted() {
            self.service.write_accepted(command)
        } else {
            self.service.write(command)
        }
    }

    /// A command that is not idempotent is repeated only if it has not run.
    pub(super) async fn write(
        &self,
        command: &EventCommand,
        is_idempotent: bool,
    ) -> Result<EventResponse, Error> {
        self.retry(is_idempotent, &mut false, || self.submit(command.clone())).await
    }

    pub(super) async fn read(&self, query: &EventQuery) -> Result<EventAnswer, Error> {
        self.retry(true, &mut false, || self.service.read(query.clone())).await
    }

    pub(super) async fn read_local(&self, query: &EventQuery) -> Result<EventAnswer, Error> {
        let read = if self.is_for_accepted() { Service::read_accepted } else { Service::read_caught_up };
        self.retry(true, &mut false, || read(&self.service, query.clone())).await
    }

    /// Sets `is_unknown` once an attempt has an unknown outcome. Then so has every later error.
    pub(super) async fn retry<T>(
        &self,
        is_idempotent: bool,
        is_unknown: &mut bool,
        mut attempt: impl FnMut() -> Reply<T>,
    ) -> Result<T, Error> {
        let began = Instant::now();
        loop {
            let error = match attempt().await {
                Ok(result) => return Ok(result),
                Err(error) => error,
            };
            *is_unknown |= matches!(error, Error::Unknown(_));
            if !may_pass(error) || (*is_unknown && !is_idempotent) || began.elapsed() >= RETRY_FOR {
                let (Error::NotApplied(cause) | Error::Unknown(cause)) = error;
                return Err(if *is_unknown { Error::Unknown(cause) } else { error });
            }
            self.pause().await;
        }
    }

    /// Waits briefly. The executor is unknown, so a thread is the timer: one for all callers that wait together.
    pub(super) async fn pause(&self) {
        let begin = |it: &mut Pauses| (it.ended, !core::mem::replace(&mut it.is_running, true));
        let (number, is_first) = self.pauses.change(begin);
        if is_first {
            let pauses = Arc::clone(&self.pauses);
            let end = move || {
                thread::sleep(PAUSE);
                pauses.change(|it| *it = Pauses { is_running: false, ended: it.ended + 1 });
            };
            if thread::Builder::new().name("quorate-pause".into()).spawn(end.clone()).is_err() {
                end();
            }
        }
        self.pauses.until(|it| (it.ended > number).then_some(())).await;
    }
}

/// Whether another attempt at the same node may succeed.
pub(super) const fn may_pass(error: Error) -> bool {
    error.is_transient()
        && !matches!(error, Error::NotApplied(Cause::Stopped) | Error::Unknown(Cause::Stopped))
}

impl From<Service<EventLog>> for EventNode {
    fn from(service: Service<EventLog>) -> Self {
        let prefetch_timer = PrefetchTimer::new(service.drain());
        Self {
            service,
            pauses: Arc::default(),
            prefetch_timer,
            background: Arc::default(),
            is_for_accepted: Arc::default(),
        }
    }
}
