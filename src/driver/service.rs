//! A replicated service: runs a [`StateMachine`] on Raft, with linearizable writes and reads through any node.
//!
//! # Start here
//! 1. Implement [`StateMachine`] for your state.
//! 2. List the nodes in a [`Setup`]. Call [`Setup::create`] once in the life of a node, and [`Setup::start`] at each start. That
//!    runs a [`Replica`](crate::replicated::Replica) on either [runtime](super::Runtime). For one node, [`Service::open`] does both.
//! 3. Call [`Service::write`] and [`Service::read`]. Each request is submitted at once and returns a [`Reply`]: `.await` it, or block
//!    with [`.wait()`](Reply::wait).
//!
//! [`docs/guides/service.md`] builds an HTTP service, and [`docs/operate/operating.md`] is the runbook. [`docs/guides/disk.md`] replicates a database.
//!
//! | later, to | use |
//! |---|---|
//! | call the service from a process that is not a member | [`Service::serve_clients`], [`Client`] |
//! | repeat a write safely | [`Session`], [`CommandGuard`] |
//! | work only at the leader | [`Leadership`] |
//! | monitor a node | [`Health`], [`Condition`], [`Event`] |
//! | add and replace nodes | [`Service::change_members`], [`Member`], [`Location`] |
//! | back up, restore, and inspect a store | [`Service::backup`], [`Setup::restore`], [`Inspection`] |
//! | keep the state in a database on disk | [`DiskStateMachine`], [`DiskService`] |
//! | run many Raft groups in one process | [`Host`] |
//!
//! # Example
//! ```no_run
//! # use quorate::driver::service::{Served, Setup};
//! # use quorate::id::{ClusterId, NodeId};
//! # fn run<Counter: Served<Command = u64, Query = ()>>(is_first_start: bool) -> Result<(), Box<dyn std::error::Error>> {
//! let nodes = [(NodeId(1), "db1:7100"), (NodeId(2), "db2:7100"), (NodeId(3), "db3:7100")];
//! let setup = Setup::new(ClusterId(1), NodeId(2), nodes);
//! # #[cfg(feature = "tls")]
//! let setup = setup.with_secret_file("secret")?; // needed beyond loopback
//! if is_first_start {
//!     setup.create("data")?;
//! }
//! let service = setup.start::<Counter>("data")?;
//! service.write(5).wait()?;
//! let sum = service.read(()).wait()?;
//! # Ok(()) }
//! ```
//!
#![cfg_attr(feature = "manual", doc = "[`docs/guides/service.md`]: crate::manual::service")]
#![cfg_attr(feature = "manual", doc = "[`docs/operate/operating.md`]: crate::manual::operating")]
#![cfg_attr(feature = "manual", doc = "[`docs/guides/disk.md`]: crate::manual::disk")]

pub(super) mod alone;
mod backup;
mod client;
pub(super) mod cluster;
mod disk;
mod driven_replica;
mod erased;
mod feed;
mod health;
mod host;
mod launch;
mod members;
mod node;
mod port;
mod prometheus;
mod reply;
mod router;
mod session;
mod setup;
mod storage;
pub(super) mod tenancy;
pub(super) mod transport;

use core::fmt;
use core::marker::PhantomData;
use core::time::Duration;
use std::sync::Arc;

use crate::Run;
use crate::driver::adapter::running::{RunningNode, forward_lifecycle, forward_probes};
use crate::driver::event_loop::drain::Drain;
use crate::driver::event_loop::error::NodeError;
use crate::driver::runtime::lock;
use crate::driver::runtime::metrics::Metrics;
use crate::id::NodeId;
use crate::internal::replicated::Application;
use crate::raft::{MemberChange, StoreId};
#[cfg(doc)]
use crate::replicated::{Cause, Error};
use crate::replicated::{CommandNumber, StateMachine, Status};
use erased::{AnyValue, Exchange};
use node::{Node, SharedNode};
use reply::Untyped;

