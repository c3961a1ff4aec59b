//! Distributed transactions with two-phase commit (2PC), for asynchronous and for blocking code.
//!
//! # Start here
//! Implement [`Resource`] for each database or service, add the resources to a [`Setup`], and
//! [run](Transactions::run) transactions over them. [`docs/guides/transactions.md`] has a complete program. The package
//! `quorate-postgres` has a resource for PostgreSQL.
//!
//! | later, to | use |
//! |---|---|
//! | learn whether a failed transaction may have committed | [`Error`] |
//! | let the type of the work change between releases | [`SelfDescribing`] |
//! | run a resource in another process | [`ResourceServer`] |
//! | find and end stuck transactions | [`Event`], [`Transactions::write_off`], [`ResourceServer::resolve`] |
//!
//! # Where the parts run
//! A *local* resource is called by the coordinator's process, and needs no socket. A *remote* one is
//! [served](Setup::serve) by another node. One transaction can have both. The machines of
//! [`commit`](crate::commit) make every decision: each resource has a participant, and this module only makes
//! the calls that the participant asks for.
//!
//! With the feature `raft`, `Setup::replicated` runs the coordinator on several nodes, so that the loss of one blocks nothing.
//!
//! # Recovery
//! After a crash, a prepare without a durable vote is aborted. A branch (one resource's part of a
//! transaction) with a yes vote gets the coordinator's outcome, or the presumed outcome of its mode. If a
//! branch is prepared at a resource but unknown to its participant, no yes vote was ever recorded for it. A
//! periodic scan finds such a branch, [reports](Event::OrphanAborted) it, and aborts it. The scan touches
//! only [ids](BranchId) of this store.
//!
#![cfg_attr(feature = "manual", doc = "[`docs/guides/transactions.md`]: crate::manual::transactions")]

// | file | concern |
// |---|---|
// | `resource.rs` | what the application implements |
// | `setup.rs`, `finished.rs` | configuration and start; discarding finished work |
// | `calls.rs`, `waiters.rs` | calls of the resources, and the requests that wait for replies |
// | `replicated.rs` | a replica of a coordinator |

mod calls;
mod finished;
mod replicated;
mod resource;
mod setup;
mod waiters;

use core::fmt;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::Payload;
use crate::commit::{Coordinator, Participant, coordinator, participant};
use crate::driver::adapter::reply::Promise;
use crate::driver::adapter::running::{RunningNode, forward_lifecycle, forward_probes};
use crate::driver::event_loop::Driven;
use crate::driver::event_loop::drain::Drain;
use crate::driver::event_loop::error::NodeError;
use crate::driver::event_loop::health::NodeHealth;
use crate::driver::event_loop::node::Handle;
use crate::driver::runtime::metrics::Metrics;
use crate::id::RequestId;
use crate::internal::commit::{Dispatcher, Host, Main, Request, Roster};
use crate::internal::commit_on_raft::Question;
use waiters::{Waiter, Waiters};

pub use crate::commit::coordinator::WriteOff;
pub use crate::commit::{Outcome, TxId, Vote};
#[doc(inline)]
pub use crate::internal::commit::{
    BranchEnded, BranchId, Error, Event, InvalidBranchId, OutdatedStore, Status,
};
pub use crate::wire::SelfDescribing;
pub use finished::discard_finished_work;
pub use resource::{Resource, ResourceError};
pub use setup::Setup;

/// The future result of a request that is already submitted: `.await` it, or block with `.wait()`. Dropping it does
/// not cancel the request.
pub type Reply<T> = crate::driver::adapter::reply::ReplyFuture<T, Error>;

type OnEvent = Box<dyn Fn(Event) + Send + Sync>;

/// One resource's part of a transaction. Use an enum for resources of different kinds. Implemented for every such type.
///
/// A type of your own needs only serde's derives if you wrap it in [`SelfDescribing`]. Otherwise implement [`Payload`] for it.
///
/// The work is stored until its transaction has finished, so a later release must still read it: see
/// [`wire`](crate::wire). The type may change freely while all transactions are finished. Otherwise the start
/// fails if the stored work does not decode, or would be read as other values, for example after two fields were swapped.
/// That check compares names, so it misses swapped elements of a tuple. It does not cover messages: a coordinator and its
/// remote resources need the same type.
///
/// The log of a replicated coordinator stores work with the names of its fields, or else with a checksum of them. So the type may
/// change while the replicas are upgraded one by one. A leader that cannot read unfinished work reports `Event::Failed`, and
/// leaves the branch prepared. It aborts new work with a field or variant that it lacks.
///
/// For the store of a plain participant or a TCC service, call `discard_finished_work` before the first start with a new type.
pub trait Work: Payload + Serialize + DeserializeOwned + Send + Sync + 'static {}

impl<W: Payload + Serialize + DeserializeOwned + Send + Sync + 'static> Work for W {}

/// The machine that other nodes see: a coordinator, or the participant of a served resource.
trait Role<W: Work>: Main<W> + Driven {}

