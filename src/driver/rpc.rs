//! Awaitable remote procedure calls (RPC): runs an [`RpcNode`] with your handlers and your serde types, on threads or on tokio.
//!
//! # Start here
//! 1. Declare a [`Method`], which names a request type and an answer type. Both sides share it.
//! 2. Register the handlers on a [`Setup`], and start the node. It needs no disk.
//! 3. [`Rpc::call`] returns a [`Call`] to await or to block on. A [`CallError`] states whether the handler may have run.
//!
//! [`docs/systems/calls.md`] has a client and a server. The [machine](crate::rpc) makes every decision. This module encodes values, runs
//! handlers, and wakes callers.
//!
#![cfg_attr(feature = "manual", doc = "[`docs/systems/calls.md`]: crate::manual::calls")]

mod call;
mod handler;

use core::fmt;
use core::marker::PhantomData;
use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::runtime::random;
use crate::config::ConfigError;
use crate::driver::adapter::own_address::{OwnAddress, as_text, network_methods};
use crate::driver::adapter::running::{RunningNode, forward_lifecycle, forward_probes};
use crate::driver::event_loop::error::{NodeError, StartError};
use crate::driver::event_loop::health::NodeHealth;
use crate::driver::event_loop::node::{Handle, launch};
use crate::driver::network::endpoint::Endpoint;
use crate::driver::network::options::Options;
use crate::driver::runtime::metrics::Metrics;
use crate::driver::store::memory_store::MemoryStore;
use crate::durable::{Identity, Recover};
use crate::id::{ClusterId, NodeId};
use crate::internal::require;
use crate::rpc::{Config, Incarnation, RpcNode};
use crate::time::Time;
use crate::wire::Encoding;
use call::Calls;
use handler::{Dispatcher, Handler};

pub use crate::rpc::{CallError, Cause};
pub use call::Call;
pub use handler::Incoming;

/// The payload of a message. An answer is just the encoded value. A request is the method's name, then
/// [`NAME_END`], then the encoded value.
type Bytes = Arc<[u8]>;
/// Separates the method's name from the value in a request. It cannot occur in a name, because it is never
/// valid in UTF-8.
const NAME_END: u8 = 0xff;
/// An upper bound on the size of a message, not counting its payload or its list of open calls.
const HEADER_BYTES: usize = 128;
/// The most bytes that one sequence number takes in a message.
const SEQUENCE_BYTES: usize = 10;

/// A named procedure with requests `Q` and answers `A`. Define it once, as a constant that caller and callee share.
///
/// For errors of your application, let `A` be a `Result`. Only the name is sent, so give a method a new name if its types change in
/// a way that the [`Encoding`] does not allow.
pub struct Method<Q, A> {
    name: &'static str,
    types: PhantomData<fn(Q) -> A>,
}

impl<Q, A> Method<Q, A> {
    /// The method with this name.
    #[must_use]
    pub const fn new(name: &'static str) -> Self {
        Self { name, types: PhantomData }
    }
}

impl<Q, A> Clone for Method<Q, A> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<Q, A> Copy for Method<Q, A> {}

impl<Q, A> fmt::Debug for Method<Q, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Method").field(&self.name).finish()
    }
}

/// A node before its start: its options, limits and handlers. A node without handlers is a pure client.
///
/// # Limits and defaults
/// [`Config`] has the others.
///
/// | field | default | meaning |
/// |---|---|---|
/// | `options.limits.requests` | 4,096 | open calls to all callees |
/// | `options.limits.connections` | 256 | clients that are connected at the same time |
/// | `config.retry_interval` | 200 ms | the time between two probes for lost messages. Only a lost request is sent again, so a slow handler causes no copies |
/// | `options.limits.stop_timeout` | 5 s | the longest clean stop |
#[must_use = "nothing runs before `start`"]
pub struct Setup {
    /// The identity, addresses and runtime. Answers travel on the callee's connection to the caller, so both nodes need a listener,
    /// and each must be a peer of the other, or have an [introduction](Options::introduction).
    /// [`Limits::requests`](super::Limits::requests) bounds the open calls to all callees.
    pub options: Options,
    /// The limits and intervals of calls.
    pub config: Config,
    /// The format of the requests and answers that this node sends.
    pub encoding: Encoding,
    own: OwnAddress,
    handlers: Vec<(&'static str, Handler)>,
}

impl Setup {
    /// A node with the default limits, and without handlers.
    pub fn new(options: Options) -> Self {
        let own = OwnAddress::new(None);
        Self { options, config: Config::default(), encoding: Encoding::default(), own, handlers: Vec::new() }
    }

    /// As [`new`](Self::new), for node `me` among `nodes`, which include it. An address is a socket address, or a text such as
    /// `"db1:7100"`. The node listens on its own, unless [`listen_on`](Self::listen_on) names another socket.
    pub fn among(
        cluster: ClusterId,
        me: NodeId,
        nodes: impl IntoIterator<Item = (NodeId, impl fmt::Display)>,
    ) -> Self {
        let mut options = Options::new(Identity { cluster, node: me });
        let own = OwnAddress::among(&mut options, "nodes", &as_text(nodes));
        Self { own, ..Self::new(options) }
    }