pub use crate::driver::store::wal_store::{DamagedPart, Flaw, Inspection, StoredReplica};
#[doc(inline)]
pub use crate::internal::replicated::{Condition, MemberHealth, Obstacle};
pub use crate::replicated::backup::{
    NewerSource, Progress, RecoveryPlan, RecoverySource, Restored, SourceVerdict, Stage,
};
pub use backup::{BackupError, BackupInfo, Salvaged};
pub use client::{Client, ClientSetup};
pub use cluster::ClusterHandle;
#[cfg(feature = "testing")]
pub(crate) use disk::check;
pub use disk::{
    Batch, DiskBackup, DiskJob, DiskJobResult, DiskNotice, DiskReplica, DiskRequest, DiskService,
    DiskStateMachine, Fallible, OpenDatabase, ReadGuard, StateError,
};
pub use feed::Leadership;
pub use health::Health;
#[allow(unused_imports, reason = "only sharding sends notes")]
pub(super) use host::{Admitted, Guard, Notes};
#[cfg(feature = "sharding")]
pub(super) use host::{BackupBytes, BudgetRules, Tenants};
pub use host::{GroupError, Host};
pub use members::{Address, Location, Member};
pub use port::ClientPort;
pub use reply::Reply;
pub use router::Event;
pub use session::{CommandGuard, Session};
pub use setup::Setup;

/// A state machine whose types can be sent between threads. Implemented for every such state machine.
pub trait Served:
    StateMachine<
        Command: Send,
        Response: Send,
        Query: Send,
        Answer: Send,
        Snapshot: IntoIterator<IntoIter: Send>,
    > + Send
    + 'static
{
}

impl<S> Served for S where
    S: StateMachine<
            Command: Send,
            Response: Send,
            Query: Send,
            Answer: Send,
            Snapshot: IntoIterator<IntoIter: Send>,
        > + Send
        + 'static
{
}

/// The handle to a running replica. Clones refer to the same node, which stops when the last one is dropped.
///
/// Requests never block. Requests that are pending at the same time may take effect in any order.
///
/// A panic in `query` fails that request with [`Cause::QueryPanicked`]. A panic in `apply` stops the node:
/// [`join`](Self::join) returns [`Halt::Panicked`](crate::replicated::Halt::Panicked) inside [`NodeError::Halted`].
pub struct Service<S: Served> {
    node: SharedNode,
    timeout: Option<Duration>,
    state_machine: PhantomData<fn() -> S>,
}

/// Requests of clients.
impl<S: Served> Service<S> {
    /// Applies a command at most once. Repeat it only after [`Error::NotApplied`], or use a [`Session`].
    pub fn write(&self, command: S::Command) -> Reply<S::Response> {
        self.node().write(<S as Application>::prepare(command), None, self.timeout).typed()
    }

    /// Applies a command of a [`Session`]. Repeat it with the same number, at any node, while the error
    /// [is transient](Error::is_transient): it runs once, and each successful attempt returns the same response.
    ///
    /// Every error is [`Error::Unknown`], even for a command that is too large: a node with a higher limit may have accepted
    /// another attempt.
    ///
    /// The cause `ResponseNotRetained` means that the command has run, but its response was too large or unreadable. Read the state
    /// instead. `DiskFull` is not transient, but may concern only this node: see [`Error::is_transient`].
    pub fn write_once(&self, number: CommandNumber, command: S::Command) -> Reply<S::Response> {
        self.node().write(<S as Application>::prepare(command), Some(number), self.timeout).typed()
    }

    /// A linearizable read: it sees every write that has finished at any node.
    pub fn read(&self, query: S::Query) -> Reply<S::Answer> {
        self.exchange(query, |node, exchange| node.read_within(exchange, self.timeout))
    }

