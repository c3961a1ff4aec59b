//! Reads of events, and the cursors of subscriptions.
//!
//! A subscription does not switch from a catch-up mode to a live mode, so there is no handover in which an
//! event could be lost. It always reads the events after its cursor. If there are none, it waits for a change
//! that was applied too late for that read, and reads again.

use alloc::string::String;
use alloc::vec::Vec;
use core::mem::take;

use super::{Call, Interest, Next, Outcome, Stepped, answers};
use crate::events::{EventAnswer, EventError, EventPosition, EventQuery, Scan, StoredEvent};

/// A read position in the whole log or in one stream, with the state of the read in progress that advances
/// it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Cursor {
    query: EventQuery,
    /// Whether the read in flight is a local one, and may therefore be stale.
    is_local: bool,
    /// A scan that is suspended while a page is loaded from the archive.
    scan: Option<Scan>,
}

impl Cursor {
    const fn new(query: EventQuery) -> Self {
        Self { query, is_local: false, scan: None }
    }

    fn read_local(&mut self) -> Call {
        self.is_local = true;
        Call::ReadLocal(self.query.clone())
    }

    /// If a local read has reported that the cursor is beyond the end of the log, returns the same query as a
    /// linearizable read. The cursor may be valid and come from a node that is ahead of our replica.
    fn second_read(&mut self, outcome: &Outcome) -> Option<Call> {
        use EventError::{PositionAhead, VersionAhead};
        let is_ahead = matches!(
            outcome,
            Outcome::Answered(EventAnswer::Refused(PositionAhead { .. } | VersionAhead { .. }))
        );
        (take(&mut self.is_local) && is_ahead).then(|| Call::Read(self.query.clone()))
    }

    /// Continues the read in progress. Requests each archive page that the scan needs, then returns the
    /// scanned events and advances the cursor past them.
    fn step(&mut self, outcome: Outcome) -> Stepped<Vec<StoredEvent>> {
        if let Some(call) = self.second_read(&outcome) {
            return Ok(Next::Call(call));
        }
        let scan = match (self.scan.take(), outcome) {
            (Some(mut scan), Outcome::Page(bytes)) => scan.add_page(&bytes).map(|()| scan)?,
            (_, outcome) => match answers::of_store(outcome)? {
                EventAnswer::Scan(scan) => scan,
                // The answer to a `Seek`, which has translated our start position into a version of the
                // stream. From now on, read the stream by version.
                EventAnswer::Version(after) => {
                    let EventQuery::Seek { stream, .. } = &mut self.query else { return answers::mismatch() };
                    self.query = EventQuery::Stream { stream: take(stream), after };
                    return Ok(Next::Call(self.read_local()));
                }
                _ => return answers::mismatch(),
            },
        };
        if let Some(page) = scan.missing_page() {
            self.scan = Some(scan);
            return Ok(Next::Call(Call::Page(page)));
        }
        let events = scan.into_events();
        match (&mut self.query, events.last()) {
            (EventQuery::After(after), Some(last)) => *after = last.position,
            (EventQuery::Stream { after, .. }, Some(last)) => *after = last.version,
            _ => {}
        }
        Ok(Next::Done(events))
    }
}

/// A linearizable read of up to `limit` events. It returns fewer only if it reaches the end of the log or
/// stream.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RangeRead {
    cursor: Cursor,
    limit: usize,
    events: Vec<StoredEvent>,
}

impl RangeRead {
    /// `query` is [`After`](EventQuery::After) or [`Stream`](EventQuery::Stream).
    pub const fn new(query: EventQuery, limit: usize) -> Self {
        Self { cursor: Cursor::new(query), limit, events: Vec::new() }
    }

    /// See the [module](super).
    pub fn step(&mut self, outcome: Outcome) -> Stepped<Vec<StoredEvent>> {
        if matches!(outcome, Outcome::Begin) {
            return Ok(Next::Call(Call::Read(self.cursor.query.clone())));
        }
        let events = match self.cursor.step(outcome)? {
            Next::Done(events) => events,
            call => return Ok(call),
        };
        let is_end = events.is_empty();
        self.events.extend(events.into_iter().take(self.limit - self.events.len()));
        if is_end || self.events.len() == self.limit {
            return Ok(Next::Done(take(&mut self.events)));
        }
        // The first read was linearizable, and a replica's state never moves backwards, so the remaining
        // reads can be local.
        Ok(Next::Call(self.cursor.read_local()))
    }
}

/// A subscription to events. Each result contains at least one event, and never stops in the middle of an
/// append.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Follower {
    cursor: Cursor,
    /// The position after which the subscription started. A `Seek` uses a sparse index and may land before
    /// this position, so `step` filters out the events up to it.
    start: EventPosition,
}

impl Follower {
    /// Follows one stream, or all, after a position.
    pub fn new(stream: Option<&str>, after: EventPosition) -> Self {
        let seek = |stream: &str| EventQuery::Seek { stream: stream.into(), after };
        Self { cursor: Cursor::new(stream.map_or(EventQuery::After(after), seek)), start: after }
    }

    /// The kind of change that must wake this subscription from a `Call::Wait`.
    pub fn interest(&self) -> Interest {
        match &self.cursor.query {
            EventQuery::Seek { stream, .. } | EventQuery::Stream { stream, .. } => {
                Interest::Stream(stream.clone())
            }
            _ => Interest::AllStreams,
        }
    }

    /// See the [module](super).
    pub fn step(&mut self, outcome: Outcome) -> Stepped<Vec<StoredEvent>> {
        match outcome {
            // Start watching before we read. Otherwise an event applied between an empty read and the wait
            // would not wake us.
            Outcome::Begin | Outcome::Woken(_) => return Ok(Next::Call(Call::Watch)),
            Outcome::Watching(_) => return Ok(Next::Call(self.cursor.read_local())),
            _ if outcome.may_pass() => {
                self.cursor.scan = None;
                return Ok(Next::Call(Call::Watch));
            }
            _ => {}
        }
        let mut events = match self.cursor.step(outcome)? {
            Next::Done(events) if events.is_empty() => return Ok(Next::Call(Call::Wait)),
            Next::Done(events) => events,
            call => return Ok(call),
        };
        if matches!(self.cursor.query, EventQuery::Stream { .. }) {
            events.retain(|event| event.position > self.start);
        }
        Ok(if events.is_empty() { Next::Call(Call::Watch) } else { Next::Done(events) })
    }
}

/// Checks that a position is valid in this log: it is not beyond the last event, and was not lost in a
/// restore.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PositionCheck(Cursor);

impl PositionCheck {
    /// A machine that checks `position`.
    pub const fn new(position: EventPosition) -> Self {
        Self(Cursor::new(EventQuery::Seek { stream: String::new(), after: position }))
    }

    /// See the [module](super).
    pub fn step(&mut self, outcome: Outcome) -> Stepped<()> {
        if matches!(outcome, Outcome::Begin) {
            return Ok(Next::Call(self.0.read_local()));
        }
        match self.0.second_read(&outcome) {
            Some(call) => Ok(Next::Call(call)),
            None => answers::version(outcome).map(|_| Next::Done(())),
        }
    }
}