    network_methods!();

    /// Serves `method` with an asynchronous handler. Each call is a task on tokio, and occupies a thread otherwise.
    ///
    /// If the call is cancelled or times out, **the future is dropped** at an `await`. Spawn work that must not be interrupted.
    pub fn serve<Q, A, F>(
        mut self,
        method: Method<Q, A>,
        handler: impl Fn(Q, Incoming) -> F + Send + Sync + 'static,
    ) -> Self
    where
        Q: Serialize + DeserializeOwned + Send + 'static,
        A: Serialize + DeserializeOwned + 'static,
        F: Future<Output = A> + Send + 'static,
    {
        self.handlers.push((method.name, Handler::new(handler, false)));
        self
    }

    /// Serves `method` with a handler that may block. Each call occupies a thread, also on tokio. A handler that takes long should
    /// check [`Incoming::is_abandoned`].
    pub fn serve_blocking<Q, A>(
        mut self,
        method: Method<Q, A>,
        handler: impl Fn(Q, Incoming) -> A + Send + Sync + 'static,
    ) -> Self
    where
        Q: Serialize + DeserializeOwned + Send + 'static,
        A: Serialize + DeserializeOwned + Send + 'static,
    {
        let handler = move |request, incoming| core::future::ready(handler(request, incoming));
        self.handlers.push((method.name, Handler::new(handler, true)));
        self
    }

    /// Starts the node.
    ///
    /// # Errors
    /// [`StartError`].
    pub fn start(self) -> Result<Rpc, StartError> {
        self.validate().map_err(StartError::Options)?;
        let expects_guests = self.options.own_endpoint().is_some() && !self.is_pure_client();
        let Self { mut options, config, encoding, own, handlers } = self;
        let is_reachable = own.is_reachable(&options);
        own.listen(&mut options)?;
        // Make the event loop's request queue unbounded, because a reply or a cancellation must never be
        // rejected. `Calls` enforces the configured limit on outgoing calls instead, and `max_running` bounds
        // the replies.
        let max_open = core::mem::replace(&mut options.limits.requests, usize::MAX).max(1);
        let presumed_live = config.retry_interval.saturating_mul(2);
        let store = MemoryStore::new();
        let machine = RpcNode::recover(Incarnation::new(config, random()), &store, 0)?;
        let calls = Mutex::new(Calls::new(max_open));
        let node = Arc::new(Node {
            handle: OnceLock::new(),
            encoding,
            is_reachable,
            expects_guests,
            presumed_live,
            calls,
        });
        let handlers = BTreeMap::from_iter(handlers.into_iter().map(|(name, it)| (name.as_bytes(), it)));
        let dispatcher = Dispatcher::new(Arc::clone(&node), handlers, &options.runtime);
        let handle = launch(options, machine, store, dispatcher)?;
        node.handle.get_or_init(|| handle);
        Ok(Rpc(Arc::new(Owner(node))))
    }

    /// Whether this node only makes calls: it has peers configured, but no handlers.
    fn is_pure_client(&self) -> bool {
        self.handlers.is_empty() && !self.options.peer_endpoints().is_empty()
    }

    fn validate(&self) -> Result<(), ConfigError> {
        self.own.validate()?;
        self.config.validate()?;
        require!(
            self.own.is_reachable(&self.options) || !self.is_pure_client(),
            "listener",
            "is not set, so no peer could answer this node: set it, or use `listen_on`"
        );
        let Config { max_calls, max_payload_bytes, .. } = self.config;
        let frame = self.options.limits.message_bytes;
        for (field, value, bytes_each) in
            [("max_payload_bytes", max_payload_bytes, 1), ("max_calls", max_calls, SEQUENCE_BYTES)]
        {
            let most = (frame as usize).saturating_sub(HEADER_BYTES) / bytes_each;
            require!(
                value <= most,
                field,
                "is {value}, but limits.message_bytes is {frame}: use at most {most}, or raise that limit"
            );
        }
        for (at, (name, _)) in self.handlers.iter().enumerate() {
            let is_first = self.handlers.iter().take(at).all(|(other, _)| other != name);
            require!(is_first, "method", "{name:?} has two handlers: remove one, or rename its method");
        }
        Ok(())
    }
}

impl fmt::Debug for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Setup")
            .field("options", &self.options)
            .field("config", &self.config)
            .finish_non_exhaustive()
    }
}

/// The handle of a running node. Clones refer to the same node, which stops when the last one is dropped.
#[derive(Clone)]
#[must_use = "the node stops when its last handle is dropped"]
pub struct Rpc(Arc<Owner>);