    /// A clone whose [`write`](Self::write), [`write_once`](Self::write_once) and [`read`](Self::read) fail after `timeout`,
    /// instead of after `request_timeout`. The failure is up to one `retry_interval` late, 250 ms by default.
    ///
    /// The node does not begin a request whose time is up. A write that it had already sent fails as [`Error::Unknown`].
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self.clone() }
    }

    /// A stale read of this node's state, which may be of any age. It needs no other node.
    ///
    /// The state never goes back while the node runs. **After a restart it may be older than before, or empty**, until the node
    /// reaches a leader. Use [`read_caught_up`](Self::read_caught_up) if a caller could take that for deleted data.
    pub fn read_local(&self, query: S::Query) -> Reply<S::Answer> {
        self.exchange(query, Node::read_local)
    }

    /// As [`read_local`](Self::read_local), but waits until this node has caught up once since its start. The answer has every
    /// write that had finished before the start, so the answers of one node never go back.
    ///
    /// Catching up needs a leader with a majority. Without one, the read fails with [`Cause::TimedOut`]. Afterwards it needs
    /// no other node, and may be of any age.
    pub fn read_caught_up(&self, query: S::Query) -> Reply<S::Answer> {
        self.exchange(query, Node::read_caught_up)
    }

    /// Reads a page of the [archive](crate::replicated#the-archive) from this node's disk, while the node goes on. Each page
    /// that a query at this node has named is there. Old pages are not cached.
    ///
    /// A page's checksum is verified here, not at the start. The read of a damaged page fails with [`Cause::DamagedPage`].
    /// The node continues: replace it by a new member.
    pub fn read_page(&self, page: u64) -> Reply<Run<u8>> {
        self.node().read_page(page)
    }

    /// Opens a session, which is valid at every node. Dropping it ends it through this node.
    pub fn open_session(&self) -> Reply<Session> {
        Node::open_session(&self.node)
    }

    /// Ends a session early. If the request is lost, the session expires later.
    pub fn close_session(&self, session: Session) {
        self.node().close_session(session);
    }

    /// Like [`write`](Self::write), but is not rejected during a clean stop. For work that was accepted
    /// earlier, and holds its own `Ticket` to delay the stop.
    #[cfg(feature = "events")]
    pub(super) fn write_accepted(&self, command: S::Command) -> Reply<S::Response> {
        self.node().write_accepted(<S as Application>::prepare(command)).typed()
    }

    /// Like [`read_local`](Self::read_local), but is not rejected during a clean stop. For work that was
    /// accepted earlier, and holds its own `Ticket` to delay the stop.
    #[cfg(feature = "events")]
    pub(super) fn read_accepted(&self, query: S::Query) -> Reply<S::Answer> {
        self.exchange(query, Node::read_accepted)
    }

    #[cfg(any(feature = "coordination", feature = "events"))]
    pub(super) fn runtime(&self) -> &crate::driver::runtime::Runtime {
        self.node().handle.runtime()
    }

    #[allow(dead_code, reason = "only the adapters on top of a service have work of their own")]
    pub(super) fn drain(&self) -> &Arc<Drain> {
        self.node().handle.drain()
    }

    fn exchange(&self, query: S::Query, read: impl FnOnce(&Node, AnyValue) -> Untyped) -> Reply<S::Answer> {
        let exchange = Box::new(Exchange::<S> { query: Some(query), answer: None, meter: None });
        read(self.node(), exchange).converted(|value| value.downcast::<Exchange<S>>()?.answer.map(Ok))
    }

    const fn new(node: SharedNode) -> Self {
        Self { node, timeout: None, state_machine: PhantomData }
    }

    fn node(&self) -> &Node {
        Node::of(&self.node)
    }
}

/// Requests and views of operators.
impl<S: Served> Service<S> {
    /// Changes the members, at the leader. Write each address with [`Location::to_bytes`]: all nodes connect to it. The reply
    /// arrives once the first entry is committed; [`members`](Self::members) shows the progress of a promotion.
    ///
    /// To replace a node, create and start the new one with `Setup::new(cluster, id, [(id, address)]).joining()`, and read its
    /// `joining_store()`. Find the leader in `health().status.leader`. There, pass `Add { node, store, address: location.to_bytes() }`
    /// and `Promote { node, replaces: Some(old) }`. To add a node, pass `replaces: None` instead.
    ///
    /// The new node votes once it has caught up. Until then, the leader's `health()` says what it waits for. If its disk may be too
    /// small, `Promote` only once that shows no obstacle. A bare `OnRaft` machine changes its members through `on_raft::Managed`.
    pub fn change_members(&self, changes: impl IntoIterator<Item = MemberChange>) -> Reply<()> {
        self.node().change_members(changes.into_iter().collect())
    }

