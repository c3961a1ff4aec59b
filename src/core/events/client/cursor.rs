//! Reads of events, and the cursors of subscriptions.
//!
//! A subscription has no separate live mode, so there is no switch that could lose an event. It reads after its cursor. If it
//! finds nothing, it waits for a change that this read may have missed.

use alloc::string::String;
use alloc::vec::Vec;
use core::mem::take;

use super::{Call, Interest, Next, Outcome, Stepped, answers};
use crate::events::{EventAnswer, EventError, EventPosition, EventQuery, Scan, StoredEvent};

/// A place in all events or in one stream, and the read that moves it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Cursor {
    query: EventQuery,
    /// Whether the pending read is local.
    is_local: bool,
    /// A scan that waits for a page.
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

    /// A linearizable read, if `outcome` is a local one that finds the cursor ahead. This node may lag behind the one that has
    /// issued the cursor.
    fn second_read(&mut self, outcome: &Outcome) -> Option<Call> {
        use EventError::{PositionAhead, VersionAhead};
        let is_ahead = matches!(
            outcome,
            Outcome::Answered(EventAnswer::Refused(PositionAhead { .. } | VersionAhead { .. }))
        );
        (take(&mut self.is_local) && is_ahead).then(|| Call::Read(self.query.clone()))
    }

    /// Loads the pages that a scan lacks, and moves past its events.
    fn step(&mut self, outcome: Outcome) -> Stepped<Vec<StoredEvent>> {
        if let Some(call) = self.second_read(&outcome) {
            return Ok(Next::Call(call));
        }
        let scan = match (self.scan.take(), outcome) {
            (Some(mut scan), Outcome::Page(bytes)) => scan.add_page(&bytes).map(|()| scan)?,
            (_, outcome) => match answers::of_store(outcome)? {
                EventAnswer::Scan(scan) => scan,
                // A seek has found a version, from which the stream is read.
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

/// A linearizable read of a number of events. It returns fewer only at the end.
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
        // The state of a node never goes back, so only the first read needs the leader.
        Ok(Next::Call(self.cursor.read_local()))
    }
}

/// A subscription to events. Each result has at least one, and ends with a whole append.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Follower {
    cursor: Cursor,
    /// Where it began. A seek may end before that position.
    start: EventPosition,
}

impl Follower {
    /// Follows one stream, or all, after a position.
    pub fn new(stream: Option<&str>, after: EventPosition) -> Self {
        let seek = |stream: &str| EventQuery::Seek { stream: stream.into(), after };
        Self { cursor: Cursor::new(stream.map_or(EventQuery::After(after), seek)), start: after }
    }

    /// The changes that must end its waits.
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
            // The watch precedes the read, so no entry falls between the read and the wait.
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

/// Succeeds if the log has a position.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PositionCheck(Cursor);

impl PositionCheck {
    /// The check of `position`.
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
