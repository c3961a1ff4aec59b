//! A replica of a CRDT on a disk and a network (local-first replication): change it, read it, and subscribe to its changes.
//!
//! [`docs/guides/crdts.md`] is the guide.
//!
//! [`Setup`] opens a [`SyncedCrdt`], on threads or on tokio. The model-checked [`AntiEntropy`] makes every decision, and its
//! [module](crate::crdt::sync) states the promises.
//!
//! ```
//! use quorate::crdt::{MapOp, OrMap, PnCounter};
//! use quorate::driver::crdt::{Setup, Update};
//! use quorate::id::{ClusterId, NodeId};
//!
//! # let directory = tempfile::tempdir()?;
//! let nodes = [(NodeId(1), "127.0.0.1:0")]; // and the other replicas
//! let stock = Setup::new(ClusterId(7), NodeId(1), nodes).open::<OrMap<String, PnCounter>>(&directory)?;
//! let updates = stock.subscribe();
//!
//! stock.change_all([MapOp::Update("shelf".into(), 2), MapOp::Update("cellar".into(), -2)]).wait()?;
//! assert_eq!(stock.read(|stock| stock.get("shelf").map(PnCounter::value)), Some(2));
//! assert_eq!(updates.recv(), Some(Update::Changed(vec!["cellar".into(), "shelf".into()])));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
#![cfg_attr(feature = "manual", doc = "[`docs/guides/crdts.md`]: crate::manual::crdts")]

// | file | concern |
// |---|---|
// | `setup.rs` | the configuration; opens the store, and starts the node |
// | `router.rs` | passes notices to the readable copy, the callers and the subscribers |
// | `subscription.rs` | what a subscriber has not received yet |

mod router;
mod setup;
mod subscription;

use core::fmt;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::crdt::sync::{AntiEntropy, Changes, Request};
use crate::crdt::{Crdt, DotStore, Keys, Refusal};
use crate::driver::adapter::reply::Promise;
use crate::driver::adapter::running::{RunningNode, forward_lifecycle, forward_probes};
use crate::driver::event_loop::drain::Ticket;
use crate::driver::event_loop::error::{NodeError, RequestError};
use crate::driver::event_loop::health::NodeHealth;
use crate::driver::event_loop::node::Handle;
use crate::driver::network::endpoint::Endpoint;
use crate::driver::runtime::lock;
use crate::driver::runtime::metrics::Metrics;
use crate::id::{NodeId, RequestId};
use crate::internal::crdt::changed_keys;
use crate::retryable::Retryable;

use router::Hub;
pub use setup::Setup;
pub use subscription::{Subscription, Update};

/// The future result of a request to a [`SyncedCrdt`]: `.await` it, or block with `.wait()`.
pub type Reply = crate::driver::adapter::reply::ReplyFuture<(), Error>;

/// A replicated type that can be stored, sent, and shared between threads. Implemented for every such type.
pub trait Syncable: DotStore<Op: Send> + Serialize + DeserializeOwned + Send + Sync + 'static {}
impl<S: DotStore<Op: Send> + Serialize + DeserializeOwned + Send + Sync + 'static> Syncable for S {}

/// The handle of a running replica. Clones share it, and dropping the last one stops the node in the background. To open its
/// directory again, call [`shutdown`](Self::shutdown) and [`join`](Self::join) first.
///
/// Each request is submitted at once, and applied in the order of the calls. Readers and subscribers see only what is durable here.
/// For that, the state is in memory twice.
#[derive(Clone)]
pub struct SyncedCrdt<S: Syncable>(Arc<Node<S>>);

struct Node<S: Syncable> {
    handle: Handle<AntiEntropy<S>>,
    hub: Arc<Hub<S>>,
    max_pending_keys: usize,
}

impl<S: Syncable> Drop for Node<S> {
    fn drop(&mut self) {
        self.handle.shutdown();
    }
}

