//! The ready-made event loop: runs a state machine on threads or on tokio, with a store on disk, over TCP or your own [`link`].
//!
//! # Start here
//! Most applications use an *adapter*, which offers one family of protocols as ordinary calls. Each needs the feature of its family.
//!
//! | to | use the module |
//! |---|---|
//! | replicate your state machine, on one Raft group or on many | [`service`], [`sharding`] |
//! | change several systems together | [`transactions`], [`sagas`] |
//! | use locks, leases and unique ids | [`coordination`] |
//! | store events, and queue messages | [`events`] |
//! | replicate data without a leader | [`crdt`], [`leaderless`] |
//! | call other nodes and services | [`rpc`], [`routing`], [`admission`] |
//!
//! Each store is made once by `create`. `start` refuses a missing store, whereas `open` may create one. The handle of each node is a
//! [`RunningNode`](running::RunningNode), and the errors of its requests are [`Retryable`](crate::retryable::Retryable).
//! [`docs/guides/adapters.md`] shows all three.
//!
//! To run a bare machine, call [`start`] with [`Options`] and a [`Store`], usually a [`WalStore`]. It recovers the machine, and
//! returns a [`Handle`] for requests, and the [`Notices`] from the machine to the application, in order. The event loop, the network
//! and the stores know no protocol.
//!
//! # The node of each adapter
//! | module | the list of nodes goes to | running node | `health()` returns |
//! |---|---|---|---|
//! | `service` | `Setup::new` | [`Service`](service::Service) | [`Health`](service::Health): leader, members, readiness |
//! | `service`, many groups | `Setup::new` | [`Host`](service::Host) | [`NodeHealth`]: whether it runs, and which peers it reaches |
//! | `coordination`, `events` | `service::Setup::new` | [`KeyspaceNode`](coordination::KeyspaceNode), [`EventNode`](events::EventNode) | `Health` |
//! | `sharding` | `Setup::new` | [`Node`](sharding::Node) | a `Health` for each group |
//! | `sagas` | `Setup::replicated` | [`Sagas`](sagas::Sagas) | `NodeHealth` |
//! | `transactions` | `Setup::among`; for a replicated coordinator, `Setup::replicated` | [`Transactions`](transactions::Transactions), [`ResourceServer`](transactions::ResourceServer) | `NodeHealth` |
//! | `crdt` | `Setup::new` | [`SyncedCrdt`](crdt::SyncedCrdt) | `NodeHealth` |
//! | `leaderless` | `Setup::new` | [`Leaderless`](leaderless::Leaderless) | `NodeHealth` |
//! | `rpc` | `Setup::among` | [`Rpc`](rpc::Rpc) | `NodeHealth` |
//!
//! # Creating a store
//! - A start on a missing or empty directory fails with [`StoreError::Missing`], and writes nothing. A leaderless member wraps that error in
//!   [`StartError::NeedsRebuild`]. Check the mount before you rebuild it.
//! - A second `create` fails with [`StoreError::Exists`], and changes nothing. So does a first one beside any file except `lost+found`, `.DS_Store`,
//!   `System Volume Information` and `$RECYCLE.BIN`.
//! - After a crash during `create`, either `start` succeeds or `create` can be repeated.
//! - A generator of ids reports these errors as text, in `IdError::Io`.
//! - `start` also runs a store that `open` has created. For a service, a keyspace or events, `open` draws the id of the cluster: pass
//!   `health().cluster` to `Setup::single`. For these three, `open` refuses a store from `create`, because that node may have peers.
//! - A served resource starts with `serve`, and a `Host` with `start_host`. Neither creates a store.
//!
//! # Dropping a result
//! | result | of | starts | a drop |
//! |---|---|---|---|
//! | [`Reply`](service::Reply) | services, sagas, transactions, CRDTs; `write` and `read` of shards | at the call | does not cancel it. A clean stop waits for a write, and `join` reports its loss |
//! | `Pending` | the keyspace and its locks | at `.await` or `.wait()` | ends the retries. A write may have taken effect |
//! | | registers; `write_here` and `read_here` of shards | at the call | does not cancel the submitted attempt |
//! | [`EventReply`](events::EventReply) | events, topics and queues | at the call | leaves the retries of a write to the node |
//! | [`Deferred`](events::Deferred) | work that calls your code, such as a command of an aggregate | at `.await` or `.wait()` | cancels the rest. A write may have taken effect |
//! | [`Call`](rpc::Call) | `rpc` | at the call | cancels the call, which may have run |
//!
//! # Tasks
//! [`Options::runtime`] chooses whether tasks are threads or run on tokio. All else is the same code. On either runtime, the
//! application may block or `await`.
//! - One task, the event loop, steps the machine behind the [ledger](crate::ledger). It waits only for its inbox and its timers:
//!   never for the disk, a peer or the application. On a host, the same loop and the same tasks serve many Raft groups.
//! - One writes to the store, always on a thread. The records that accumulate during an fsync form the next
//!   batch (group commit).
//! - One for each peer maintains a connection and writes frames to it, many at a time. While there is no connection,
//!   each attempt to connect has a task of its own, and the lookup of a [host name](Endpoint) a thread.
//! - One accepts connections; one more for each connection reads frames.
//!
//! # Promises
//! - **Backpressure.** Every queue is bounded ([`Limits`]). When a queue is full, messages to a peer replace the
//!   oldest ones, requests are refused, and messages from peers wait in their connections.
//! - **Failed writes.** A failed write stops the node ([`NodeError::Store`]), and no message or notice that
//!   waited for it is released. The store is not used again, because an fsync that succeeds after a failed
//!   one proves nothing (Rebello et al., "Can Applications Recover from fsync Failures?", ATC 2020).
//! - **Identity checks.** A frame of another cluster, for another node or from an unknown one closes its connection.
//!   This protects against mistakes. Only `Options::tls` (feature `tls`) protects against attackers, so a node needs it, or
//!   [`Options::insecure`], to listen beyond loopback.
//! - **Silent partitions.** If the network drops packets without an error, each connection is closed after three
//!   keep-alive intervals without a byte, and replaced soon after the network works again. TCP alone may need as long
//!   as the partition lasted. Slow links and slow applications do not close a connection.
//! - **Slow applications.** A slow application delays only its own node. When its notices pile up, the node
//!   first refuses requests, then stops reading messages; timers, heartbeats included, go on. A follower that is so
//!   far behind may time out and start an election. A protocol with pre-vote is not disturbed by this.
//! - **Clean stops.** An adapter's `shutdown` refuses new requests, and finishes the accepted ones within
//!   [`Limits::stop_timeout`]. A request that remains fails. If its reply was dropped, `join` returns [`NodeError::Unfinished`].
//! - **Crash-only.** Once that work is finished, a stop takes the same path as a crash, so every restart
//!   exercises recovery.
//!
//! # Observability
//! [`Handle::metrics`] returns counters; the feature `metrics` exports them. With the feature `tracing`, each task has a span
//! `quorate`, with events for starts, stops, connections and batches. No event contains data of the application.
//!
//! A node's threads never block on logging. Its lines for standard error and its `tracing` events pass
//! through a [`LogQueue`].
//!
#![cfg_attr(feature = "manual", doc = "[`docs/guides/adapters.md`]: crate::manual::adapters")]
#![allow(clippy::disallowed_types, reason = "the driver shares state between tasks")]
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests use real files, sockets and threads"))]

