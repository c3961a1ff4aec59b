//! Awaitable leaderless replication: runs [`Registers`] with your key and value types, on threads or on tokio.
//!
//! # Start here
//! 1. List the members in a [`Setup`]. Call [`Setup::create`] once in the life of a store, and [`Setup::start`] at each start.
//! 2. Call [`Leaderless::put`], [`Leaderless::get`] and [`Leaderless::delete`] at any member.
//! 3. After the loss of a disk, create the store again, and call [`Leaderless::rebuild`].
//!
//! [`docs/systems/leaderless.md`] has a cluster of three. The [machine](crate::leaderless) makes every decision: this module encodes values
//! and wakes callers. It never repeats a write.
//!
#![cfg_attr(feature = "manual", doc = "[`docs/systems/leaderless.md`]: crate::manual::leaderless")]

mod bytes;

use core::fmt;
use core::marker::PhantomData;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};

use serde::Serialize;
use serde::de::DeserializeOwned;

use self::bytes::Bytes;
use super::runtime::{Callers, random};
use crate::config::ConfigError;
use crate::driver::adapter::fingerprint::Fingerprint;
use crate::driver::adapter::own_address::{OwnAddress, as_text, network_methods};
use crate::driver::adapter::pending::Pending;
use crate::driver::adapter::reply::{Promise, ReplyFuture};
use crate::driver::adapter::running::{RunningNode, forward_lifecycle};
use crate::driver::event_loop::error::{NodeError, RequestError, StartError};
use crate::driver::event_loop::health::NodeHealth;
use crate::driver::event_loop::node::{Handle, Shared, launch};
use crate::driver::event_loop::stepper::NoticeHandler;
use crate::driver::network::endpoint::Endpoint;
use crate::driver::network::options::Options;
use crate::driver::runtime::lock;
use crate::driver::runtime::metrics::Metrics;
use crate::driver::store::wal_store::WalStore;
use crate::durable::{Identity, Recover};
use crate::id::{ClusterId, NodeId};
use crate::internal::hidden::leaderless::{Cell, Entry};
use crate::internal::require;
use crate::leaderless::{Config, Launch, Notice, Registers, Rejection, Request};
use crate::wire::Encoding;

pub use crate::leaderless::{Consistency, Error, Status};

type Node = Registers<Bytes, Bytes>;
type Disk = WalStore<Cell, Entry<Bytes, Bytes>>;

/// An upper bound on the overhead of a message, in addition to its keys and values.
const HEADER_BYTES: usize = 1024;

/// Everything that a member needs to start.
#[derive(Debug)]
#[must_use = "nothing runs before `start`"]
pub struct Setup {
    /// N, R and W, the limits and the timeout.
    pub config: Config,
    /// The runtime and the limits of the driver. Without a listener, the node binds its own address.
    pub options: Options,
    /// The format of the values that this node writes. Keys are always in plain postcard.
    pub encoding: Encoding,
    own: OwnAddress,
}

impl Setup {
    /// The defaults for node `me`. `members` include `me`, and never change; their addresses may. An address is a socket address, or a
    /// text such as `"db1:7100"`. Invalid text is an error of [`create`](Self::create) and [`start`](Self::start).
    pub fn new(
        cluster: ClusterId,
        me: NodeId,
        members: impl IntoIterator<Item = (NodeId, impl fmt::Display)>,
    ) -> Self {
        let mut options = Options::new(Identity { cluster, node: me });
        let members = as_text(members);
        let mut own = OwnAddress::among(&mut options, "members", &members);
        own.listed = own.listed.and_then(|listed| require_distinct_addresses(&members).map(|()| listed));
        let config = Config::new(cluster, members.iter().map(|(node, _)| *node));
        Self { config, options, encoding: Encoding::default(), own }
    }

    network_methods!();

    /// Creates an empty store: for a new cluster, or for the [rebuild](Leaderless::rebuild) of a node that lost its disk.
    ///
    /// # Errors
    /// [`StartError`]: the setup is invalid, or the directory is not empty.
    pub fn create(&self, directory: impl AsRef<Path>) -> Result<(), StartError> {
        self.create_store(directory.as_ref())
    }

    fn create_store(&self, directory: &Path) -> Result<(), StartError> {
        self.validate().map_err(StartError::Options)?;
        Disk::create(directory, self.options.identity, &[]).map_err(StartError::Store)
    }