impl<S: Syncable> fmt::Debug for SyncedCrdt<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SyncedCrdt").field("members", &self.members()).finish_non_exhaustive()
    }
}

impl<S: Syncable> SyncedCrdt<S> {
    /// Applies an operation. Replies once it is durable on this node, and visible to [`read`](Self::read). Waits for no other node.
    pub fn change(&self, op: S::Op) -> Reply {
        self.submit(|id| Request::Change { id, wall_ms: self.wall_ms(), op })
    }

    /// As [`change`](Self::change), for operations on several fields or keys. Every replica sees all of them or none.
    pub fn change_all(&self, ops: impl IntoIterator<Item = S::Op>) -> Reply {
        let ops = ops.into_iter().collect();
        self.submit(|id| Request::ChangeAll { id, wall_ms: self.wall_ms(), ops })
    }

    /// Calls `read` with the state. The node waits meanwhile, so `read` must be short, and must neither wait for a reply nor read again.
    ///
    /// A copy outside the members can follow by [patches](Crdt::patch) or [merges](Crdt::merge). After a pruning these fail with
    /// [`JoinError::Pruned`](crate::crdt::JoinError::Pruned). Then replace the copy whole: `copy = node.read(Crdt::clone)`.
    pub fn read<R>(&self, read: impl FnOnce(&Crdt<S>) -> R) -> R {
        self.0.hub.read(read)
    }

    /// Subscribes to the keys or fields that change from now on, by this node or by others. Subscribe first, and then read.
    #[must_use]
    pub fn subscribe(&self) -> Subscription<S::Key>
    where
        S: Keys<Key: Ord + Send>,
    {
        self.subscribe_to(|state| state)
    }

    /// As [`subscribe`](Self::subscribe), for the keys of a part of the state, such as `|board| &board.cards`.
    #[must_use]
    pub fn subscribe_to<P>(&self, part: fn(&S) -> &P) -> Subscription<P::Key>
    where
        P: Keys<Key: Ord + Send> + 'static,
    {
        self.0
            .hub
            .subscribe(self.0.max_pending_keys, move |state, changes| changed_keys(changes, state, part))
    }

    /// Subscribes to all changes, without their keys: for a counter, a flag or a register.
    #[must_use]
    pub fn watch(&self) -> Subscription<()> {
        self.0.hub.subscribe(1, |_, changes| (!matches!(changes, Changes::State(_))).then(|| vec![()]))
    }

    /// Removes and returns a state from before changes [may have been lost](Update::Lost), the oldest first. Compare it with the present
    /// state, and make only the missing changes again: there may be none. Until it is taken, such a state stays in the store,
    /// across restarts. If the node crashes just after this call, it may offer the state once more.
    ///
    /// The store holds up to 32 such states. A replica that would need another one stops exchanging changes until you take
    /// one. It is not [ready](RunningNode::is_ready) until it has caught up, and its [health](Self::health) says why.
    #[must_use]
    pub fn take_lost(&self) -> Option<Crdt<S>> {
        let (number, state) = lock(&self.0.hub.lost).pop_front()?;
        // If this request fails, the state is offered again after the next start.
        drop(self.submit_with(Reply::awaited, |id| Request::Dismiss { id, number }));
        Some(state)
    }

    /// The members, as far as this node knows.
    #[must_use]
    pub fn members(&self) -> BTreeSet<NodeId> {
        lock(&self.0.hub.members).clone()
    }

    /// Makes `node` a member. Ask any one member, and [set the address](Self::set_peer) on all.
    pub fn admit(&self, node: NodeId) -> Reply {
        self.submit(|id| Request::Admit { id, node })
    }

    /// Retires a replica that will not return, so that garbage collection no longer waits for it. Ask any one member.
    pub fn retire(&self, node: NodeId) -> Reply {
        self.submit(|id| Request::Retire { id, node })
    }

    /// Adds or changes the address of a node, until this one stops.
    ///
    /// # Errors
    /// The operating system could not create a thread.
    pub fn set_peer(&self, peer: NodeId, address: impl Into<Endpoint>) -> io::Result<()> {
        self.0.handle.set_peer(peer, address)
    }

