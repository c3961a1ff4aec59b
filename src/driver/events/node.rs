//! `EventNode`, the handle of a node. The decisions are made by the I/O-free state machines in
//! `core/systems/events/adapter`. This file has the loop that steps them and performs their calls.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use super::EventReply;
use super::background::Background;
use super::wakeups::Watch;
use crate::driver::adapter::retry::retry;
use crate::driver::adapter::running::{RunningNode, forward_lifecycle, forward_probes};
use crate::driver::adapter::semaphore::Permit;
use crate::driver::event_loop::error::{NodeError, StartError};
use crate::driver::runtime::lock;
use crate::driver::service::{BackupError, Reply, Restored, Service, Setup, alone};
use crate::events::{EventCommand, EventLog, EventQuery};
use crate::id::ClusterId;
use crate::internal::events::{Call, Next, Outcome, RETRY_TIMING, Stepped, attempts_of, queue_timeout};
use crate::internal::replicated::client::Attempts;
use crate::internal::versions::LAST_LEVEL_OF_VERSION_0;
use crate::raft::Index;
use crate::replicated::{Cause, Error};

/// The handle of an event store. Clones refer to the same node, which stops when the last one is dropped.
///
/// Any node of a cluster accepts any operation. The handle repeats a request for 10 s after a transient error, such as an
/// election or a full queue.
///
/// # From one node to three
/// A directory from [`open`](Self::open) belongs to node 1 of the cluster in [`Service::health`]. [`start`](Self::start) it with a
/// [`Setup`] that has these ids and an address. Start each new node with [`Setup::joining`], and add it with
/// [`Service::change_members`]. It receives all events.
///
/// # Background work
/// Each node has one task for the work that no caller waits for: batches of messages, acknowledgements, and the return of prefetched
/// messages. It runs none of your handlers, so a slow handler delays no acknowledgement. With `Setup::on_tokio` it is a task of that
/// runtime, and uses its clock. Otherwise it is a thread. It ends with the node.
///
/// # Three nodes
/// This program runs three nodes in one process, and stops the one that took the message.
///
/// ```
/// use std::net::TcpListener;
///
/// use quorate::driver::events::EventNode;
/// use quorate::driver::service::Setup;
/// use quorate::events::broker::GroupConfig;
/// use quorate::id::{ClusterId, NodeId};
///
/// fn main() -> Result<(), Box<dyn std::error::Error>> {
///     // In production, the addresses come from your configuration, and each node binds its own.
///     let ids = [1, 2, 3].map(NodeId);
///     let listeners = ids.map(|_| TcpListener::bind("127.0.0.1:0").unwrap());
///     let addresses = listeners.each_ref().map(|listener| listener.local_addr().unwrap());
///
///     let root = tempfile::tempdir()?;
///     let mut nodes = Vec::new();
///     for (id, listener) in ids.into_iter().zip(listeners) {
///         let directory = root.path().join(id.0.to_string());
///         let mut setup = Setup::new(ClusterId(1), id, ids.into_iter().zip(addresses));
///         setup.options.listener = Some(listener);
///         setup.create(&directory)?; // only before the first start
///         nodes.push(EventNode::start(setup, &directory)?);
///     }
///
///     nodes[0].declare_group("mailer", GroupConfig::new("orders/#")).wait()?;
///     nodes[0].producer().publish("orders/eu", &42_u32).wait()?;
///     nodes[0].close()?;
///
///     let delivery = nodes[1].consume::<u32>("mailer", 1).into_iter().next().unwrap()?;
///     assert_eq!(delivery.value, 42);
///     delivery.ack().wait()?;
///
///     for node in &nodes {
///         node.shutdown_now();
///     }
///     for node in &nodes {
///         let _ = node.join(); // before the directories are deleted
///     }
///     Ok(())
/// }
/// ```
#[derive(Clone, Debug)]
pub struct EventNode {
    service: Service<EventLog>,
    pub(super) background: Arc<Background>,
    /// Whether the work that uses this handle holds a ticket (see `event_loop/drain.rs`). A clean stop
    /// rejects new requests, but still serves the writes and local reads of such a handle.
    is_for_accepted: Arc<AtomicBool>,
}

