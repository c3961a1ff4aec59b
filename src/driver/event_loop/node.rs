//! Starts and stops a node, and provides the application's interface to it: [`Handle`] and [`Notices`].

use core::fmt;
use core::time::Duration;
use std::io;
use std::sync::Arc;

use super::backpressure::Backpressure;
use super::disk::{self, DiskState, Job, Jobs};
use super::drain::Drain;
use super::error::{NodeError, RequestError, StartError};
use super::inbox::{Inbox, Stop};
use super::stepper::{NoticeHandler, Outlet, Stepper};
use super::{Commons, Driven, EventLoop, LoopHandle, Runnable};
use crate::driver::network::Network;
use crate::driver::network::endpoint::Endpoint;
use crate::driver::network::options::Options;
use crate::driver::network::peer::Dialect;
use crate::driver::network::peers::{Directory, Peers};
use crate::driver::runtime::limits::Limits;
use crate::driver::runtime::log::LogQueue;
use crate::driver::runtime::metrics::{Counters, Metrics};
use crate::driver::runtime::monitor::{Channel, Monitor, block_for, block_on};
use crate::driver::runtime::{Runtime, Tasks, spawn_thread};
use crate::driver::store::Store;
use crate::driver::store::gauge::Gauge;
use crate::durable::Recover;
use crate::id::NodeId;
use crate::machine::{Machine, Origin};
use crate::time::Time;

/// Recovers a machine from `store` and runs it. `applied` is the last position that the application has applied
/// durably: see [`Recover::recover`].
///
/// # Errors
/// [`StartError`]. The store is then closed.
pub fn start<Mc, S>(
    options: Options,
    config: Mc::Config,
    applied: u64,
    store: S,
) -> Result<(Handle<Mc>, Notices<Mc>), StartError>
where
    Mc: Driven + Recover,
    S: Store<Mc::Cell, Mc::Entry> + 'static,
{
    let machine = Mc::recover(config, &store, applied)?;
    start_recovered(options, machine, store)
}

/// Runs a machine that was recovered from `store`. A new machine needs a new store.
///
/// # Errors
/// [`StartError`]. The store is then closed.
pub fn start_recovered<Mc, S>(
    options: Options,
    machine: Mc,
    store: S,
) -> Result<(Handle<Mc>, Notices<Mc>), StartError>
where
    Mc: Driven,
    S: Store<Mc::Cell, Mc::Entry> + 'static,
{
    let handle = launch(options, machine, store, Queueing)?;
    let notices = Notices { shared: Arc::clone(&handle.shared) };
    Ok((handle, notices))
}

/// Runs a machine whose notices go to `application`.
pub(in crate::driver) fn launch<Mc: Driven>(
    options: Options,
    machine: Mc,
    store: impl Store<Mc::Cell, Mc::Entry> + 'static,
    handler: impl NoticeHandler<Mc>,
) -> Result<Handle<Mc>, StartError> {
    launch_gauged(options, machine, store, handler, None)
}