impl Rpc {
    /// Calls `method` on the node `to`, which may be this one. The call begins at once, and ends within `timeout`.
    ///
    /// Without an address of `to`, it fails at once with [`Cause::UnknownCallee`]. But a server with an
    /// [introduction](Options::introduction) waits, because `to` may still connect. A server has a handler, or starts without peers.
    ///
    /// Without a listener, no answer could arrive, so the call fails at once with `Cause::NoListener`. If such a node lists peers
    /// and has no handler, `start` already refuses it.
    ///
    /// A client with an introduction that was cut off introduces itself again, and receives the answers that the server has
    /// retained.
    pub fn call<Q, A>(&self, to: NodeId, method: Method<Q, A>, request: &Q, timeout: Duration) -> Call<A>
    where
        Q: Serialize + DeserializeOwned,
    {
        let node = &self.0.0;
        Call::begin(node, node.handle().drain().accept(), to, method, request, node.now().after(timeout))
    }

    /// Adds `peer`, or changes its socket address or host name: see [`Handle::set_peer`].
    ///
    /// # Errors
    /// The operating system could not create a thread.
    pub fn set_peer(&self, peer: NodeId, address: impl Into<Endpoint>) -> Result<(), std::io::Error> {
        self.0.0.handle().set_peer(peer, address)
    }

    /// Removes `peer`. Open calls to it time out, unless it is added again.
    pub fn remove_peer(&self, peer: NodeId) {
        self.0.0.handle().remove_peer(peer);
    }

    /// Whether the node runs, and which peers it reaches.
    #[must_use]
    pub fn health(&self) -> NodeHealth {
        self.0.0.handle().health()
    }

    /// The node's counters since its start.
    #[must_use]
    pub fn metrics(&self) -> Metrics {
        self.0.0.handle().metrics()
    }

    /// Stops the node cleanly; returns at once. New calls from it and to it fail with [`Cause::Stopped`], and have not run. Open calls
    /// and running handlers have [`stop_timeout`](super::Limits::stop_timeout) to finish. The rest ends as in
    /// [`shutdown_now`](Self::shutdown_now), and each caller gets an error. A handler that runs longer is abandoned, and its caller gets
    /// `MayHaveRun` at its deadline, or when the node has restarted.
    ///
    /// Answers need time to leave, and recent callers must learn of the stop. So the node runs for 650 ms after its last answer, plus a
    /// second for each megabyte. That too is within the timeout.
    pub fn shutdown(&self) {
        self.0.0.handle().shutdown();
    }

    /// Stops the node as a crash would; returns at once. Its open calls end with [`Cause::Stopped`], and its handlers are abandoned.
    pub fn shutdown_now(&self) {
        self.0.0.handle().shutdown_now();
    }

    /// Blocks until the node has stopped and its sockets are closed. Does not wait for abandoned handlers.
    ///
    /// # Errors
    /// [`NodeError`], if the node stopped because of a failure.
    pub fn join(&self) -> Result<(), NodeError> {
        self.0.0.handle().join()
    }

    /// As [`join`](Self::join), for asynchronous code.
    ///
    /// # Errors
    /// [`NodeError`], if the node stopped because of a failure.
    pub async fn join_async(&self) -> Result<(), NodeError> {
        self.0.0.handle().join_async().await
    }
}

impl RunningNode for Rpc {
    forward_lifecycle!();
    forward_probes!();
}

impl fmt::Debug for Rpc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Rpc").field(self.0.0.handle()).finish()
    }
}

/// Shared by all `Rpc` handles, and stops the node when the last one is dropped. Calls and handlers hold only
/// the inner [`Node`], so they do not keep it running.
struct Owner(Arc<Node>);

impl Drop for Owner {
    fn drop(&mut self) {
        self.0.handle().shutdown();
    }
}

/// The state that handles, calls and handlers share.
struct Node {
    handle: OnceLock<Handle<RpcNode<Bytes>>>,
    encoding: Encoding,
    /// Whether other nodes can connect to this one.
    is_reachable: bool,
    /// Whether nodes that are not configured as peers may connect to us. If so, a call to an unknown node
    /// waits for that instead of failing immediately.
    expects_guests: bool,
    /// For this long after our last answer, a caller assumes that we are live and sends calls without
    /// checking. A clean stop keeps running that long, to reject those calls with `NotRun` rather than leave
    /// their outcome unknown.
    presumed_live: Duration,
    calls: Mutex<Calls>,
}

impl Node {
    /// The event loop's handle. It is set only when `launch` returns, and a handler may start just before
    /// that, so this can block briefly.
    fn handle(&self) -> &Handle<RpcNode<Bytes>> {
        self.handle.wait()
    }

    /// Checks that we can send a request to `to`, and that `to` can connect back to deliver the answer.
    fn check_route(&self, to: NodeId) -> Result<(), Cause> {
        let shared = &self.handle().shared;
        if to == shared.peers.me() {
            return Ok(());
        }
        if !self.expects_guests && shared.peers.lacks(to) {
            return Err(Cause::UnknownCallee);
        }
        if self.is_reachable { Ok(()) } else { Err(Cause::NoListener) }
    }

    /// The current time on the clock that the `RpcNode` machine uses for deadlines.
    fn now(&self) -> Time {
        self.handle().shared.inbox.loop_handle.now()
    }
}
