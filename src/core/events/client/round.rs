//! One round of the relay of an outbox: which rows are in flight, and how the round ends.

use alloc::vec::Vec;

use crate::events::EventId;
use crate::events::outbox::{OutboxRow, Relay, RelayError};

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