    /// Starts the member on its store. The store's first start fixes its [`Quorums`](crate::leaderless::Quorums).
    ///
    /// Keys are equal if their encodings are. `K: Ord` keeps out floats and hashed containers, whose equal values can differ there.
    ///
    /// # Errors
    /// [`StartError`]: the setup is invalid, the address is in use, or the store is missing or belongs to other settings.
    pub fn start<K, V>(self, directory: impl AsRef<Path>) -> Result<Leaderless<K, V>, StartError>
    where
        K: Serialize + DeserializeOwned + Ord,
        V: Serialize + DeserializeOwned + 'static,
    {
        Ok(Leaderless { owner: Arc::new(self.launch(directory.as_ref())?), types: PhantomData })
    }

    fn launch(self, directory: &Path) -> Result<Owner, StartError> {
        self.validate().map_err(StartError::Options)?;
        let Self { config, mut options, encoding, own } = self;
        let store = Disk::open(directory, options.identity).map_err(|error| {
            if error.is_lost() { StartError::NeedsRebuild(error) } else { StartError::Store(error) }
        })?;
        let fingerprint = Fingerprint::check(directory, &options).map_err(StartError::Store)?;
        let max_operations = config.max_operations;
        let quorum = config.quorums.read.max(config.quorums.write);
        let machine = Node::recover(Launch::new(options.identity.node, config, random()), &store, 0)?;
        own.listen(&mut options)?;
        fingerprint.record().map_err(StartError::Store)?;
        // Turn off the event loop's limit on queued requests. `Waiting` already limits them to
        // `max_operations`, and callers should see only that one limit.
        options.limits.requests = usize::MAX;
        let waiting = Arc::new(Mutex::new(Waiting {
            operations: Callers::new(max_operations),
            rebuilds: Vec::new(),
            status: machine.status(),
            rejection: None,
            has_stopped: false,
        }));
        let handle = launch(options, machine, store, Dispatcher(Arc::clone(&waiting)))?;
        Ok(Owner { handle, waiting, encoding, max_operations, quorum })
    }

    fn validate(&self) -> Result<(), ConfigError> {
        self.own.validate()?;
        self.config.validate()?;
        // The largest message is a chunk of a rebuild. It has an entry and the previous key, each of which
        // can take up to `max_entry_bytes`.
        let (entry, frame) = (self.config.max_entry_bytes, self.options.limits.message_bytes);
        let most = (frame as usize).saturating_sub(HEADER_BYTES) / 2;
        require!(
            entry <= most,
            "max_entry_bytes",
            "is {entry}, but limits.message_bytes is {frame}: use at most {most}, or raise that limit"
        );
        Ok(())
    }
}

fn require_distinct_addresses(members: &[(NodeId, String)]) -> Result<(), ConfigError> {
    let mut owners = BTreeMap::new();
    for (node, text) in members {
        if let Some(other) = text.parse::<Endpoint>().ok().and_then(|endpoint| owners.insert(endpoint, node))
        {
            let problem = format!("has {text} for {other} and for {node}: give each its own address");
            return Err(ConfigError { field: "members", problem });
        }
    }
    Ok(())
}

/// The handle of a running member. Clones refer to the same node, which stops when the last one is dropped.
///
/// Each operation begins at once, and ends within [`Config::timeout`]. Dropping its result does not cancel it.
#[must_use = "the node stops when its last handle is dropped"]
pub struct Leaderless<K, V> {
    owner: Arc<Owner>,
    types: PhantomData<fn(K, V) -> V>,
}

impl<K, V> Leaderless<K, V>
where
    K: Serialize + DeserializeOwned + Ord,
    V: Serialize + DeserializeOwned + 'static,
{
    /// Reads `key`. `None` if it was deleted or never written.
    pub fn get(&self, key: &K) -> Pending<Option<V>, Error> {
        let reply = self.owner.submit(encode(Encoding::Postcard, key).map(|key| (key, None)));
        // Decode in the caller's task, so that the application's `Deserialize` code does not run in the event
        // loop.
        Pending::lazy(async move {
            let unreadable = Error::Unreadable { type_name: core::any::type_name::<V>() };
            reply.await?.map(|bytes| Encoding::decode(&bytes.0).map_err(|_| unreadable)).transpose()
        })
    }

    /// Sets `key` to `value`. After [`Error::InDoubt`] the write may still take effect; after other errors it has none.
    pub fn put(&self, key: &K, value: &V) -> Pending<(), Error> {
        self.owner.write(encode(Encoding::Postcard, key), encode(self.owner.encoding, value).map(Some))
    }

    /// Deletes `key`, with the errors of [`put`](Self::put). Its tombstone occupies one of [`Config::max_keys`] for ever.
    pub fn delete(&self, key: &K) -> Pending<(), Error> {
        self.owner.write(encode(Encoding::Postcard, key), Ok(None))
    }
}