impl<W: Work, M: Main<W> + Driven> Role<W> for M {}

/// A running coordinator. Clones refer to the same one, which stops when the last is dropped.
#[doc(alias = "transaction manager")]
#[derive(Clone, Debug)]
pub struct Transactions<W: Work> {
    node: Coordinating<W>,
}

#[derive(Clone, Debug)]
enum Coordinating<W: Work> {
    Alone(Arc<Node<W, Coordinator<W>>>),
    Replicated(Arc<replicated::ReplicaNode<W>>),
}

/// Evaluates `$body` with the node of a coordinator, whichever kind it is.
macro_rules! with_coordinator {
    ($handle:expr, |$node:ident| $body:expr) => {
        match &$handle.node {
            Coordinating::Alone($node) => $body,
            Coordinating::Replicated($node) => $body,
        }
    };
}

/// The counterpart of `with_coordinator!` for a `ResourceServer`, so that `lifecycle!` can treat both handles
/// alike.
macro_rules! with_server {
    ($handle:expr, |$node:ident| $body:expr) => {{
        let $node = &$handle.node;
        $body
    }};
}

impl<W: Work> Transactions<W> {
    /// Runs a transaction: all named resources commit their work, or none does. The reply is `Ok` if it has committed.
    ///
    /// The resources prepare one after the other, in the order of their names, so transactions do not deadlock across
    /// them. The order of `branches` does not matter. See [`Setup::parallel_prepares`].
    ///
    /// The reply also waits until the local resources have carried out the outcome, so the caller reads its own writes.
    /// It stops waiting for a resource whose call has failed once, or takes longer than `vote_timeout`. Remote resources
    /// follow a moment later.
    pub fn run(&self, branches: impl IntoIterator<Item = (impl AsRef<str>, W)>) -> Reply<TxId> {
        let branches = branches.into_iter().collect();
        match &self.node {
            Coordinating::Alone(node) => node.run(branches),
            Coordinating::Replicated(node) => {
                accept(node.handle.drain(), |waiter| node.run(branches, waiter))
            }
        }
    }

    /// The state of a transaction. A finished one is forgotten, and then [unknown](Status::Unknown).
    pub fn status(&self, tx: TxId) -> Reply<Status> {
        match &self.node {
            Coordinating::Alone(node) => {
                node.submit(Waiter::Status, |id| Request::Coordinator(coordinator::Request::Query { id, tx }))
            }
            Coordinating::Replicated(node) => node.submit(Waiter::Status, Question::Status(tx)),
        }
    }

    /// Writes off a resource that is lost for good, and reports the transactions that waited for it. It is never called
    /// again. Its replacement needs a new node id, or a new name if it is local. Repeating the request repeats the report.
    ///
    /// If a local resource returns, no event reports its prepared branches. End them by hand, with the outcomes of the report.
    ///
    /// In an event loop of your own, send `coordinator::Request::WriteOff`.
    pub fn write_off(&self, resource: &str) -> Reply<WriteOff> {
        match &self.node {
            Coordinating::Alone(node) => {
                node.roster.find(resource).map_or_else(Reply::failed, |participant| {
                    let request =
                        |id| Request::Coordinator(coordinator::Request::WriteOff { id, participant });
                    node.submit(Waiter::WriteOff, request)
                })
            }
            Coordinating::Replicated(node) => {
                node.submit(Waiter::WriteOff, Question::WriteOff(resource.to_owned()))
            }
        }
    }

    /// The members, the health and the events of a [replicated](Setup::replicated) coordinator; `None` for a single one.
    #[must_use]
    pub fn cluster(&self) -> Option<&super::service::ClusterHandle> {
        match &self.node {
            Coordinating::Alone(_) => None,
            Coordinating::Replicated(node) => Some(&node.cluster),
        }
    }
}

/// Creates the reply for a new transaction, and passes its `Waiter` to `submit`. If the node is shutting
/// down, the reply fails with `Error::Stopped` instead.
fn accept(drain: &Arc<Drain>, submit: impl FnOnce(Waiter)) -> Reply<TxId> {
    let Some(ticket) = drain.accept() else { return Reply::failed(Error::Stopped) };
    let (promise, reply) = Reply::reported(ticket, |error| matches!(error, Error::Unknown { .. }));
    submit(Waiter::Run(promise));
    reply
}

/// A running node that serves one resource to coordinators. Clones refer to the same one, which stops when the last is
/// dropped.
#[derive(Clone, Debug)]
pub struct ResourceServer<W: Work> {
    node: Arc<Node<W, Participant<W>>>,
}

impl<W: Work> ResourceServer<W> {
    /// An operator decides a transaction in doubt (a heuristic decision), which releases its locks. A wrong guess causes
    /// [damage](Event::HeuristicDamage). The reply follows once the decision is durable.
    pub fn resolve(&self, tx: TxId, outcome: Outcome) -> Reply<()> {
        self.node.submit(Waiter::Operator, |id| {
            Request::Operator(id, participant::Request::Resolve { tx, outcome })
        })
    }