/// Emits a `tracing` event of this level, if that feature is enabled. In a simulation, warnings and errors
/// also go into the timeline.
///
/// The event is queued, so that a node never waits for the subscriber. `direct` is for code on the application's threads.
macro_rules! event {
    (direct $level:ident, $($message:tt)+) => {{
        #[cfg(feature = "tracing")]
        tracing::$level!($($message)+);
        event!(@timeline $level, $($message)+);
    }};
    ($level:ident, $($message:tt)+) => {{
        #[cfg(feature = "tracing")]
        if event!(@is_wanted $level) {
            $crate::driver::runtime::log::trace_later(format!($($message)+), |text| tracing::$level!("{text}"));
        }
        event!(@timeline $level, $($message)+);
    }};
    (@is_wanted trace) => { tracing::event_enabled!(tracing::Level::TRACE) };
    (@is_wanted debug) => { tracing::event_enabled!(tracing::Level::DEBUG) };
    // Always emit events of the other levels. They are rare, and even without a subscriber `tracing` may
    // forward them to the `log` crate, which `event_enabled!` would miss.
    (@is_wanted $level:ident) => { true };
    (@timeline $level:ident, $($message:tt)+) => {
        #[cfg(not(feature = "tracing"))]
        let _ = || format!($($message)+);
        #[cfg(feature = "testing")]
        $crate::driver::runtime::log_event(stringify!($level), &|| format!($($message)+));
    };
}

mod adapter;
#[cfg(feature = "resilience")]
pub mod admission;
#[cfg(feature = "coordination")]
pub mod coordination;
#[cfg(feature = "crdt")]
pub mod crdt;
mod event_loop;
#[cfg(feature = "events")]
pub mod events;
#[cfg(feature = "leaderless")]
pub mod leaderless;
mod network;
#[cfg(feature = "routing")]
pub mod routing;
#[cfg(feature = "rpc")]
pub mod rpc;
mod runtime;
#[cfg(feature = "saga")]
pub mod sagas;
pub mod service;
#[cfg(feature = "sharding")]
pub mod sharding;
#[cfg(feature = "testing")]
pub(crate) mod simulation;
mod store;
#[cfg(feature = "commit")]
pub mod transactions;

#[cfg(any(feature = "coordination", feature = "events", feature = "leaderless", feature = "sharding"))]
pub use adapter::pending::Pending;
pub use adapter::reply::ReplyFuture;
pub use adapter::running;
pub use event_loop::Driven;
pub use event_loop::disk::StoreDamage;
pub use event_loop::error::{NodeError, RequestError, StartError};
pub use event_loop::health::{NodeCondition, NodeHealth};
pub use event_loop::node::{Handle, Notices, Stopped, start, start_recovered};
pub use network::dialer::Resolver;
pub use network::endpoint::{Endpoint, InvalidEndpoint};
pub use network::link;
pub use network::link_error::{LinkError, LinkErrorKind, OnLinkError};
pub use network::options::Options;
pub use network::peers::PeerHealth;
#[cfg(feature = "tls")]
pub use network::tls::{PemFile, Tls, TlsError, TlsMode};
pub use network::undeliverable::{OnUndeliverable, Undeliverable};
pub use runtime::Runtime;
pub use runtime::limits::Limits;
pub use runtime::log::LogQueue;
pub use runtime::metrics::Metrics;
pub use store::memory_store::MemoryStore;
#[cfg(feature = "redb")]
pub use store::redb_store::RedbStore;
pub use store::wal_store::{StoreReader, WalStore};
pub use store::{ScrubStep, Store, StoreError};