impl<K, V> Leaderless<K, V> {
    /// Replaces this node's lost store with the new one, and copies the data: see [`Request::Rebuild`]. Ends when the store counts,
    /// at once if it does already. It has no timeout, and waits while another member is down.
    pub fn rebuild(&self) -> Pending<(), Error> {
        let mut waiting = lock(&self.owner.waiting);
        let reply = if waiting.has_stopped || self.owner.handle.request(Request::Rebuild).is_err() {
            ReplyFuture::failed(Error::Stopped)
        } else if waiting.status == Status::Counting {
            ReplyFuture::ready(Ok(()))
        } else {
            let (promise, reply) = ReplyFuture::new();
            waiting.rebuilds.push(promise);
            reply
        };
        Pending::lazy(reply)
    }

    /// Whether this member's store counts for quorums.
    #[must_use]
    pub fn status(&self) -> Status {
        lock(&self.owner.waiting).status
    }

    /// The sender of the last message that this member rejected, and the reason. It shows a member with other settings.
    #[must_use]
    pub fn last_rejection(&self) -> Option<(NodeId, Rejection)> {
        lock(&self.owner.waiting).rejection
    }

    /// Whether the node runs, and which peers it reaches.
    #[must_use]
    pub fn health(&self) -> NodeHealth {
        self.owner.handle.health()
    }

    /// The node's counters since its start.
    #[must_use]
    pub fn metrics(&self) -> Metrics {
        self.owner.handle.metrics()
    }

    /// Stops the node cleanly; returns at once. It refuses new operations, and finishes the open ones within
    /// [`stop_timeout`](super::Limits::stop_timeout). A [rebuild](Self::rebuild) does not delay it.
    pub fn shutdown(&self) {
        self.owner.handle.shutdown();
    }

    /// Stops the node as a crash would; returns at once. Open writes end with [`Error::InDoubt`], and reads with [`Error::Stopped`].
    pub fn shutdown_now(&self) {
        self.owner.handle.shutdown_now();
    }

    /// Blocks until the node has stopped, and its store and sockets are closed.
    ///
    /// # Errors
    /// [`NodeError`], if the node stopped because of a failure, or left a write [unfinished](NodeError::Unfinished) whose result was
    /// dropped.
    pub fn join(&self) -> Result<(), NodeError> {
        self.owner.handle.join()
    }

    /// As [`join`](Self::join), for asynchronous code.
    ///
    /// # Errors
    /// [`NodeError`], if the node stopped because of a failure.
    pub async fn join_async(&self) -> Result<(), NodeError> {
        self.owner.handle.join_async().await
    }
}

impl<K, V> RunningNode for Leaderless<K, V> {
    forward_lifecycle!();

    fn is_live(&self) -> bool {
        self.health().is_live()
    }

    fn is_ready(&self) -> bool {
        let health = self.health();
        let reached = 1 + health.peers.iter().filter(|peer| peer.is_connected).count();
        health.is_ready() && self.status() == Status::Counting && reached >= self.owner.quorum
    }

    fn to_prometheus(&self) -> String {
        self.health().page(self.is_ready())
    }
}

impl<K, V> Clone for Leaderless<K, V> {
    fn clone(&self) -> Self {
        Self { owner: Arc::clone(&self.owner), types: PhantomData }
    }
}

impl<K, V> fmt::Debug for Leaderless<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Leaderless").field(&self.owner.handle).finish()
    }
}

fn encode<T: Serialize + DeserializeOwned>(encoding: Encoding, value: &T) -> Result<Bytes, Error> {
    encoding.encode(value).map(|bytes| Bytes(bytes.into())).map_err(|_| Error::Unencodable)
}