    /// [Forgets](participant::Request::Forget) a heuristic decision that is carried out: its damage is corrected, or no
    /// node is left that knows the outcome. Until then, each restart of this node reports the damage again.
    pub fn forget(&self, tx: TxId) -> Reply<()> {
        self.node.submit(Waiter::Operator, |id| Request::Operator(id, participant::Request::Forget { tx }))
    }
}

macro_rules! lifecycle {
    ($($handle:ident: $with:ident),+) => {$(
        impl<W: Work> $handle<W> {
            /// Whether the node runs, and which peers it reaches.
            #[must_use]
            pub fn health(&self) -> NodeHealth {
                $with!(self, |node| node.handle.health())
            }

            /// The node's counters since its start.
            #[must_use]
            pub fn metrics(&self) -> Metrics {
                $with!(self, |node| node.handle.metrics())
            }

            /// Begins a clean stop; returns at once. The node accepts no new transaction, and stops once the accepted ones
            /// have finished, or after [`stop_timeout`](super::Limits::stop_timeout). It [reports](Event::Unfinished) the
            /// rest. A reply that is still open fails with [`Error::Unknown`]; if it was dropped, [`join`](Self::join) fails.
            ///
            /// The leader of a replicated coordinator hands the rest over to another replica, after half of that timeout at the latest.
            /// Requests at the other nodes wait for the successor. A node with peers runs for another 250 ms, so that its last
            /// messages leave.
            pub fn shutdown(&self) {
                $with!(self, |node| node.shutdown());
            }

            /// Stops the node as a crash does; returns at once. Prepared branches keep their locks until the next start.
            pub fn shutdown_now(&self) {
                $with!(self, |node| node.handle.shutdown_now());
            }

            /// Blocks until the node has stopped, its store is closed, and all calls of resources have returned.
            ///
            /// # Errors
            /// [`NodeError`], if the node stopped because of a failure.
            pub fn join(&self) -> Result<(), NodeError> {
                $with!(self, |node| node.handle.join())
            }

            /// As [`join`](Self::join), for asynchronous code.
            ///
            /// # Errors
            /// [`NodeError`], if the node stopped because of a failure.
            pub async fn join_async(&self) -> Result<(), NodeError> {
                $with!(self, |node| node.handle.join_async().await)
            }
        }
    )+};
}
lifecycle!(Transactions: with_coordinator, ResourceServer: with_server);

impl<W: Work> RunningNode for Transactions<W> {
    forward_lifecycle!();

    fn is_live(&self) -> bool {
        if let Some(cluster) = self.cluster() {
            return cluster.health().is_live();
        }
        self.health().is_live()
    }

    fn is_ready(&self) -> bool {
        if let Some(cluster) = self.cluster() {
            return cluster.health().is_ready();
        }
        self.health().is_ready()
    }

    fn to_prometheus(&self) -> String {
        if let Some(cluster) = self.cluster() {
            return cluster.health().to_prometheus();
        }
        self.health().to_prometheus()
    }
}

impl<W: Work> RunningNode for ResourceServer<W> {
    forward_lifecycle!();
    forward_probes!();
}

struct Node<W: Work, M: Role<W>> {
    handle: Handle<Host<W, M>>,
    roster: Arc<Roster>,
    waiters: Arc<Waiters<Dispatcher<W>>>,
}

impl<W: Work, M: Role<W>> Node<W, M> {
    fn run(&self, branches: Vec<(impl AsRef<str>, W)>) -> Reply<TxId> {
        let branches = match self.roster.order(branches) {
            Ok(branches) => branches,
            Err(error) => return Reply::failed(error),
        };
        let now = self.handle.runtime().now();
        if let Err(error) =
            crate::driver::runtime::lock(&self.waiters.state).dispatcher.check_queue(&branches, now)
        {
            return Reply::failed(error);
        }
        let begin = |dispatcher: &mut Dispatcher<W>, id| {
            let request = dispatcher.begin(id, branches, now);
            request.is_none_or(|request| self.handle.request(request).is_ok())
        };
        accept(self.handle.drain(), |waiter| self.waiters.submit(waiter, begin))
    }

    fn shutdown(&self) {
        self.waiters.shutdown(&self.handle, Request::Drain);
    }

    fn submit<T>(
        &self,
        waiter: fn(Promise<T, Error>) -> Waiter,
        request: impl FnOnce(RequestId) -> Request<W>,
    ) -> Reply<T> {
        let (promise, reply) = Reply::new();
        self.waiters.submit(waiter(promise), |_, id| self.handle.request(request(id)).is_ok());
        reply
    }
}

impl<W: Work, M: Role<W>> fmt::Debug for Node<W, M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.handle.fmt(f)
    }
}

impl<W: Work, M: Role<W>> Drop for Node<W, M> {
    fn drop(&mut self) {
        self.shutdown();
    }
}
