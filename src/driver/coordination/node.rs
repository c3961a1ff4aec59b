//! `KeyspaceNode`: starting and stopping a node, and the clock and background tasks that locks, jobs and the
//! other recipes use.

use core::fmt;
use core::time::Duration;
use std::path::Path;
use std::sync::Arc;

use super::admission::{LargeWrites, WIDTH};
use super::backlog::Backlog;
use super::leases::Renewal;
use super::session::Sessions;
use super::watch::Watches;
use crate::coordination::UnixMillis;
use crate::coordination::keyspace::Keyspace;
use crate::driver::adapter::running::{RunningNode, forward_lifecycle, forward_probes};
use crate::driver::adapter::semaphore::Semaphore;
use crate::driver::event_loop::error::{NodeError, StartError};
use crate::driver::runtime::monitor::{Monitor, block_for};
use crate::driver::runtime::{Executor, OnDrop, Runtime, Sleep};
use crate::driver::service::{BackupError, Condition, Restored, Service, Setup, alone};
use crate::internal::coordination::RenewalQueue;
use crate::internal::replicated::client::SessionClient;
use crate::time::Time;

/// For a node that wraps an existing service, both the retry timeout and the longest idle time of a session.
/// It is three times the default `request_timeout`, and a quarter of the default session timeout.
const DEFAULT_PATIENCE: Duration = Duration::from_secs(15);

/// The handle of a running replica of a [`Keyspace`]. Clones refer to the same node, which stops when the last one is dropped.
///
/// Any node serves any request. Reads are linearizable. A request is [retried](Self::with_retry_timeout) across elections, and a
/// write still runs at most once.
#[derive(Clone)]
pub struct KeyspaceNode {
    pub(super) shared: Arc<Shared>,
    pub(super) retry_timeout: Duration,
    /// The node stops when the last `Owner` is dropped. Background tasks hold clones with `None` here,
    /// because they would otherwise keep the node alive for ever.
    owner: Option<Arc<Owner>>,
}

pub(super) struct Shared {
    pub(super) service: Service<Keyspace>,
    pub(super) executor: Arc<Executor>,
    pub(super) sessions: Monitor<Sessions>,
    pub(super) renewals: Monitor<RenewalQueue<Renewal>>,
    pub(super) watches: Monitor<Watches>,
    pub(super) writes: Semaphore,
    pub(super) large_writes: LargeWrites,
    pub(super) reads: Semaphore,
    pub(super) local_reads: Semaphore,
    pub(super) backlog: Monitor<Backlog>,
}

struct Owner(Arc<Executor>);

impl Drop for Owner {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl KeyspaceNode {
    /// Runs a cluster of one node on threads, with its data in `directory`. A missing or empty directory gets a new keyspace.
    /// The node has no socket. To add nodes later, [`start`](Self::start) it with an address, as node 1 of the cluster in
    /// [`Service::health`].
    ///
    /// It uses real time. For a test on a paused tokio clock, pass `setup.on_tokio()` to `start`.
    ///
    /// # Errors
    /// [`StartError`], for example if another process uses the directory.
    pub fn open(directory: impl AsRef<Path>) -> Result<Self, StartError> {
        fn open(directory: &Path) -> Result<KeyspaceNode, StartError> {
            KeyspaceNode::new(Service::open(directory)?, Runtime::Threads)
        }
        open(directory.as_ref())
    }

    /// Prepares the empty `directory` for [`open`](Self::open), from a [backup](Service::backup) of a node or of a cluster.
    ///
    /// # Errors
    /// As [`Setup::restore`].
    pub fn restore(backup: impl AsRef<Path>, directory: impl AsRef<Path>) -> Result<Restored, BackupError> {
        fn restore(backup: &Path, directory: &Path) -> Result<Restored, BackupError> {
            alone::restore::<Keyspace>(backup, directory)
        }
        restore(backup.as_ref(), directory.as_ref())
    }