/// Stops the node when it is dropped.
struct Owner {
    handle: Handle<Node>,
    waiting: Arc<Mutex<Waiting>>,
    encoding: Encoding,
    max_operations: usize,
    /// The larger of R and W.
    quorum: usize,
}

/// An operation on a key. The second field is `None` for a read, `Some(None)` for a deletion, and otherwise
/// the value to write.
type Access = (Bytes, Option<Option<Bytes>>);

impl Owner {
    fn write(&self, key: Result<Bytes, Error>, value: Result<Option<Bytes>, Error>) -> Pending<(), Error> {
        let reply = self.submit(key.and_then(|key| Ok((key, Some(value?)))));
        Pending::lazy(async move { reply.await.map(drop) })
    }

    fn submit(&self, access: Result<Access, Error>) -> ReplyFuture<Option<Bytes>, Error> {
        access.and_then(|access| self.try_submit(access)).unwrap_or_else(ReplyFuture::failed)
    }

    fn try_submit(&self, (key, content): Access) -> Result<ReplyFuture<Option<Bytes>, Error>, Error> {
        let busy = Error::Busy { limit: self.max_operations };
        let ticket = self.handle.drain().accept().ok_or(Error::Stopped)?;
        let mut waiting = lock(&self.waiting);
        let id = waiting.operations.next_id().map_err(|reason| reason.pick(busy, Error::Stopped))?;
        let is_write = content.is_some();
        let (request, at_stop) = match content {
            None => (Request::Get { id, key }, Error::Stopped),
            Some(Some(value)) => (Request::Put { id, key, value }, Error::InDoubt),
            Some(None) => (Request::Delete { id, key }, Error::InDoubt),
        };
        self.handle.request(request).map_err(|refusal| match refusal {
            RequestError::Full(_) => busy,
            RequestError::Stopped(_) => Error::Stopped,
        })?;
        let (promise, reply) =
            if is_write { ReplyFuture::reported(ticket, |_| true) } else { ReplyFuture::awaited(ticket) };
        // This cannot fail: `next_id` has found a free slot, and we have held the lock since.
        let _ = waiting.operations.insert((promise, at_stop));
        Ok(reply)
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.handle.shutdown();
    }
}

/// The state that handles share with the event loop.
struct Waiting {
    /// Each open operation, with the error that its caller gets if the node stops first.
    operations: Callers<(Promise<Option<Bytes>, Error>, Error)>,
    rebuilds: Vec<Promise<(), Error>>,
    status: Status,
    rejection: Option<(NodeId, Rejection)>,
    has_stopped: bool,
}

/// Passes notices to the callers that wait for them.
struct Dispatcher(Arc<Mutex<Waiting>>);

impl NoticeHandler<Node> for Dispatcher {
    #[warn(clippy::wildcard_enum_match_arm)]
    fn on_notice(&mut self, notice: Notice<Bytes>, _: &Shared<Node>) {
        let (id, result) = match notice {
            Notice::Read { id, result } => (id, result),
            Notice::Written { id, result } => (id, result.map(|()| None)),
            Notice::Status(status) => {
                event!(info, "the store is {status:?}");
                let mut waiting = lock(&self.0);
                waiting.status = status;
                let ended = if status == Status::Counting {
                    core::mem::take(&mut waiting.rebuilds)
                } else {
                    Vec::new()
                };
                drop(waiting);
                return ended.into_iter().for_each(|promise| promise.complete(Ok(())));
            }
            Notice::Rejected { from, reason } => {
                if lock(&self.0).rejection.replace((from, reason)) != Some((from, reason)) {
                    event!(warn, "rejected a message of {from}: {reason:?}");
                }
                return;
            }
            _ => crate::driver::adapter::unknown_variant(),
        };
        let operation = lock(&self.0).operations.remove(id);
        if let Some((promise, _)) = operation {
            promise.complete(result);
        }
    }
}

impl Drop for Dispatcher {
    fn drop(&mut self) {
        let mut waiting = lock(&self.0);
        waiting.has_stopped = true;
        let operations = waiting.operations.close();
        let rebuilds = core::mem::take(&mut waiting.rebuilds);
        drop(waiting);
        operations.for_each(|(promise, error)| promise.complete(Err(error)));
        rebuilds.into_iter().for_each(|promise| promise.complete(Err(Error::Stopped)));
    }
}