/// Like [`launch`]. With a `gauge`, the disk thread also measures the used and free space.
pub(in crate::driver) fn launch_gauged<Mc: Driven>(
    mut options: Options,
    machine: Mc,
    store: impl Store<Mc::Cell, Mc::Entry> + 'static,
    handler: impl NoticeHandler<Mc>,
    gauge: Option<Gauge>,
) -> Result<Handle<Mc>, StartError> {
    let me = options.identity.node;
    let loop_handle = LoopHandle::new(&options.runtime);
    let dialect = Dialect { capabilities: Mc::CAPABILITIES, for_peer: Mc::for_peer };
    let network = Network::new(&mut options, dialect, loop_handle.on_panic()).map_err(StartError::Options)?;
    let shared = Shared::new(&network, &loop_handle, Arc::default(), &options.limits);
    let disk = Arc::new(Jobs::new());
    let store_closed = Arc::new(Channel::<()>::new());
    spawn_thread(format!("{me}-disk"), {
        let jobs = Arc::clone(&disk);
        let node = Arc::clone(&shared);
        let network = Arc::clone(&network);
        let store_closed = Arc::clone(&store_closed);
        let limits = options.limits.clone();
        move || {
            #[cfg(feature = "tracing")]
            let _span = tracing::info_span!("quorate", task = format!("{me}-disk")).entered();
            disk::work(store, &jobs, &node.inbox, &node.counters, &node.disk, &limits, gauge);
            store_closed.close();
            // If the store has failed, the event loop may still be running. Discard its jobs until it closes
            // the channel, so that we publish the outcome only after it has stopped.
            while block_on(jobs.pop()).is_some() {}
            network.close();
            let outcome = node.conclude();
            // Flush the log before we publish the outcome, because the process may exit as soon as `join`
            // returns.
            LogQueue::flush_all();
            node.publish_outcome(outcome);
            node.inbox.loop_handle.finish();
        }
    })?;
    let outlet =
        Box::new(Direct { peers: Arc::clone(&network.peers), disk, runtime: options.runtime.clone() });
    Stepper::start(machine, Arc::clone(&shared), Box::new(handler), outlet, &options.limits);
    let alone = Box::new(Alone(Arc::clone(&loop_handle)));
    let event_loop = EventLoop::new(loop_handle, options.runtime.clone(), Duration::ZERO, alone);
    let connected = network.connect(options, Arc::clone(&shared.inbox) as _);
    if let Err(error) = connected.and_then(|()| network.tasks.spawn(me.to_string(), None, event_loop.run())) {
        // Wait until the store is closed, so that the caller can open it again. Don't wait for the other
        // tasks, because on tokio they may need this very thread to finish.
        block_on(store_closed.pop());
        return Err(error.into());
    }
    Ok(Handle { shared })
}

/// For a node with a single machine: stops the event loop when that machine stops.
struct Alone(Arc<LoopHandle>);

impl Commons for Alone {
    fn retire(&mut self, _runnable: Box<dyn Runnable>) {
        self.0.stop(Stop::Requested);
    }
}

/// Sends a plain node's messages and disk jobs directly, without the batching of a host. Dropping it closes
/// the disk thread's channel, and that thread then completes the shutdown.
struct Direct<M, V, E> {
    peers: Arc<Peers<M>>,
    disk: Arc<Jobs<V, E>>,
    runtime: Runtime,
}

impl<M: Send, V: Send, E: Send + Sync> Outlet<M, V, E> for Direct<M, V, E> {
    fn send(&mut self, to: NodeId, message: M, origin: Option<Origin>, is_urgent: bool) {
        self.peers.send(to, [message], origin, is_urgent);
    }

    fn submit(&mut self, job: Job<V, E>) {
        // The queue needs no limit: only one batch is written at a time, and the machine limits its own
        // loads.
        self.disk.push((job, self.runtime.hold_clock()), usize::MAX);
    }
}

impl<M, V, E> Drop for Direct<M, V, E> {
    fn drop(&mut self) {
        // Stop the connections now, and not when the disk thread finishes. The disk may hang, and peers would
        // meanwhile take this node to be alive.
        self.peers.stop();
        self.disk.close();
    }
}

/// The state that the handles and the tasks share.
pub(in crate::driver) struct Shared<Mc: Machine> {
    pub(in crate::driver) inbox: Arc<Inbox<Mc>>,
    pub(in crate::driver) drain: Arc<Drain>,
    pub(in crate::driver) backpressure: Backpressure,
    pub(in crate::driver) counters: Arc<Counters>,
    pub(in crate::driver) disk: Arc<DiskState>,
    pub(in crate::driver) peers: Arc<dyn Directory>,
    #[allow(dead_code, reason = "only some applications start tasks")]
    pub(in crate::driver) tasks: Arc<Tasks>,
    notices: Channel<Mc::Notice>,
    pub(in crate::driver) outcome: Monitor<Option<Result<(), NodeError>>>,
}