    /// Starts a node of a cluster, on the runtime of `setup`. Its store must have been [created](Setup::create) or
    /// [restored](Setup::restore) in `directory`.
    ///
    /// # Errors
    /// [`StartError`].
    pub fn start(setup: Setup, directory: impl AsRef<Path>) -> Result<Self, StartError> {
        Self::launch(setup, directory.as_ref())
    }

    fn launch(setup: Setup, directory: &Path) -> Result<Self, StartError> {
        let runtime = setup.options.runtime.clone();
        let max_idle = Duration::from_millis(setup.config.sessions.timeout_ms.into()) / 4;
        let retry_timeout = setup.config.request_timeout.saturating_mul(3);
        let client = SessionClient::new(max_idle).with_max_responses(setup.config.sessions.max_responses);
        Self::wrap(setup.start(directory)?, &runtime, client, retry_timeout)
    }

    /// Wraps a running service, and starts one more task on `runtime`. The service's sessions must last at least 30 s, and
    /// should have the default `max_responses`. For other limits, use [`start`](Self::start).
    ///
    /// # Errors
    /// [`StartError::Io`], if no thread can be started.
    #[allow(clippy::needless_pass_by_value, reason = "the signature is released")]
    pub fn new(service: Service<Keyspace>, runtime: Runtime) -> Result<Self, StartError> {
        Self::wrap(service, &runtime, SessionClient::new(DEFAULT_PATIENCE), DEFAULT_PATIENCE)
    }

    fn wrap(
        service: Service<Keyspace>,
        runtime: &Runtime,
        client: SessionClient,
        retry_timeout: Duration,
    ) -> Result<Self, StartError> {
        let executor = Executor::start(runtime, "quorate-keyspace")?;
        let owner = Some(Arc::new(Owner(Arc::clone(&executor))));
        let shared = Arc::new(Shared {
            service,
            executor,
            sessions: Monitor::new(Sessions::new(client)),
            renewals: Monitor::default(),
            watches: Monitor::default(),
            writes: Semaphore::new(WIDTH),
            large_writes: LargeWrites::new(),
            reads: Semaphore::new(WIDTH),
            local_reads: Semaphore::new(WIDTH),
            backlog: Monitor::default(),
        });
        let node = Self { shared, retry_timeout, owner };
        node.spawn_with(Self::send_renewals, Self::close_renewals);
        node.spawn_with(Self::feed_watchers, Self::close_watchers);
        node.spawn_with(
            |node| async move { _ = node.service().join_async().await },
            |node| node.shared.executor.close(),
        );
        Ok(node)
    }

    /// A handle of the same node whose requests begin no further attempt after `timeout`. One attempt takes at most
    /// [`request_timeout`](crate::replicated::Config::request_timeout). The default is three times that. In a burst, a request
    /// first waits for its turn, at most for a third of `timeout`.
    ///
    /// A write that puts more than 1 KiB also waits while its node has too many bytes in flight, so that a burst does not delay the
    /// renewals of locks. The limit is a little more than the node has written in the last one or two seconds, and at least 512 KiB.
    /// Such a write waits for at most four thirds of `timeout`, and is then sent anyway.
    #[must_use]
    pub fn with_retry_timeout(&self, timeout: Duration) -> Self {
        Self { retry_timeout: timeout, ..self.clone() }
    }

    /// The replica: its health, members and backups.
    #[must_use]
    pub fn service(&self) -> &Service<Keyspace> {
        &self.shared.service
    }

    /// As [`Service::health`].
    #[must_use]
    pub fn health(&self) -> crate::driver::service::Health {
        let mut health = self.service().health();
        // A stop first waits for unsent writes and clean-ups, and only then stops the service. The service
        // still reports itself as ready during that time, so override it.
        if health.is_ready() && self.has_stop_begun() {
            health.condition = Condition::Stopping;
        }
        health
    }

    /// The node's counters since its start.
    #[must_use]
    pub fn metrics(&self) -> crate::driver::runtime::metrics::Metrics {
        self.service().metrics()
    }

