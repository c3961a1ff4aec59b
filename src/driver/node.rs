//! Starts and stops a node, and provides the application's interface to it: [`Handle`] and [`Notices`].

use core::fmt;
use core::time::Duration;
use std::io;
use std::net::SocketAddr;
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Instant;

use super::Driven;
use super::backpressure::Backpressure;
use super::disk;
use super::endpoint::Endpoint;
use super::error::{NodeError, RequestError, StartError};
use super::inbox::{Inbox, Stop};
use super::listener::{Accepting, Listener};
use super::lock;
use super::metrics::{Counters, Metrics};
use super::monitor::{Channel, Monitor, block_for, block_on};
use super::options::Options;
use super::peer::Adapter;
use super::peers::Peers;
use super::rng::Rng;
use super::runtime::Tasks;
use super::slots::Slots;
use super::stepper::{Application, Stepper};
use super::store::Store;
use crate::config::ConfigError;
use crate::durable::Recover;
use crate::id::NodeId;
use crate::ledger::Ledger;
use crate::machine::{Capabilities, Codec, Machine};
use crate::time::Time;
use crate::wire::frame::Expected;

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
pub(super) fn launch<Mc: Driven>(
    options: Options,
    machine: Mc,
    store: impl Store<Mc::Cell, Mc::Entry> + 'static,
    application: impl Application<Mc>,
) -> Result<Handle<Mc>, StartError> {
    launch_gauged(options, machine, store, application, None)
}

/// As [`launch`], and measures the space on the disk.
pub(super) fn launch_gauged<Mc: Driven>(
    mut options: Options,
    machine: Mc,
    store: impl Store<Mc::Cell, Mc::Entry> + 'static,
    application: impl Application<Mc>,
    gauge: Option<super::gauge::Gauge>,
) -> Result<Handle<Mc>, StartError> {
    let me = options.identity.node;
    if options.peer_endpoints().contains_key(&me) {
        let problem = format!("contains {me}, this node itself: remove it");
        return Err(StartError::Options(ConfigError { field: "peers", problem }));
    }
    #[cfg(feature = "tls")]
    options.tls.iter().try_for_each(|tls| tls.validate(options.identity)).map_err(StartError::Options)?;
    options.limits.keep_alive = options.limits.keep_alive.max(Duration::from_millis(1));
    let shared = Arc::new(Shared::new(&options));
    let (disk, jobs) = channel();
    let (node, load_bytes) = (Arc::clone(&shared), options.limits.load_bytes);
    let (store_open, store_closed) = channel::<()>();
    thread::Builder::new().name(format!("{me}-disk")).spawn(move || {
        #[cfg(feature = "tracing")]
        let _span = tracing::info_span!("quorate", task = thread::current().name()).entered();
        disk::work(store, &jobs, &node.inbox, &node.counters, load_bytes, gauge);
        drop(store_open);
        node.finish();
    })?;
    let stepper = Stepper {
        me,
        machine,
        ledger: Ledger::new(me),
        shared: Arc::clone(&shared),
        application: Box::new(application),
        disk,
        rng: Rng::new(),
        origin: Instant::now(),
        codec: Codec::wire(options.limits.message_bytes as usize),
        batch_records: options.limits.batch_records,
        batch: None,
        record_buffer: Vec::new(),
        timers_checked: Time::ZERO,
        intake: true,
    };
    let started =
        shared.connect(options).and_then(|()| shared.tasks.spawn(me.to_string(), None, stepper.run()));
    if let Err(error) = started {
        // Do not wait for the tasks as well: on tokio they may need this very thread.
        let _ = store_closed.recv();
        return Err(error.into());
    }
    Ok(Handle { shared })
}

/// The state that the handles and the tasks share.
pub(super) struct Shared<Mc: Machine> {
    pub(super) inbox: Arc<Inbox<Mc>>,
    pub(super) backpressure: Backpressure,
    pub(super) counters: Arc<Counters>,
    pub(super) peers: Arc<Peers<Mc::Message>>,
    pub(super) tasks: Arc<Tasks>,
    accepting: Mutex<Option<Accepting>>,
    /// The thread that reloads certificates runs until this is dropped.
    #[cfg(feature = "tls")]
    reloading: Mutex<Option<std::sync::mpsc::Sender<()>>>,
    notices: Channel<Mc::Notice>,
    outcome: Monitor<Option<Result<(), NodeError>>>,
}

