//! `EventLog`, the replicated state machine of this module. It routes each command and query to the event
//! store or to the message broker.

use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::adapter::{Changes, ChangesQuery};
use super::broker::{
    Broker, BrokerAnswer, BrokerCommand, BrokerPart, BrokerQuery, BrokerResponse, MessageId,
};
use super::store::{Paging, Store, StorePart};
use super::{Append, Appended, EventError, EventLimits, EventPosition, Scan, StreamVersion};
use crate::raft::Index;
use crate::replicated::{ActiveLevel, StateMachine};

/// The replicated state of an event store and a message broker. See the [module](super).
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct EventLog {
    store: Store,
    broker: Broker,
}

/// A change of an [`EventLog`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum EventCommand {
    /// Appends events to one stream.
    Append(Append),
    /// Replaces the limits of the event store.
    SetLimits(EventLimits),
    /// A command for topics or queues.
    Broker(BrokerCommand),
    /// As [`Append`](Self::Append), but it begins a new page rather than share a [large one](EventLimits::page_bytes) with other
    /// streams. It needs version 1. The driver sends it once that version is active.
    AppendPaged(Append),
}

/// The result of an [`EventCommand`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum EventResponse {
    /// The events are in their stream.
    Appended(Appended),
    /// The limits apply from now on.
    LimitsSet,
    /// The command has changed nothing.
    Refused(EventError),
    /// The result of a command for topics or queues.
    Broker(BrokerResponse),
}

/// A question to an [`EventLog`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum EventQuery {
    /// The next events of all streams after this position.
    After(EventPosition),
    /// The next events of one stream.
    Stream {
        /// Its name.
        stream: String,
        /// The last version that the reader has.
        after: StreamVersion,
    },
    /// The version of this stream.
    Version(String),
    /// A version of one stream from which a read finds all its events after a position, and perhaps some earlier ones.
    Seek {
        /// Its name.
        stream: String,
        /// The cursor.
        after: EventPosition,
    },
    /// The position of the last event.
    Last,
    /// A question about topics or queues.
    Broker(BrokerQuery),
    /// For the driver's wake-ups. The answer may differ between replicas.
    #[doc(hidden)]
    #[cfg_attr(feature = "arbitrary", arbitrary(skip))]
    Changes(ChangesQuery),
}

/// The result of an [`EventQuery`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum EventAnswer {
    /// Some of the next events; none only if there is none.
    Scan(Scan),
    /// The version of the stream.
    Version(StreamVersion),
    /// The position of the last event.
    Last(EventPosition),
    /// The position or the version is not in this state.
    Refused(EventError),
    /// The answer about topics or queues.
    Broker(BrokerAnswer),
    /// For the driver's wake-ups.
    #[doc(hidden)]
    Changes(Changes),
}

/// A part of a snapshot of an [`EventLog`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct EventLogPart(Part);

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
enum Part {
    Store(StorePart),
    Broker(BrokerPart),
}

impl EventLog {
    fn append(&mut self, index: Index, append: &Append, paging: Paging) -> EventResponse {
        self.store.append(index, append, paging).map_or_else(EventResponse::Refused, EventResponse::Appended)
    }

    fn query_broker(&self, query: BrokerQuery) -> BrokerAnswer {
        let BrokerQuery::Topics { after, .. } = query else { return self.broker.query(query) };
        let mut answer = self.broker.query(query);
        if let BrokerAnswer::Topics(page) = &mut answer {
            page.lost_after = self.lost_after(after);
        }
        answer
    }

    /// Checks whether a topic subscriber's `cursor` names a message that a restore has lost: the cursor dates
    /// from before the restore, but is newer than the last message in the backup. If so, returns the id of
    /// that last message. Once retention has evicted messages from after the restore we cannot tell, and the
    /// subscriber gets `Missed` instead.
    fn lost_after(&self, cursor: MessageId) -> Option<MessageId> {
        let restore = self.store.restores().find(|restore| cursor.index <= *restore)?;
        self.broker.last_message_up_to(restore).filter(|retained| *retained < cursor)
    }