    /// Transfers the leadership of this node to another voter.
    pub fn transfer_leadership(&self, to: NodeId) -> Reply<()> {
        self.node().transfer_leadership(to)
    }

    /// This node's term, leader and progress.
    pub fn status(&self) -> Reply<Status> {
        self.node().status()
    }

    /// Whether this node is ready or what it waits for, and what it knows about each member. It never waits for the node, so it
    /// also answers while the node loads a snapshot, hangs in the state machine, or has stopped.
    #[must_use]
    pub fn health(&self) -> Health {
        self.node().health()
    }

    /// The members, as far as this node knows. Empty while it waits to join.
    #[must_use]
    pub fn members(&self) -> Vec<Member> {
        lock(&self.node().state.view).members()
    }

    /// The store to name in [`MemberChange::Add`], while this node waits to [join](Setup::joining). It is known shortly after
    /// the start.
    #[must_use]
    pub fn joining_store(&self) -> Option<StoreId> {
        lock(&self.node().state.view).book.joining
    }

    /// Blocks until the next event, and takes it. `None` once the node has stopped and all events were taken. The application
    /// may ignore events: only the latest 1,024 are retained.
    #[must_use]
    pub fn next_event(&self) -> Option<Event> {
        self.node().next_event()
    }

    /// As [`next_event`](Self::next_event), for asynchronous code.
    pub async fn next_event_async(&self) -> Option<Event> {
        self.node().state.events.pop().await
    }

    /// The counters of the driver.
    #[must_use]
    pub fn metrics(&self) -> Metrics {
        self.node().handle.metrics()
    }

    /// Stops the node cleanly; returns at once. Then call [`join`](Self::join).
    ///
    /// New requests fail with [`Cause::Stopped`]. The node stops once its pending requests are answered, or else after
    /// [`stop_timeout`](super::Limits::stop_timeout). [Wake-ups](Self::applied_after) do not delay it.
    ///
    /// Within that time, a snapshot replaces the files that another program has deleted. If one stays lost, `join` names it.
    pub fn shutdown(&self) {
        self.node().handle.drain().begin();
    }

    /// Stops the node as a crash would; returns at once. Pending requests fail with [`Cause::Stopped`].
    pub fn shutdown_now(&self) {
        self.node().handle.drain().stop_now();
    }

    /// Stops the node without an election timeout, for example at `SIGTERM`; returns at once. Then call [`join`](Self::join).
    ///
    /// New requests fail with [`Cause::Stopped`]. A leader transfers its leadership to a running voter. The node stops once its
    /// pending requests are answered, or else after [`request_timeout`](crate::replicated::Config::request_timeout).
    pub fn shutdown_gracefully(&self) {
        self.node().shutdown_gracefully();
    }

    /// Blocks until the node has stopped, and has closed its sockets and its store.
    ///
    /// # Errors
    /// [`NodeError`], if the node stopped because of a failure, or left a write [unfinished](NodeError::Unfinished) whose reply was
    /// dropped.
    pub fn join(&self) -> Result<(), NodeError> {
        self.node().join()
    }

    /// As [`join`](Self::join), for asynchronous code.
    ///
    /// # Errors
    /// [`NodeError`], if the node stopped because of a failure.
    pub async fn join_async(&self) -> Result<(), NodeError> {
        self.node().handle.join_async().await
    }
}

impl<S: Served> RunningNode for Service<S> {
    forward_lifecycle!();
    forward_probes!();

    fn shutdown_gracefully(&self) {
        self.shutdown_gracefully();
    }
}

impl<S: Served> Clone for Service<S> {
    fn clone(&self) -> Self {
        Self { timeout: self.timeout, ..Self::new(Arc::clone(&self.node)) }
    }
}

impl<S: Served> fmt::Debug for Service<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Service").field(&self.node().handle).finish()
    }
}
