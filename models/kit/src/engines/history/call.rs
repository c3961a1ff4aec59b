//! The calls of clients, and histories of them.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// A client: it makes a sequence of calls, one at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Client(pub u32);

/// An object. Objects are independent of each other. [`History::name`] returns its name, if it has one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(pub u64);

/// An event at a client, with its time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event<O, R> {
    /// The client.
    pub client: Client,
    /// The time, real or virtual, in nanoseconds or any other unit.
    pub at: u64,
    /// The kind of the event.
    pub kind: EventKind<O, R>,
}

/// The kind of an event at a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EventKind<O, R> {
    /// The client called an object.
    Called(Key, O),
    /// The call was answered.
    Returned(R),
    /// The call was refused: it had no effect and never will. The history omits it.
    Failed,
    /// The client stopped waiting: the call may take effect at any later time, or never.
    Unknown,
}

/// A call and its outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call<O, R> {
    /// The client.
    pub client: Client,
    /// The object.
    pub key: Key,
    /// The time of the call.
    pub called: u64,
    /// The requested operation.
    pub operation: O,
    /// The answer, if there was one.
    pub answer: Answer<R>,
}

/// The answer to a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer<R> {
    /// The call was answered.
    Returned {
        /// The time of the answer.
        at: u64,
        /// The outcome.
        outcome: R,
    },
    /// The call may take effect at any time after it was called, or never.
    Unknown,
}

impl<O, R> Call<O, R> {
    /// The time and the outcome of the answer, if there was one.
    pub const fn returned(&self) -> Option<(u64, &R)> {
        match &self.answer {
            Answer::Returned { at, outcome } => Some((*at, outcome)),
            Answer::Unknown => None,
        }
    }
}

/// The calls of some clients. Invariants: each client has at most one open call, and its times never decrease.
///
/// Two events at the same time count as concurrent, since neither is known to be first. If many events share one
/// virtual instant, number them and use the numbers as times.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct History<O, R> {
    calls: Vec<Call<O, R>>,
    names: BTreeMap<Key, String>,
}

impl<O, R> History<O, R> {
    /// Builds a history from `events`. Those of one client must be in order; clients may be interleaved in any way.
    ///
    /// # Errors
    /// [`EventError`] if the events of a client contradict each other.
    pub fn from_events(events: impl IntoIterator<Item = Event<O, R>>) -> Result<Self, EventError> {
        let mut builder = Builder::default();
        events.into_iter().try_for_each(|event| builder.push(event))?;
        Ok(builder.finish())
    }

    /// The calls by time; the calls of one client are always in their order.
    #[must_use]
    pub fn calls(&self) -> &[Call<O, R>] {
        &self.calls
    }

    /// Sets names of objects, for violations and files.
    #[must_use]
    pub fn with_names(mut self, names: impl IntoIterator<Item = (Key, String)>) -> Self {
        self.names.extend(names);
        self
    }

    /// The name of `key`, or its number if it has no name.
    #[must_use]
    pub fn name(&self, key: Key) -> String {
        self.names.get(&key).cloned().unwrap_or_else(|| key.0.to_string())
    }
}

/// A history that is being built.
#[derive(Debug)]
pub(crate) struct Builder<O, R> {
    calls: Vec<Call<O, R>>,
    without_effect: Vec<usize>,
    clients: BTreeMap<Client, Progress>,
    events: usize,
}

impl<O, R> Default for Builder<O, R> {
    fn default() -> Self {
        Self { calls: Vec::new(), without_effect: Vec::new(), clients: BTreeMap::new(), events: 0 }
    }
}

/// The state of a client.
#[derive(Debug, Default)]
struct Progress {
    /// The time of its last event.
    at: u64,
    /// Its open call.
    open: Option<usize>,
}

impl<O, R> Builder<O, R> {
    /// Adds the next event of a client.
    pub(crate) fn push(&mut self, event: Event<O, R>) -> Result<(), EventError> {
        let Event { client, at, kind } = event;
        let event = self.events;
        let malformed = |fault| EventError { event, client, at, kind: fault };
        let progress = self.clients.entry(client).or_default();
        if at < progress.at {
            return Err(malformed(EventErrorKind::TimeWentBack { before: progress.at }));
        }
        match (kind, progress.open) {
            (EventKind::Called(..), Some(_)) => return Err(malformed(EventErrorKind::CallStillOpen)),
            (EventKind::Called(key, operation), None) => {
                progress.open = Some(self.calls.len());
                self.calls.push(Call { client, key, called: at, operation, answer: Answer::Unknown });
            }
            (_, None) => return Err(malformed(EventErrorKind::NoOpenCall)),
            (EventKind::Returned(outcome), Some(open)) => {
                if let Some(call) = self.calls.get_mut(open) {
                    call.answer = Answer::Returned { at, outcome };
                }
                progress.open = None;
            }
            (EventKind::Failed, Some(open)) => {
                self.without_effect.push(open);
                progress.open = None;
            }
            (EventKind::Unknown, Some(_)) => progress.open = None,
        }
        progress.at = at;
        self.events += 1;
        Ok(())
    }

    /// Returns the history. Calls that are still open have an unknown outcome.
    pub(crate) fn finish(mut self) -> History<O, R> {
        if !self.without_effect.is_empty() {
            self.without_effect.sort_unstable();
            let mut index = 0;
            self.calls.retain(|_| {
                index += 1;
                self.without_effect.binary_search(&(index - 1)).is_err()
            });
        }
        // The sort is stable, so the calls of one client keep their order.
        self.calls.sort_by_key(|call| call.called);
        History { calls: self.calls, names: BTreeMap::new() }
    }
}

/// An event that contradicts the earlier ones of its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EventError {
    /// The index of the event, from 0.
    pub event: usize,
    /// The client.
    pub client: Client,
    /// The time of the event.
    pub at: u64,
    /// The contradiction.
    pub kind: EventErrorKind,
}

/// Why an event is not possible.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventErrorKind {
    /// A call while the client's previous call is still open.
    CallStillOpen,
    /// An answer without an open call.
    NoOpenCall,
    /// A time before the client's previous event.
    TimeWentBack {
        /// The time of the previous event.
        before: u64,
    },
}

impl fmt::Display for EventError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { event, client, at, kind } = self;
        write!(f, "event {event}, of client {} at {at}: ", client.0)?;
        match kind {
            EventErrorKind::CallStillOpen => {
                f.write_str("a call while the previous one is open: first record how that one ended")
            }
            EventErrorKind::NoOpenCall => f.write_str("an answer, but no call is open"),
            EventErrorKind::TimeWentBack { before } => write!(f, "time went back, from {before}"),
        }
    }
}

impl std::error::Error for EventError {}
