//! Event sourcing and publish-subscribe on one replicated log.
//!
//! # Start here
//! Applications open a `driver::events::EventNode`, in one directory or on Raft with several nodes. [`docs/systems/events.md`] is the guide.
//! This module has the values and the traits that such a node works with.
//!
//! | to | use |
//! |---|---|
//! | append events | [`NewEvent`], [`ExpectedVersion`], [`EventError`] |
//! | read them | [`StoredEvent`], [`EventPosition`], [`StreamVersion`] |
//! | decide on commands | [`aggregate`] |
//! | compute views, and sums over time | [`projection`], [`window`] |
//! | configure queues | [`broker`] |
//! | connect a database | [`outbox`], [`inbox`] |
//!
//! # Without the driver
//! [`EventLog`] is a [state machine](crate::replicated::StateMachine) with an event store: streams of events, atomic appends
//! with optimistic concurrency, and one order over all streams. It accepts an [`EventCommand`] or an [`EventQuery`].
//!
//! ```
//! use quorate::events::{Append, EventAnswer, EventCommand, EventError, EventId, EventLog, EventPosition};
//! use quorate::events::{EventQuery, EventResponse, NewEvent, StreamVersion};
//! use quorate::{raft::Index, replicated::StateMachine};
//!
//! let open = |id| {
//!     let event = NewEvent::with_id(EventId(id), "Opened", "Ada");
//!     EventCommand::Append(Append::new("account-1", StreamVersion::EMPTY, [event]))
//! };
//! let mut log = EventLog::default();
//! assert!(matches!(log.apply(Index(1), open(7)), EventResponse::Appended(first) if !first.is_repeat));
//! assert!(matches!(log.apply(Index(2), open(7)), EventResponse::Appended(retry) if retry.is_repeat));
//! assert!(matches!(log.apply(Index(3), open(8)), EventResponse::Refused(EventError::Conflict { .. })));
//!
//! let EventAnswer::Scan(scan) = log.query(EventQuery::After(EventPosition::START)) else { unreachable!() };
//! assert_eq!(scan.missing_page(), None); // old events would need a page from the disk
//! assert_eq!(scan.into_events()[0].data, b"Ada");
//! ```
//!
//! [`docs/systems/events.md`]: ../../quorate/manual/events/index.html

// | file | concern |
// |---|---|
// | `log.rs` | the state machine: its commands, queries and snapshots |
// | `broker.rs` | topics and queues |
// | `store.rs` | appends, the index of streams, the jump after a restore |
// | `store/event.rs`, `store/error.rs` | events, appends, limits and errors |
// | `store/ids.rs` | deduplication by event id |
// | `store/page.rs`, `store/scan.rs` | history on disk: its format, and reads |
// | `adapter.rs` | the clients that the driver runs: cursors, producers, consumers, wake-ups |
// | `aggregate` | commands that are decided on the fold of a stream |
// | `projection`, `window` | read models with a checkpoint; windows over event time |
// | `outbox`, `inbox` | messages from and to your own database |

pub(crate) mod adapter;
pub mod aggregate;
pub mod broker;
pub mod inbox;
mod log;
pub mod outbox;
pub mod projection;
mod store;
pub mod window;

pub use log::{EventAnswer, EventCommand, EventLog, EventQuery, EventResponse};
pub use store::{
    Append, Appended, EventError, EventId, EventLimits, EventPosition, ExpectedVersion, NewEvent, Scan,
    StoredEvent, StreamVersion,
};

/// Not part of the public API: see `internal/hidden.rs`.
pub(crate) mod hidden {
    pub use super::log::EventLogPart;
}