    /// Begins the stop of [`close`](Self::close), and returns at once. Then call [`join`](Self::join).
    pub fn shutdown(&self) {
        let (for_writes, in_all) = self.begin_stop();
        let finish = |node: Self| async move {
            let deadline = node.now().after(in_all);
            node.timeout(for_writes, node.writes_sent()).await;
            node.timeout(deadline.since(node.now()), node.cleaned_up()).await;
        };
        self.spawn_with(finish, |node| node.service().shutdown_gracefully());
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

    /// Stops the node [gracefully](Service::shutdown_gracefully), and blocks until its directory is free. A drop does not wait.
    ///
    /// First it lets the callers of begun writes send them, and releases the guards, registrations and leases that were dropped. Those
    /// that still exist end after their TTL. Calls that wait for a lock leave its queue as if they were dropped, and fail with
    /// [`Stopped`](crate::replicated::Cause::Stopped). All this takes at most a third of the [retry timeout](Self::with_retry_timeout).
    /// Without a quorum, that is 5 s by default.
    ///
    /// # Errors
    /// [`NodeError`], if the node had stopped because of a failure. [`NodeError::RuntimeBlocked`], if this call blocks the only thread of
    /// the node's runtime: there, use [`shutdown`](Self::shutdown) and [`join_async`](Self::join_async).
    pub fn close(&self) -> Result<(), NodeError> {
        if self.service().runtime().is_blocked(self.join_async()) {
            self.shutdown();
            return Err(NodeError::RuntimeBlocked);
        }
        let (for_writes, in_all) = self.begin_stop();
        let deadline = self.now().after(in_all);
        block_for(for_writes, self.writes_sent());
        block_for(deadline.since(self.now()), self.cleaned_up());
        self.service().shutdown_gracefully();
        let result = self.service().join();
        self.shared.executor.close();
        result
    }
}

impl RunningNode for KeyspaceNode {
    forward_lifecycle!();
    forward_probes!();
}

/// Time and background work, for recipes.
impl KeyspaceNode {
    /// The monotonic clock of this node.
    pub(super) fn now(&self) -> Time {
        self.shared.executor.now()
    }

    pub(super) fn wall_time(&self) -> UnixMillis {
        wall_time(&self.shared.executor)
    }

    /// Sleeps until `at`. Once the node [is stopped](Self::is_stopped), every sleep returns immediately.
    pub(super) fn sleep_until(&self, at: Time) -> Sleep {
        self.shared.executor.sleep_until(at)
    }

    pub(super) fn sleep(&self, duration: Duration) -> Sleep {
        self.sleep_until(self.now().after(duration))
    }

    /// Awaits `future`. Returns `None` if `timeout` passes first, or if the node is stopped.
    pub(super) async fn timeout<F: Future>(&self, timeout: Duration, future: F) -> Option<F::Output> {
        self.shared.executor.timeout(timeout, future).await
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.shared.executor.is_closed()
    }

    /// Runs `job` on the node's one background task, so it must not block. It is dropped when the node stops.
    pub(super) fn spawn(&self, job: impl Future<Output = ()> + Send + 'static) {
        self.shared.executor.spawn(job);
    }

    /// Runs a job that does not keep the node alive, and calls `at_end` when it has ended or is dropped.
    pub(super) fn spawn_with<F>(&self, job: impl FnOnce(Self) -> F, at_end: fn(&Self))
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let job = job(self.background());
        let node = self.background();
        let guard = OnDrop(move || at_end(&node));
        self.spawn(async move {
            job.await;
            drop(guard);
        });
    }

    /// A handle that does not keep the node alive.
    pub(super) fn background(&self) -> Self {
        Self { shared: Arc::clone(&self.shared), retry_timeout: self.retry_timeout, owner: None }
    }
}

pub(super) fn wall_time(executor: &Executor) -> UnixMillis {
    UnixMillis(0).after(executor.runtime().wall_time())
}

impl fmt::Debug for KeyspaceNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut node = f.debug_struct("KeyspaceNode");
        node.field("service", self.service()).field("is_owner", &self.owner.is_some()).finish_non_exhaustive()
    }
}