impl<Mc: Driven> Shared<Mc> {
    pub(in crate::driver) fn new<M: serde::Serialize + Send + 'static>(
        network: &Network<M>,
        loop_handle: &Arc<LoopHandle>,
        disk: Arc<DiskState>,
        limits: &Limits,
    ) -> Arc<Self> {
        let inbox = Arc::new(Inbox::new(Arc::clone(loop_handle), limits));
        Arc::new(Self {
            drain: Drain::new(&inbox, limits.stop_timeout),
            inbox,
            backpressure: Backpressure::new(limits.notices),
            counters: Arc::clone(&network.counters),
            disk,
            peers: Arc::clone(&network.peers) as _,
            tasks: Arc::clone(&network.tasks),
            notices: Channel::new(),
            outcome: Monitor::default(),
        })
    }

    /// The time of the machine.
    pub(in crate::driver) fn now(&self) -> Time {
        self.inbox.loop_handle.now()
    }

    /// Publishes the outcome of a group that has stopped.
    pub(in crate::driver) fn finish(&self) {
        self.publish_outcome(self.conclude());
    }

    /// Logs and returns the outcome of a node that has stopped.
    fn conclude(&self) -> Result<(), NodeError> {
        let count = self.drain.finish();
        let failure = match self.inbox.failure() {
            // Shutting down the runtime during a requested stop merely cuts that stop short, so it is not a
            // failure.
            Some(NodeError::RuntimeStopped) if self.drain.is_stopping() => None,
            failure => failure,
        };
        let failure = failure.or((count > 0).then_some(NodeError::Unfinished { count }));
        match &failure {
            Some(error) => event!(error, "stopped: {error}"),
            None => event!(info, "stopped"),
        }
        failure.map_or(Ok(()), Err)
    }

    fn publish_outcome(&self, outcome: Result<(), NodeError>) {
        self.outcome.change(|published| *published = Some(outcome));
        // Close the queue last, so that `join` can already return the reason when the application sees the
        // notices end.
        self.notices.close();
    }
}

/// Queues all notices for [`Notices`].
struct Queueing;

impl<Mc: Driven> NoticeHandler<Mc> for Queueing {
    fn on_notice(&mut self, notice: Mc::Notice, node: &Shared<Mc>) {
        node.backpressure.notice_sent();
        // Backpressure bounds this queue: no notice is dropped.
        node.notices.push(notice, usize::MAX);
    }

    /// A bare machine has no adapter and so no clean stop: each stop is like a crash.
    fn repairs_before_stop(&self) -> bool {
        false
    }
}

/// The application's handle to a running node. Clones refer to the same node.
///
/// Dropping all handles does not stop the node; dropping its [`Notices`] does.
pub struct Handle<Mc: Machine> {
    pub(in crate::driver) shared: Arc<Shared<Mc>>,
}

impl<Mc: Machine> Clone for Handle<Mc> {
    fn clone(&self) -> Self {
        Self { shared: Arc::clone(&self.shared) }
    }
}

impl<Mc: Machine> fmt::Debug for Handle<Mc> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handle").field("metrics", &self.metrics()).finish_non_exhaustive()
    }
}

impl<Mc: Driven> Handle<Mc> {
    /// Sends a request to the machine; never blocks. If the machine answers, the answer arrives as a notice. An
    /// accepted request may be lost if the node stops before the answer, as in a crash.
    ///
    /// # Errors
    /// [`RequestError`], which returns the request. The machine did not receive it.
    pub fn request(&self, request: Mc::Request) -> Result<(), RequestError<Mc::Request>> {
        let taken = if self.shared.backpressure.is_busy() && !self.shared.inbox.is_stopping() {
            Err(RequestError::Full(request))
        } else {
            self.shared.inbox.request(request)
        };
        if matches!(taken, Err(RequestError::Full(_))) {
            self.shared.counters.requests_busy.increment();
        }
        taken
    }

    /// Adds `peer` with this `address`, or changes its address; messages that are queued for the old address
    /// may be lost. Has no effect if the node has stopped, or if `peer` is the node itself.
    ///
    /// # Errors
    /// The operating system could not create a thread.
    pub fn set_peer(&self, peer: NodeId, address: impl Into<Endpoint>) -> Result<(), io::Error> {
        self.shared.peers.set(peer, &address.into())
    }

    /// Removes `peer`. Messages to it are dropped, and its next frame closes its connection.
    pub fn remove_peer(&self, peer: NodeId) {
        self.shared.peers.remove(peer);
    }
}

