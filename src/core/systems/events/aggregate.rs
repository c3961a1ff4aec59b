//! Aggregates for event sourcing: an entity's state is the fold of its stream, and a command is decided on that state.
//!
//! An [`Aggregate`] has two pure functions. [`Root`] folds one stream. [`Execution`] runs one command with optimistic
//! concurrency control, and `driver::events::Repository` drives it. [`given`] tests the decisions.
//!
//! ```
//! use quorate::events::aggregate::{Aggregate, given};
//!
//! #[derive(Default, serde::Serialize, serde::Deserialize)]
//! struct Account {
//!     balance: u64,
//! }
//! enum Command {
//!     Deposit(u64),
//!     Withdraw(u64),
//! }
//! #[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
//! enum Event {
//!     Deposited(u64),
//!     Withdrawn(u64),
//! }
//!
//! impl Aggregate for Account {
//!     const NAME: &str = "account";
//!     type Command = Command;
//!     type Event = Event;
//!     type Rejection = &'static str;
//!
//!     fn decide(&self, command: &Command) -> Result<Vec<Event>, &'static str> {
//!         match *command {
//!             Command::Deposit(n) if self.balance.checked_add(n).is_none() => Err("too much"),
//!             Command::Deposit(n) => Ok(vec![Event::Deposited(n)]),
//!             Command::Withdraw(n) if n > self.balance => Err("insufficient funds"),
//!             Command::Withdraw(n) => Ok(vec![Event::Withdrawn(n)]),
//!         }
//!     }
//!     fn evolve(&mut self, event: &Event) {
//!         match event {
//!             Event::Deposited(n) => self.balance += n,
//!             Event::Withdrawn(n) => self.balance -= n,
//!         }
//!     }
//! }
//!
//! given::<Account>([Event::Deposited(5)]).when(Command::Withdraw(3)).then([Event::Withdrawn(3)]);
//! given::<Account>([]).when(Command::Withdraw(3)).then_rejected("insufficient funds");
//! ```
//!
//! # Stored form
//! The aggregate `alice` of this type has the stream `account/alice`. Each event has the kind `account`, and its data is
//! [self-describing](Encoding::SelfDescribing). Snapshots are events of the stream `$snapshot/account/FOLD_VERSION/alice`.
//! Snapshots are in the same log as their events, and after them, so no replica or backup has a snapshot of
//! events that it lacks.
//! Append nothing else to these streams: an event that does not decode stops its aggregate until [`Aggregate::upcast`] reads it.

mod execution;
mod given;
mod root;

use alloc::vec::Vec;
use core::fmt;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{EventError, EventId, EventPosition, NewEvent, StoredEvent};
use crate::retryable::Retryable;
use crate::wire::{self, DecodeError, EncodeError, Encoding};

pub use execution::{Execution, Step};
pub use given::{Decided, Given, given};
pub use root::Root;

/// The state of an event-sourced entity. The default value is the state before the first event.
pub trait Aggregate: Default + Serialize + DeserializeOwned {
    /// The prefix of its streams, and the kind of its events. It must not be empty, or contain `/` or `$`.
    const NAME: &'static str;
    /// The version of [`Event`](Self::Event), which is stored with each event. Raise it for a change that
    /// [the encoding](Encoding) does not allow, and implement [`upcast`](Self::upcast).
    const EVENT_VERSION: u32 = 1;
    /// A snapshot is stored after this many events; 0 disables snapshots. The log retains all of them, and subscribers receive
    /// them. One above [`MAX_BYTES`](super::Append::MAX_BYTES) is not stored: see `Repository::take_snapshot_error`.
    const SNAPSHOT_INTERVAL: u64 = 0;
    /// Raise it whenever the state, `evolve` or `upcast` changes. Snapshots of other versions are ignored.
    const FOLD_VERSION: u32 = 1;
    /// How many [keys of commands](Execution::once) each aggregate remembers. Each takes 32 bytes, also in snapshots.
    const REMEMBERED_KEYS: usize = 256;

    /// A request to change the entity.
    type Command;
    /// A stored fact about the entity.
    type Event: Serialize + DeserializeOwned;
    /// Why a command is not allowed.
    type Rejection;

    /// The events that a command causes. It may be called several times, and on an outdated state, so it must be pure.
    ///
    /// # Errors
    /// The command is not allowed in this state.
    fn decide(&self, command: &Self::Command) -> Result<Vec<Self::Event>, Self::Rejection>;

    /// Applies a committed event. It must be deterministic.
    fn evolve(&mut self, event: &Self::Event);

    /// Upcasting: converts an event of an older [`EVENT_VERSION`](Self::EVENT_VERSION) as it is read. Decode `data` into the
    /// old type with [`Encoding::decode`]. The stored event does not change.
    ///
    /// # Errors
    /// The data is not an event of that version. By default, every old version is unknown.
    fn upcast(_version: u32, _data: &[u8]) -> Result<Self::Event, DecodeError> {
        Err(DecodeError::Malformed)
    }
}

