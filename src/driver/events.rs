//! The awaitable interface of [`events`](crate::events): an event store in one directory, or replicated over several nodes.
//!
//! # Start here
//! Call [`EventNode::open`] for a single node, or [`EventNode::start`] for a member of a cluster. [`docs/systems/events.md`] is the guide.
//!
//! | to | use |
//! |---|---|
//! | store events, and follow them | [`EventNode::append`], [`EventNode::subscribe`] |
//! | queue work | [`EventNode::declare_group`], a [`Producer`], and [`EventNode::consume`], which yields each [`Delivery`] |
//! | run commands on an aggregate | [`Repository`] |
//! | maintain a view | [`Projector`] |
//! | publish what a database has committed | [`relay()`] |
//!
//! Results arrive as an [`EventReply`], a [`Deferred`] or a [`Subscription`]. Each serves both asynchronous and blocking code.
//!
//! # Example
//! ```
//! use quorate::driver::events::EventNode;
//! use quorate::events::{EventPosition, NewEvent, StreamVersion};
//!
//! # let directory = tempfile::tempdir()?;
//! let node = EventNode::open(&directory)?;
//! let opened = node.append("account-1", StreamVersion::EMPTY, [NewEvent::new("Opened", "Ada")]).wait()?;
//! node.append("account-1", opened.version, [NewEvent::new("Deposited", "100")]).wait()?;
//!
//! for event in node.subscribe(EventPosition::START).into_iter().take(2) {
//!     println!("{}", event?.kind);
//! }
//! node.close()?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Limits and defaults
//! The settings belong to [`GroupConfig`](crate::events::broker::GroupConfig), [`BrokerLimits`](crate::events::broker::BrokerLimits),
//! [`EventLimits`](crate::events::EventLimits) and [`Aggregate`](crate::events::aggregate::Aggregate), which have further ones.
//!
//! | what | default | setting | beyond it |
//! |---|---|---|---|
//! | backlog of one group, with dead letters | 512 MiB | `max_backlog_bytes` | `GroupFull` |
//! | backlogs of all groups | 1 GiB | `max_bytes` | `Full`, which names the largest group |
//! | messages that no group needs, even on a full disk | 1 hour, 64 MiB | `retain_for`, `retain_bytes` | the oldest are removed |
//! | one message | 512 KiB | fixed | `OutOfRange` |
//! | messages that wait in a producer | 64 MiB | fixed | the publish fails |
//! | credit of a consumer | at most 1,024 | fixed | `OutOfRange` |
//! | one append | 1,024 events, 1 MB | fixed | `EventCount`, `TooLarge` |
//! | remembered ids of events | 100,000 | `id_window` | a retry is not recognised |
//! | idempotency keys of an aggregate | 256 | `REMEMBERED_KEYS` | the oldest is forgotten |
//! | retries of a request | 10 s | fixed | an error that states whether the outcome is unknown |
//!
#![cfg_attr(feature = "manual", doc = "[`docs/systems/events.md`]: crate::manual::events")]

// | file | concern |
// |---|---|
// | `node.rs` | the handle, and the loop that performs the calls of a client machine |
// | `store.rs` | appends, reads, and subscriptions to events |
// | `topics.rs`, `queues.rs` | producers and subscribers of topics; consumer groups |
// | `subscription.rs` | a sequence of results, for threads and for tasks |
// | `aggregate.rs`, `projection.rs`, `outbox.rs` | the repository, the runner of a view, the relay |
// | `wakeups.rs`, `batcher.rs` | the waits of subscribers; the task that sends messages or verdicts |
// | `version.rs` | the form of an append during a rolling upgrade |
// | `deferred.rs`, `background.rs` | work that runs while its caller waits, and work that has no caller |

mod aggregate;
mod background;
mod batcher;
mod deferred;
mod node;
mod outbox;
mod projection;
mod queues;
mod store;
mod subscription;
mod topics;
mod version;
mod wakeups;

pub use aggregate::Repository;
pub use deferred::Deferred;
pub use node::EventNode;
pub use outbox::relay;
pub use projection::Projector;
pub use queues::Delivery;
pub use subscription::{BlockingSubscription, Elapsed, Subscription};
pub use topics::Producer;

pub use crate::events::broker::Received;
pub use crate::events::outbox::RelayError;
pub use crate::events::projection::ProjectionError;

/// An operation of an [`EventNode`]. Its first request is already submitted, so operations can be pipelined. They take effect in
/// any order.
pub type EventReply<T, E = crate::events::EventError> = crate::driver::adapter::pending::Pending<T, E>;
