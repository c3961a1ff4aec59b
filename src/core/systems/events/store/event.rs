//! The event store's public value types: events, positions and versions, appends and their results, and
//! limits.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use super::EventError;
use crate::id::id;
use crate::raft::Index;

/// The place of an event in the order over all streams. A cursor is the position of the last event that its reader has.
///
/// Positions begin at 1. After a restore they jump beyond 2^53, so that none repeats. JavaScript would round such a number, so in
/// JSON and other text formats a position is a **string** of digits. It is also read from a number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_structs, reason = "a newtype")]
pub struct EventPosition(#[serde(with = "super::digits")] pub u64);

id!(
    /// The number of events in a stream, and so the place of its last event. Versions have no gaps. After a restore, the
    /// versions of lost events are used again.
    StreamVersion(u64),
    ""
);

impl EventPosition {
    /// Before the first event.
    pub const START: Self = Self(0);
}

impl fmt::Display for EventPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl StreamVersion {
    /// The version of a stream without events.
    pub const EMPTY: Self = Self(0);
}

/// The idempotency key of an event, unique over all streams: a UUID, for example.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_structs, reason = "made by the application")]
pub struct EventId(pub u128);

impl fmt::Display for EventId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// The condition of an append: optimistic concurrency control.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum ExpectedVersion {
    /// No condition.
    Any,
    /// The stream has this version.
    Exact(StreamVersion),
}

impl From<StreamVersion> for ExpectedVersion {
    fn from(version: StreamVersion) -> Self {
        Self::Exact(version)
    }
}

/// An event to append. The store interprets only its id.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct NewEvent {
    /// A clone has the same id, so appending it is a retry.
    pub id: EventId,
    /// The name of its type.
    pub kind: String,
    /// Its content.
    #[serde(with = "serde_bytes")]
    pub data: Vec<u8>,
    /// Anything else, such as its time or its cause.
    #[serde(with = "serde_bytes")]
    pub metadata: Vec<u8>,
}

impl NewEvent {
    /// An event with an id of the application. With the feature `std`, `NewEvent::new` draws one.
    #[must_use]
    pub fn with_id(id: EventId, kind: impl Into<String>, data: impl Into<Vec<u8>>) -> Self {
        Self { id, kind: kind.into(), data: data.into(), metadata: Vec::new() }
    }

    /// Sets the metadata.
    #[must_use]
    pub fn metadata(self, metadata: impl Into<Vec<u8>>) -> Self {
        Self { metadata: metadata.into(), ..self }
    }
}

/// An event in the store.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct StoredEvent {
    /// Its place among all events.
    pub position: EventPosition,
    /// The name of its stream.
    pub stream: Arc<str>,
    /// Its place in that stream.
    pub version: StreamVersion,
    /// Its id.
    pub id: EventId,
    /// The name of its type.
    pub kind: String,
    /// Its content.
    pub data: Vec<u8>,
    /// Its metadata.
    pub metadata: Vec<u8>,
}

impl StoredEvent {
    /// `event` at this place, for example to test a consumer.
    #[must_use]
    pub fn new(
        position: EventPosition,
        stream: impl Into<Arc<str>>,
        version: StreamVersion,
        event: NewEvent,
    ) -> Self {
        let NewEvent { id, kind, data, metadata } = event;
        Self { position, stream: stream.into(), version, id, kind, data, metadata }
    }
}

/// Events for one stream: all of them are appended, at consecutive positions, or none.
///
/// An append with the stream and the ids of an earlier one is a retry. It returns the first result, whatever its content and
/// its expected version, while those ids are in the [window](EventLimits::id_window).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct Append {
    /// The name of the stream. Its first append creates it.
    pub stream: String,
    /// The condition.
    pub expected: ExpectedVersion,
    /// The events, in order.
    pub events: Vec<NewEvent>,
    /// An entry of the Raft log that was committed before the first attempt. With it, an attempt that is older than the window fails with
    /// [`EventError::WindowPassed`]. Without it, that attempt counts as new: it conflicts, or with [`ExpectedVersion::Any`]
    /// appends its events again.
    pub since: Option<Index>,
}

impl Append {
    /// The most events.
    pub const MAX_EVENTS: usize = 1024;
    /// The most bytes of the kinds, data and metadata of all events.
    pub const MAX_BYTES: usize = 1_000_000;
    /// The longest name of a stream, in bytes.
    pub const MAX_STREAM_BYTES: usize = 1024;

    /// An append without [`since`](Self::since).
    #[must_use]
    pub fn new(
        stream: impl Into<String>,
        expected: impl Into<ExpectedVersion>,
        events: impl IntoIterator<Item = NewEvent>,
    ) -> Self {
        let events = events.into_iter().collect();
        Self { stream: stream.into(), expected: expected.into(), events, since: None }
    }

    /// Checks the length of the stream's name, and the number and size of the events. This needs no state, so
    /// the client can do it before sending.
    pub(crate) fn validate(&self) -> Result<(), EventError> {
        let (name, events) = (self.stream.len(), self.events.len());
        if !(1..=Self::MAX_STREAM_BYTES).contains(&name) {
            return Err(EventError::StreamName { bytes: name as u64 });
        }
        if !(1..=Self::MAX_EVENTS).contains(&events) {
            return Err(EventError::EventCount { events: events as u64 });
        }
        let bytes: usize =
            self.events.iter().map(|it| it.kind.len() + it.data.len() + it.metadata.len()).sum();
        if bytes > Self::MAX_BYTES {
            return Err(EventError::TooLarge { bytes: bytes as u64 });
        }
        Ok(())
    }
}

/// The result of an [`Append`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Appended {
    /// The version of its last event: the next append expects it.
    pub version: StreamVersion,
    /// The position of its last event.
    pub position: EventPosition,
    /// Whether an earlier attempt has appended the events.
    pub is_repeat: bool,
}

/// The limits of an event store. They are part of the replicated state, so all replicas use the same ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct EventLimits {
    /// The ids of at least this many recent events are retained, to recognise retries. Each takes about 130 bytes of memory.
    /// The default is 100,000.
    pub id_window: u32,
    /// A page of history goes to the disk once it has this size. A read loads whole pages, so a page that several streams share
    /// ends at an eighth of it, or at 4 KiB if that is more. The default is 32 KiB.
    pub page_bytes: u32,
    /// The index in memory has an entry for every so many events of a stream. A read of the stream loads up to this many pages
    /// for its first event. The default is 128.
    pub index_interval: u32,
}

impl Default for EventLimits {
    fn default() -> Self {
        Self { id_window: 100_000, page_bytes: 32 << 10, index_interval: 128 }
    }
}

impl EventLimits {
    pub(super) fn validate(&self) -> Result<(), EventError> {
        let ranges = [
            ("id_window", self.id_window, 10_000_000),
            ("page_bytes", self.page_bytes, 1 << 20),
            ("index_interval", self.index_interval, 1 << 16),
        ];
        match ranges.into_iter().find(|(_, value, max)| !(1..=*max).contains(value)) {
            Some((field, value, max)) => Err(EventError::Limit { field: field.into(), value, max }),
            None => Ok(()),
        }
    }
}