/// The aggregate's id and the upcast event, for projections and subscribers. `None` for an event of any other stream.
///
/// Fields that a newer writer has added are ignored. Loading the aggregate itself fails on such an event,
/// because its decisions must not rest on a state that ignores part of an event.
///
/// # Errors
/// The event belongs to such an aggregate, and cannot be read.
pub fn decode<A: Aggregate>(stored: &StoredEvent) -> Result<Option<(&str, A::Event)>, UnreadableEvent> {
    let id = stored.stream.strip_prefix(A::NAME).and_then(|rest| rest.strip_prefix('/'));
    id.map(|id| Ok((id, read::<A>(stored, Encoding::decode_message)?.0))).transpose()
}

/// The metadata stored with each event of an aggregate. Most events have the value `USUAL`, which is stored
/// as empty metadata to save space.
#[derive(PartialEq, Serialize, Deserialize)]
struct Metadata {
    version: u32,
    /// Whether this is the last event of a command with an idempotency key. Such an event's id is derived
    /// from the key, so `Root::fold` remembers the id in order to recognise a retry of the command.
    ends_keyed_command: bool,
}

const USUAL: Metadata = Metadata { version: 1, ends_keyed_command: false };

fn write<A: Aggregate>(
    id: EventId,
    event: &A::Event,
    ends_keyed_command: bool,
) -> Result<NewEvent, EncodeError> {
    let mut new = NewEvent::with_id(id, A::NAME, Encoding::SelfDescribing.encode(event)?);
    let metadata = Metadata { version: A::EVENT_VERSION, ends_keyed_command };
    if metadata != USUAL {
        wire::encode(&metadata, usize::MAX, &mut new.metadata)?;
    }
    Ok(new)
}

fn read<A: Aggregate>(
    stored: &StoredEvent,
    decode: impl FnOnce(&[u8]) -> Result<A::Event, DecodeError>,
) -> Result<(A::Event, Metadata), UnreadableEvent> {
    let position = stored.position;
    let undecodable = |cause| UnreadableEvent::Undecodable { position, cause };
    let metadata = if stored.metadata.is_empty() {
        USUAL
    } else {
        wire::decode(&stored.metadata).map_err(undecodable)?
    };
    let event = match metadata.version {
        version if version > A::EVENT_VERSION => return Err(UnreadableEvent::Newer { position, version }),
        version if version < A::EVENT_VERSION => A::upcast(version, &stored.data),
        _ => decode(&stored.data),
    };
    Ok((event.map_err(undecodable)?, metadata))
}

/// A stored event or snapshot that this program cannot read. An event is never skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum UnreadableEvent {
    /// A newer program has written it.
    #[error("the event at position {} has EVENT_VERSION {version}: upgrade this program", position.0)]
    Newer {
        /// The event.
        position: EventPosition,
        /// Its [`EVENT_VERSION`](Aggregate::EVENT_VERSION).
        version: u32,
    },
    /// Its bytes do not fit the type.
    #[error(
        "the event at position {} cannot be decoded ({cause}): restore its type, or implement `upcast`",
        position.0
    )]
    Undecodable {
        /// The event.
        position: EventPosition,
        /// The error of the decoder, or of [`upcast`](Aggregate::upcast).
        cause: DecodeError,
    },
    /// It is not the next event of the stream that is folded.
    #[error("the event at position {} is out of order: read after the root's version", position.0)]
    OutOfOrder {
        /// The event.
        position: EventPosition,
    },
}

/// Why a command or a load has failed. Only [`Store`](Self::Store) can mean that the outcome is unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AggregateError<R> {
    /// `decide` has rejected the command, on a state that was current during the call.
    Rejected(R),
    /// The store has failed. A conflict is returned only after [`Execution::MAX_CONFLICTS`] others.
    Store(EventError),
    /// The stream cannot be folded.
    Unreadable(UnreadableEvent),
    /// A new event or snapshot would not read back as written.
    Unwritable(EncodeError),
}

impl<R> From<EventError> for AggregateError<R> {
    fn from(error: EventError) -> Self {
        Self::Store(error)
    }
}

impl<R> From<UnreadableEvent> for AggregateError<R> {
    fn from(error: UnreadableEvent) -> Self {
        Self::Unreadable(error)
    }
}

impl<R> Retryable for AggregateError<R> {
    fn may_have_run(&self) -> bool {
        match self {
            Self::Store(error) => error.may_have_run(),
            Self::Rejected(_) | Self::Unreadable(_) | Self::Unwritable(_) => false,
        }
    }

    fn is_transient(&self) -> bool {
        match self {
            // Retrying a plain append after a conflict would conflict again. A retried command reloads the
            // stream and is decided on the new version, so it may succeed.
            Self::Store(EventError::Conflict { .. }) => true,
            Self::Store(error) => error.is_transient(),
            _ => false,
        }
    }
}

impl<R: fmt::Display> fmt::Display for AggregateError<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Rejected(rejection) => rejection.fmt(f),
            Self::Store(error) => error.fmt(f),
            Self::Unreadable(error) => error.fmt(f),
            Self::Unwritable(error) => error.fmt(f),
        }
    }
}

impl<R: fmt::Debug + fmt::Display> core::error::Error for AggregateError<R> {}
