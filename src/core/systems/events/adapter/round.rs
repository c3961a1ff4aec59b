//! The bookkeeping of an outbox relay. In one *round*, the relay reads a batch of unsent rows, publishes
//! them, and marks the acknowledged ones as sent. `Round` tracks one round, and `Rounds` decides whether the
//! same call needs another.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use crate::events::EventId;
use crate::events::outbox::{OutboxRow, Relay, RelayError};

/// The most rounds in one call of the relay. If the destination is down, every key fails. Without a limit we
/// would work through the whole outbox before the caller saw the error.
const ROUNDS_MAX: usize = 16;

/// A [`Relay`] with the outcomes of its publishes. `E` is the error of the destination.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Round<E> {
    relay: Relay,
    in_flight: usize,
    /// The first row whose publish failed, with the error.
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

    /// The number of rows published, or the first failure. Call it after the acknowledged rows have been
    /// marked as sent.
    pub fn finish<D>(self) -> Result<usize, RelayError<D, E>> {
        match self.failure {
            Some((id, error)) => Err(RelayError::Publish { id, error }),
            None => Ok(self.relay.acknowledged().len()),
        }
    }
}

/// Tracks the rounds within one call of a relay. A failed row holds back all later rows with its key. If such
/// rows fill most of a batch, they would starve other keys, so we run another round that skips the failed
/// keys.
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

    /// How many more rows this call may send, which is the most that the next round should read.
    pub const fn remaining(&self) -> usize {
        self.limit.saturating_sub(self.sent)
    }

    /// The keys that have had a failure in this call, sorted. The next round must skip their rows.
    pub fn held(&self) -> &[String] {
        &self.held
    }

    /// Starts a round over `rows`, and remembers their keys for `end`.
    pub fn begin<E>(&mut self, rows: Vec<OutboxRow>) -> Round<E> {
        self.begun += 1;
        self.keys = rows.iter().map(|row| (row.id, row.key.clone())).collect();
        Round::new(rows)
    }

    /// Finishes a round whose `acknowledged` rows have been marked as sent. Returns whether to run another.
    /// That needs a full batch (so more rows may be waiting), failures that have left at least half of
    /// `limit` unused, and fewer than `ROUNDS_MAX` rounds so far.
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