impl<Mc: Driven> Shared<Mc> {
    fn new(options: &Options) -> Self {
        let Options { identity, limits, runtime, .. } = options;
        let counters = Arc::new(Counters::new(*identity));
        let inbox = Arc::new(Inbox::new(limits.messages_in, limits.requests));
        let stopped = Arc::clone(&inbox);
        let tasks =
            Tasks::new(runtime.clone(), move |role| stopped.stop(Stop::Failed(NodeError::Panicked(role))));
        let adapter: Adapter<_> = (Mc::CAPABILITIES != Capabilities::NONE).then_some(Mc::for_peer);
        let peers = Peers::new(options, adapter, Arc::clone(&counters), Arc::clone(&tasks));
        Self {
            inbox,
            backpressure: Backpressure::new(limits.notices),
            counters,
            peers: Arc::new(peers),
            tasks,
            accepting: Mutex::default(),
            #[cfg(feature = "tls")]
            reloading: Mutex::default(),
            notices: Channel::new(),
            outcome: Monitor::default(),
        }
    }

    /// Starts the tasks of the network.
    fn connect(&self, options: Options) -> io::Result<()> {
        options.peer_endpoints().iter().try_for_each(|(peer, endpoint)| self.peers.set(*peer, endpoint))?;
        #[cfg(feature = "tls")]
        if let Some(tls) = options.tls {
            *lock(&self.reloading) = Some(tls.watch(options.on_link_error.clone())?);
        }
        let Options { identity, listener, limits, on_undeliverable, on_link_error, .. } = options;
        let state = Listener {
            expected: Expected {
                cluster: identity.cluster,
                receiver: identity.node,
                max_body: limits.message_bytes,
            },
            slots: Slots::new(&limits),
            limits,
            counters: Arc::clone(&self.counters),
            inbox: Arc::clone(&self.inbox),
            peers: Arc::clone(&self.peers),
            on_undeliverable,
            on_link_error,
            tasks: Arc::clone(&self.tasks),
        };
        *lock(&self.accepting) = listener.map(|listener| state.start(listener)).transpose()?;
        Ok(())
    }

    /// Waits for the tasks of a stopping node, and publishes the outcome. The disk thread does this, because it outlives a runtime
    /// that shuts down.
    fn finish(&self) {
        if let Some(accepting) = lock(&self.accepting).take() {
            accepting.stop();
        }
        #[cfg(feature = "tls")]
        lock(&self.reloading).take();
        self.tasks.join();
        let failure = self.inbox.failure();
        match &failure {
            Some(error) => event!(error, "stopped: {error}"),
            None => event!(info, "stopped"),
        }
        self.outcome.change(|outcome| *outcome = Some(failure.map_or(Ok(()), Err)));
        // Close the queue last: when the application sees its end, `join` already returns the reason.
        self.notices.close();
    }
}

/// Queues all notices for [`Notices`].
struct Queueing;

impl<Mc: Driven> Application<Mc> for Queueing {
    fn on_notice(&mut self, notice: Mc::Notice, node: &Shared<Mc>) {
        node.backpressure.notice_sent();
        // Backpressure bounds this queue: no notice is dropped.
        node.notices.push(notice, usize::MAX);
    }
}

/// The application's handle to a running node. Clones refer to the same node.
///
/// Dropping all handles does not stop the node; dropping its [`Notices`] does.
pub struct Handle<Mc: Machine> {
    shared: Arc<Shared<Mc>>,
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

    /// Adds `peer` with the address `socket`, or changes its address; messages that are queued for the old address
    /// may be lost. Has no effect if the node has stopped, or if `peer` is the node itself.
    ///
    /// # Errors
    /// The operating system could not create a thread.
    pub fn set_peer(&self, peer: NodeId, socket: SocketAddr) -> Result<(), io::Error> {
        self.set_peer_endpoint(peer, socket.into())
    }

    /// As [`set_peer`](Self::set_peer), also for a host name.
    ///
    /// # Errors
    /// The operating system could not create a thread.
    pub fn set_peer_endpoint(&self, peer: NodeId, endpoint: Endpoint) -> Result<(), io::Error> {
        self.shared.peers.set(peer, &endpoint)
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
        self.shared.inbox.stop(Stop::Requested);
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
/// [`Limits::notices`](super::Limits::notices) wait here, requests are refused. At the full limit the node also stops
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
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "it has no data")]
pub struct Stopped;

impl fmt::Display for Stopped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the node has stopped")
    }
}

impl core::error::Error for Stopped {}
