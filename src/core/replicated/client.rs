//! The client of a replicated service, without I/O. [`Caller`] owns the session, the command numbers, the choice of
//! the node, the retries and the deadlines. With the driver, use `driver::service::Client`, which runs it.
//!
//! A write runs at most once, however often the caller sends it, and **an unknown outcome never becomes "not
//! applied"**. Suppose that a connection breaks after a write was sent, and the next node refuses the write because
//! its queue is full. The first attempt may still commit. So the write ends as
//! [`Error::Unknown`](super::Error::Unknown), although its last error was [`NotApplied`](super::Error::NotApplied).
//!
//! # Example
//! Your transport carries [`Request`](super::Request)s to a [`Replica`](super::Replica), and its
//! [`Notice`](super::Notice)s back. Here the replicas are in the same process.
#![cfg_attr(feature = "testing", doc = "```")]
#![cfg_attr(not(feature = "testing"), doc = "```ignore")]
//! use std::{sync::Arc, time::Duration};
//! use quorate::id::{ClusterId, NodeId};
//! use quorate::replicated::client::{Action, Caller, CallerConfig};
//! use quorate::replicated::{Config, Member, Notice, Replica, StateMachine};
//! use quorate::{raft, testing::Cluster};
//! # #[derive(Clone, Debug, Default)]
//! # struct Counter(u64);
//! # impl StateMachine for Counter {
//! #     type Command = u64;
//! #     type Response = u64;
//! #     type Query = ();
//! #     type Answer = u64;
//! #     type Snapshot = [u64; 1];
//! #     fn apply(&mut self, _: raft::Index, amount: u64) -> u64 { self.0 += amount; self.0 }
//! #     fn query(&self, (): ()) -> u64 { self.0 }
//! #     fn snapshot(&self) -> [u64; 1] { [self.0] }
//! #     fn restore(&mut self, sum: u64) { self.0 = sum; }
//! # }
//!
//! let nodes = [1, 2, 3].map(NodeId);
//! let config = Arc::new(Config::new(raft::Config::new(ClusterId(1), nodes)));
//! let mut cluster = Cluster::<Replica<Counter>>::new(7);
//! for me in nodes {
//!     cluster.add(me, Member { me, config: config.clone() });
//! }
//!
//! let seed = 42; // a new random number at each start
//! let mut caller = Caller::new(CallerConfig::new(nodes.len()), seed)?;
//! let mut node = nodes[0];
//! let id = caller.write(5, Duration::from_secs(15), cluster.clock(node));
//! let result = loop {
//!     let now = cluster.clock(node);
//!     match caller.poll(now) {
//!         Some(Action::Connect { position }) => {
//!             node = nodes[position];
//!             caller.on_connected(config.sessions, now);
//!         }
//!         Some(Action::Send { request, .. }) => cluster.request(node, request),
//!         Some(Action::Disconnect) => {}
//!         Some(Action::Done(notice)) => break notice,
//!         None => {
//!             cluster.advance(Duration::from_millis(10)); // wait for the node, or until `caller.deadline()`
//!             caller.on_keep_alive(cluster.clock(node));
//!             for notice in cluster.take_notices(node) {
//!                 caller.on_notice(notice, cluster.clock(node));
//!             }
//!         }
//!     }
//! };
//! assert_eq!(result, Notice::Applied { id, response: 5 });
//! # Ok::<(), quorate::config::ConfigError>(())
//! ```
//!
//! # The node's side
//! - Send a keep-alive several times a second, but only while the replica [is ready](super::Replica::is_ready). That lets
//!   the caller distinguish a slow node from one that is frozen, cut off or removed.
//! - Answer each request, or close the connection. Give each request an id of your own before you pass it on,
//!   because the ids of two callers may be equal.
//! - Accept only the requests that a caller sends: `OpenSession`, `CloseSession`, `ReleaseSession`, `Write` and
//!   `Read`. Other requests change the members.

// | file | concern |
// |---|---|
// | `caller.rs` | the calls of one client, from their start to their result |
// | `rotation.rs` | which node the caller uses, and when it leaves that node |
// | `attempts.rs`, `schedule.rs` | whether and when a failed request is retried, and which error its caller gets |
// | `session.rs`, `numbers.rs` | when a session is opened and ended, and the number of each write |
// | `protocol.rs` | the messages between the driver's client and a node |
// | `share.rs` | how much of a node's capacity its clients may use |
//
// The keyspace, the event store and the shards use the third and the fourth row without a `Caller`.

pub(crate) mod attempts;
mod caller;
pub(crate) mod numbers;
pub(crate) mod protocol;
mod rotation;
pub(crate) mod schedule;
pub(crate) mod session;
pub(crate) mod share;

pub use caller::{Action, Caller, CallerConfig};