impl EventNode {
    /// Runs a single node in `directory`, on threads and without a socket. Creates the store if the directory is missing or
    /// empty. Blocks while it reads the store.
    ///
    /// # Errors
    /// [`StartError`], also if the store is open already, or belongs to a cluster of several nodes.
    pub fn open(directory: impl AsRef<Path>) -> Result<Self, StartError> {
        fn open(directory: &Path) -> Result<EventNode, StartError> {
            EventNode::on(Service::open(directory)?)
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
        Setup::single(cluster)
    }

    /// Runs a node in `directory`, which [`Setup::create`] or [`Setup::restore`] has prepared. Blocks while it reads the store.
    ///
    /// # Errors
    /// [`StartError`].
    pub fn start(setup: Setup, directory: impl AsRef<Path>) -> Result<Self, StartError> {
        fn start(mut setup: Setup, directory: &Path) -> Result<EventNode, StartError> {
            // An operator keeps `max_level` this low to be able to roll back to an earlier release. That
            // release may know only version 0 of the `EventLog`, so don't let the cluster activate a newer
            // version either.
            if setup.config.max_level <= LAST_LEVEL_OF_VERSION_0 {
                setup.config.max_version = 0;
            }
            EventNode::on(setup.start(directory)?)
        }
        start(setup, directory.as_ref())
    }

    fn on(service: Service<EventLog>) -> Result<Self, StartError> {
        let background = Background::start(&service)?;
        Ok(Self { service, background, is_for_accepted: Arc::default() })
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
    pub fn metrics(&self) -> crate::driver::runtime::metrics::Metrics {
        self.service().metrics()
    }

    /// Begins the stop of [`close`](Self::close), and returns at once. Then call [`join`](Self::join).
    pub fn shutdown(&self) {
        self.service().shutdown();
    }

    /// As [`Service::shutdown_now`].
    pub fn shutdown_now(&self) {
        self.service().shutdown_now();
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
    /// this call is not counted. [`NodeError::RuntimeBlocked`] means that this call blocks the only thread of the node's runtime.
    /// Any other [`NodeError`] means that the node has stopped because of a failure.
    pub fn close(&self) -> Result<(), NodeError> {
        self.service.shutdown();
        if self.service.runtime().is_blocked(self.join_async()) {
            return Err(NodeError::RuntimeBlocked);
        }
        self.service.join()
    }
}

impl RunningNode for EventNode {
    forward_lifecycle!();
    forward_probes!();

    fn shutdown_gracefully(&self) {
        self.service.shutdown_gracefully();
    }
}

/// Running the client state machines, and performing their calls.
impl EventNode {
    /// A clone with its own `is_for_accepted` flag, for one piece of work. `has_ticket` says whether a clean
    /// stop already waits for that work. If not, the work may [get a ticket](Self::mark_accepted) later.
    pub(super) fn for_work(&self, has_ticket: bool) -> Self {
        Self { is_for_accepted: Arc::new(has_ticket.into()), ..self.clone() }
    }

    /// Records that the work using this handle and its clones now holds a ticket, so that its requests are
    /// still served during a clean stop.
    pub(super) fn mark_accepted(&self) {
        self.is_for_accepted.store(true, Ordering::Relaxed);
    }

    /// Runs a client state machine to completion, performing each call that `step` returns. `watch` is
    /// required if the machine uses `Call::Watch` and `Call::Wait`.
    pub(super) async fn run<T, E>(
        &self,
        watch: Option<&Watch>,
        mut step: impl FnMut(Outcome) -> Stepped<T, E>,
    ) -> Result<T, E> {
        let mut outcome = Outcome::Begin;
        loop {
            let call = match step(outcome)? {
                Next::Call(call) => call,
                Next::Done(result) => return Ok(result),
            };
            outcome = self.perform(call, watch).await;
        }
    }

    /// Starts a linearizable read of `query`. `answer` converts the outcome into the caller's result.
    pub(super) fn start_read<T: Send + 'static, E: Send + 'static>(
        &self,
        query: EventQuery,
        answer: fn(Outcome) -> Result<T, E>,
    ) -> EventReply<T, E> {
        let node = self.clone();
        EventReply::started(async move { answer(node.perform(Call::Read(query), None).await) })
    }

    pub(super) async fn perform(&self, call: Call, watch: Option<&Watch>) -> Outcome {
        let service = &self.service;
        let result = match call {
            Call::Write(command) => self.write(command).await,
            Call::Append(append) => Ok(Outcome::Appended(self.submit_append(append).await)),
            Call::Read(query) => self.read(|| service.read(query.clone())).await.map(Outcome::Answered),
            Call::ReadLocal(query) => {
                let has_ticket = self.is_for_accepted.load(Ordering::Relaxed);
                let read = if has_ticket { Service::read_accepted } else { Service::read_caught_up };
                self.read(|| read(service, query.clone())).await.map(Outcome::Answered)
            }
            Call::Page(page) => self.read(|| service.read_page(page)).await.map(Outcome::Page),
            Call::Watch => {
                watch.inspect(|watch| watch.begin());
                Ok(Outcome::Watching(service.applied()))
            }
            Call::Wait => {
                Ok(Outcome::Woken(if let Some(watch) = watch { watch.wait().await } else { Index(0) }))
            }
        };
        result.unwrap_or_else(Outcome::Failed)
    }

    async fn read<T>(&self, attempt: impl FnMut() -> Reply<T>) -> Result<T, Error> {
        retry(&self.background.executor, RETRY_TIMING, &mut Attempts::idempotent(), attempt).await
    }

    async fn write(&self, command: EventCommand) -> Result<Outcome, Error> {
        let mut attempts = attempts_of(&command);
        let Background { executor, refused_writes, .. } = &*self.background;
        let queued: Mutex<Option<Permit<'_>>> = Mutex::new(None);
        let attempt = || async {
            let permit = lock(&queued).take();
            if let Some(permit) = permit {
                executor.timeout(queue_timeout(permit.ahead.unwrap_or(0)), permit.turn()).await;
            }
            let has_ticket = self.is_for_accepted.load(Ordering::Relaxed);
            let write = if has_ticket { Service::write_accepted } else { Service::write };
            let result = write(&self.service, self.upgraded(command.clone())).await;
            if matches!(result, Err(Error::NotApplied(Cause::Full))) {
                *lock(&queued) = Some(refused_writes.join(1));
            } else {
                refused_writes.admit_one();
            }
            result
        };
        let response = retry(executor, RETRY_TIMING, &mut attempts, attempt).await?;
        Ok(Outcome::Written { command, response, is_in_doubt: attempts.is_in_doubt() })
    }
}

/// If the operating system cannot create a thread, the node stops, and each operation fails.
impl From<Service<EventLog>> for EventNode {
    fn from(service: Service<EventLog>) -> Self {
        let background = Background::start(&service).unwrap_or_else(|_| Background::stopped(&service));
        Self { service, background, is_for_accepted: Arc::default() }
    }
}