    /// Stops all exchange with a node, until its address is [set](Self::set_peer) again. It remains a member.
    pub fn remove_peer(&self, peer: NodeId) {
        self.0.handle.remove_peer(peer);
    }

    /// Whether the node runs, and which peers it reaches.
    #[must_use]
    pub fn health(&self) -> NodeHealth {
        let mut health = self.0.handle.health();
        health.unready_cause = self.0.hub.stall();
        health
    }

    /// The node's counters since its start.
    #[must_use]
    pub fn metrics(&self) -> Metrics {
        self.0.handle.metrics()
    }

    /// Stops the node cleanly, and returns at once. It refuses new requests, and makes the accepted ones durable within
    /// [`stop_timeout`](super::Limits::stop_timeout). Changes that the others lack are sent after the next start.
    pub fn shutdown(&self) {
        self.0.handle.shutdown();
    }

    /// Stops the node as a crash would, and returns at once. Pending requests fail with [`Error::Interrupted`].
    pub fn shutdown_now(&self) {
        self.0.handle.shutdown_now();
    }

    /// Blocks until the node has stopped, and its store is closed.
    ///
    /// # Errors
    /// [`NodeError`], if the node stopped because of a failure, or left a change [unfinished](NodeError::Unfinished) whose reply was
    /// dropped.
    pub fn join(&self) -> Result<(), NodeError> {
        self.0.handle.join()
    }

    /// As [`join`](Self::join), for asynchronous code.
    ///
    /// # Errors
    /// [`NodeError`], if the node stopped because of a failure.
    pub async fn join_async(&self) -> Result<(), NodeError> {
        self.0.handle.join_async().await
    }

    fn wall_ms(&self) -> u64 {
        self.0.handle.shared.tasks.runtime.wall_time().as_millis().try_into().unwrap_or(u64::MAX)
    }

    fn submit(&self, request: impl FnOnce(RequestId) -> Request<S::Op>) -> Reply {
        self.submit_with(
            |ticket| Reply::reported(ticket, |error| !matches!(error, Error::Refused(_))),
            request,
        )
    }

    fn submit_with(
        &self,
        reply: impl FnOnce(Ticket) -> (Promise<(), Error>, Reply),
        request: impl FnOnce(RequestId) -> Request<S::Op>,
    ) -> Reply {
        let callers = &self.0.hub.callers;
        let Some(ticket) = self.0.handle.drain().accept() else { return Reply::failed(Error::Stopped) };
        callers.register(reply(ticket), |id| {
            self.0.handle.request(request(id)).map_err(|error| match error {
                RequestError::Full(_) => Error::Busy,
                RequestError::Stopped(_) => Error::Stopped,
            })
        })
    }
}

impl<S: Syncable> RunningNode for SyncedCrdt<S> {
    forward_lifecycle!();
    forward_probes!();
}

/// Why a request to a [`SyncedCrdt`] failed. Except after [`Interrupted`](Self::Interrupted), nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The request is not possible in the present state.
    #[error("refused: {0}")]
    Refused(Refusal),
    /// Too many requests wait for the node or its disk. Try again later.
    #[error("too many changes wait for the node or its disk: try again later")]
    Busy,
    /// The node had stopped. [`SyncedCrdt::join`] returns the reason.
    #[error("the replica has stopped: open it again")]
    Stopped,
    /// The node stopped before its reply. The change may be durable: read after the next start, before you repeat it.
    #[error("the replica stopped before its reply: open it again, and read whether the change is there")]
    Interrupted,
}

impl Retryable for Error {
    fn may_have_run(&self) -> bool {
        match self {
            Self::Interrupted => true,
            Self::Refused(_) | Self::Busy | Self::Stopped => false,
        }
    }

    fn is_transient(&self) -> bool {
        !matches!(self, Self::Refused(_))
    }
}
