//! One round of the relay of an outbox: which rows are in flight, and how the round ends, and whether another one follows.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use crate::events::EventId;
use crate::events::outbox::{OutboxRow, Relay, RelayError};

/// The most rounds of one call. A destination that is down fails every key, and its error must still reach the caller.
const ROUNDS_MAX: usize = 16;

/// A [`Relay`] with the outcomes of its publishes. `E` is the error of the destination.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Round<E> {
    relay: Relay,
    in_flight: usize,
    /// The first row that was not acknowledged.
    failure: Option<(EventId, E)>,
}

impl<E> Round<E> {
    /// A round over the unsent rows.
    pub fn new(rows: impl IntoIterator<Item = OutboxRow>) -> Self {
        Self { relay: Relay::new(rows), in_flight: 0, failure: None }
    }

    /// The rows to publish now. Call it at the start, and after each [outcome](Self::published).
    pub fn take_ready(&mut self) -> Vec<OutboxRow> {
        let rows = self.relay.take_ready();
        self.in_flight += rows.len();
        rows
    }

    /// Records the outcome of a publish. A failure holds back the later rows of its key.
    pub fn published(&mut self, id: EventId, result: Result<(), E>) {
        self.in_flight = self.in_flight.saturating_sub(1);
        match result {
            Ok(()) => self.relay.acknowledge(id),
            Err(error) => _ = self.failure.get_or_insert((id, error)),
        }
    }

    /// Whether no row is in flight.
    pub const fn is_over(&self) -> bool {
        self.in_flight == 0
    }

    /// The rows to mark as sent.
    pub fn acknowledged(&self) -> &[EventId] {
        self.relay.acknowledged()
    }

    /// The result, once those rows are marked.
    pub fn finish<D>(self) -> Result<usize, RelayError<D, E>> {
        match self.failure {
            Some((id, error)) => Err(RelayError::Publish { id, error }),
            None => Ok(self.relay.acknowledged().len()),
        }
    }
}

/// The rounds of one call of a relay. If rows that are held back fill most of a round, the next one reads past their keys.
#[derive(Debug)]
pub struct Rounds {
    limit: usize,
    sent: usize,
    begun: usize,
    /// The keys of the rows in the current round.
    keys: BTreeMap<EventId, String>,
    held: Vec<String>,
}

impl Rounds {
    /// Rounds that send up to `limit` rows in all.
    pub fn new(limit: usize) -> Self {
        Self { limit: limit.max(1), sent: 0, begun: 0, keys: BTreeMap::new(), held: Vec::new() }
    }

    /// The most rows of the next round.
    pub const fn remaining(&self) -> usize {
        self.limit.saturating_sub(self.sent)
    }

    /// The keys that the next round omits, sorted.
    pub fn held(&self) -> &[String] {
        &self.held
    }

    /// The round over these rows.
    pub fn begin<E>(&mut self, rows: Vec<OutboxRow>) -> Round<E> {
        self.begun += 1;
        self.keys = rows.iter().map(|row| (row.id, row.key.clone())).collect();
        Round::new(rows)
    }

    /// Ends a round whose `acknowledged` rows are marked. Returns whether another one follows, which is so only after a failure.
    pub fn end(&mut self, acknowledged: &[EventId]) -> bool {
        let was_full = self.keys.len() >= self.remaining();
        for id in acknowledged {
            self.keys.remove(id);
        }
        self.sent += acknowledged.len();
        self.held.extend(core::mem::take(&mut self.keys).into_values());
        self.held.sort_unstable();
        self.held.dedup();
        was_full && self.sent <= self.remaining() && self.begun < ROUNDS_MAX
    }
}