    fn changes(&self, query: ChangesQuery) -> Changes {
        let ChangesQuery { since, has_streams, has_topics, has_groups } = query;
        Changes {
            streams: if has_streams { self.store.appended_after(since) } else { Some(Vec::new()) },
            messages: if has_topics { self.broker.published_after(since) } else { Some(Vec::new()) },
            groups: if has_groups { self.broker.groups_changed_after(since) } else { Some(Vec::new()) },
        }
    }
}

impl StateMachine for EventLog {
    type Command = EventCommand;
    type Response = EventResponse;
    type Query = EventQuery;
    type Answer = EventAnswer;
    type Snapshot = Vec<EventLogPart>;

    const APPLICATION: &'static str = "quorate-events";
    // Golden files pin these types, so they need no checksum.
    const ENCODING: crate::wire::Encoding = crate::wire::Encoding::Postcard;
    /// Version 1 adds [`EventCommand::AppendPaged`] and [`BrokerCommand::DeclareStrict`]. It changes no older command, so a state
    /// machine that contains this one replays its log unchanged, whatever version it passes on.
    const VERSION: u32 = 1;

    fn apply(&mut self, index: Index, command: EventCommand) -> EventResponse {
        self.broker.begin_entry(index);
        match command {
            EventCommand::Append(append) => self.append(index, &append, Paging::BySize),
            EventCommand::AppendPaged(append) => self.append(index, &append, Paging::ByStream),
            EventCommand::SetLimits(limits) => self
                .store
                .set_limits(limits)
                .map_or_else(EventResponse::Refused, |()| EventResponse::LimitsSet),
            EventCommand::Broker(command) => EventResponse::Broker(self.broker.apply(index, command)),
        }
    }

    fn query(&self, query: EventQuery) -> EventAnswer {
        let scanned = |scan: Result<_, _>| scan.map_or_else(EventAnswer::Refused, EventAnswer::Scan);
        match query {
            EventQuery::After(position) => scanned(self.store.read_all(position)),
            EventQuery::Stream { stream, after } => scanned(self.store.read_stream(stream, after)),
            EventQuery::Version(stream) => EventAnswer::Version(self.store.version(&stream)),
            EventQuery::Seek { stream, after } => {
                self.store.seek(&stream, after).map_or_else(EventAnswer::Refused, EventAnswer::Version)
            }
            EventQuery::Last => EventAnswer::Last(self.store.last()),
            EventQuery::Broker(query) => EventAnswer::Broker(self.query_broker(query)),
            EventQuery::Changes(query) => EventAnswer::Changes(self.changes(query)),
        }
    }

    fn snapshot(&self) -> Vec<EventLogPart> {
        let broker = self.broker.snapshot().into_iter().map(Part::Broker);
        self.store.snapshot().map(Part::Store).chain(broker).map(EventLogPart).collect()
    }

    fn restore(&mut self, EventLogPart(part): EventLogPart) {
        match part {
            Part::Store(part) => self.store.restore(part),
            Part::Broker(part) => self.broker.restore(part),
        }
    }

    fn advance(&mut self, index: Index, elapsed: Duration) {
        self.broker.begin_entry(index);
        self.broker.advance(elapsed);
    }

    fn next_deadline(&self) -> Option<Duration> {
        self.broker.next_deadline()
    }

    fn take_page(&mut self) -> Option<Vec<u8>> {
        self.store.take_page()
    }

    fn version_of(command: &EventCommand) -> u32 {
        matches!(
            command,
            EventCommand::AppendPaged(_) | EventCommand::Broker(BrokerCommand::DeclareStrict { .. })
        )
        .into()
    }

    fn set_level(&mut self, active: ActiveLevel) {
        self.broker.set_level(active);
    }

    fn may_grow(command: &EventCommand) -> bool {
        match command {
            EventCommand::Append(_) | EventCommand::AppendPaged(_) => true,
            EventCommand::SetLimits(_) => false,
            EventCommand::Broker(command) => command.may_grow(),
        }
    }

    fn index_jumped(&mut self, _from: Index, to: Index) {
        self.store.jump(to);
        self.broker.index_jumped(to);
    }
}