impl<Mc: Machine> Handle<Mc> {
    /// The node's counters since its start.
    #[must_use]
    pub fn metrics(&self) -> Metrics {
        self.shared.counters.snapshot()
    }

    /// Stops the node; returns at once. For the machine this is a crash: records that are not durable and requests
    /// without an answer are lost.
    pub fn shutdown(&self) {
        // This waits only for work that an adapter has registered with a ticket. A bare machine has none, so
        // it stops immediately.
        self.shared.drain.begin();
    }

    /// Stops the node without waiting for the work of its adapter.
    pub(in crate::driver) fn shutdown_now(&self) {
        self.shared.drain.stop_now();
    }

    #[allow(dead_code, reason = "only some adapters start tasks")]
    pub(in crate::driver) fn runtime(&self) -> &Runtime {
        &self.shared.tasks.runtime
    }

    /// The work that an adapter has accepted.
    #[allow(dead_code, reason = "only adapters have such work")]
    pub(in crate::driver) fn drain(&self) -> &Arc<Drain> {
        &self.shared.drain
    }

    /// Blocks until the node has stopped: all tasks have ended, and the sockets and the store are closed.
    ///
    /// # Errors
    /// [`NodeError`], if the node stopped because of a failure.
    pub fn join(&self) -> Result<(), NodeError> {
        block_on(self.join_async())
    }

    /// As [`join`](Self::join), for asynchronous code.
    ///
    /// # Errors
    /// [`NodeError`], if the node stopped because of a failure.
    pub async fn join_async(&self) -> Result<(), NodeError> {
        self.shared.outcome.until(|outcome| outcome.clone()).await
    }
}

/// The notices from the node to the application, in order. Dropping this stops the node: an application that no
/// longer receives them cannot keep the promises that the node makes to others.
///
/// **Backpressure.** The node never waits for the application. When more than half of
/// [`Limits::notices`](crate::driver::Limits::notices) wait here, requests are refused. At the full limit the node also stops
/// reading messages, until the application has caught up to half. Inputs that the node had already taken may exceed
/// the limit.
pub struct Notices<Mc: Machine> {
    shared: Arc<Shared<Mc>>,
}

impl<Mc: Machine> fmt::Debug for Notices<Mc> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Notices").finish_non_exhaustive()
    }
}

impl<Mc: Machine> Notices<Mc> {
    /// Waits for the next notice. `None` once the node has stopped and all notices were received.
    #[must_use]
    pub fn recv(&self) -> Option<Mc::Notice> {
        block_on(self.recv_async())
    }

    /// As [`recv`](Self::recv), for asynchronous code. No notice is lost if the future is dropped.
    pub async fn recv_async(&self) -> Option<Mc::Notice> {
        let notice = self.shared.notices.pop().await?;
        if self.shared.backpressure.notice_received() {
            self.shared.inbox.wake();
        }
        Some(notice)
    }

    /// The next notice, or `None` if there is none now.
    ///
    /// # Errors
    /// [`Stopped`] once the node has stopped and all notices were received.
    pub fn try_recv(&self) -> Result<Option<Mc::Notice>, Stopped> {
        self.recv_timeout(Duration::ZERO)
    }

    /// Waits for the next notice, at most for `timeout`; `None` if there was none.
    ///
    /// # Errors
    /// [`Stopped`] once the node has stopped and all notices were received.
    pub fn recv_timeout(&self, timeout: Duration) -> Result<Option<Mc::Notice>, Stopped> {
        block_for(timeout, self.recv_async()).map(|notice| notice.ok_or(Stopped)).transpose()
    }

    /// An iterator over the notices. It blocks for each, and ends once the node has stopped.
    pub fn iter(&self) -> impl Iterator<Item = Mc::Notice> {
        core::iter::from_fn(|| self.recv())
    }
}

impl<Mc: Machine> Drop for Notices<Mc> {
    fn drop(&mut self) {
        self.shared.inbox.stop(Stop::Requested);
    }
}

/// The node has stopped. [`Handle::join`] returns the reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(clippy::exhaustive_structs, reason = "it has no data")]
#[error("the node has stopped")]
pub struct Stopped;
