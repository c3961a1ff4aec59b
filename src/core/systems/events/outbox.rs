//! The transactional outbox: a message is a row that commits with your data, and a relay publishes it afterwards.
//!
//! The relay has no cursor. It selects the rows that are not marked as sent, so a row whose transaction commits late is found
//! by a later round. It marks exactly the rows that were acknowledged. `driver::events::relay` runs a round, and the package
//! `quorate-postgres` implements [`Outbox`].
//!
//! # Promises
//! Every committed row is published at least once. The rows of one key *first* arrive in their order, also with several relays.
//! A crash or a second relay repeats rows. The event store drops a repeat within its window of ids, and an
//! [inbox](super::inbox) drops the others.
//!
//! ```
//! use quorate::events::EventId;
//! use quorate::events::outbox::{OutboxRow, Relay};
//!
//! let row = |id, key: &str| OutboxRow::new(EventId(id), key, "paid", Vec::new());
//! let mut relay = Relay::new([row(1, "alice"), row(2, "alice"), row(3, "bob")]);
//! assert_eq!(relay.take_ready(), [row(1, "alice"), row(3, "bob")]);
//! relay.acknowledge(EventId(1));
//! assert_eq!(relay.take_ready(), [row(2, "alice")]);
//! assert_eq!(relay.acknowledged(), [EventId(1)]);
//! ```

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;

use super::{EventId, NewEvent};

/// A table of messages in your database.
///
/// The order of a key's rows must be the order of their commits. So a writer locks the key, until its commit, *before* it
/// draws the number by which rows are sorted.
#[allow(async_fn_in_trait, reason = "a relay is `Send` exactly if its outbox is")]
pub trait Outbox {
    /// A failure of the database.
    type Error;

    /// The first `limit` committed rows that are not marked as sent, in order. It must not skip locked rows.
    ///
    /// # Errors
    /// The database has failed.
    async fn unsent(&mut self, limit: usize) -> Result<Vec<OutboxRow>, Self::Error>;

    /// As [`unsent`](Self::unsent), without the rows of the `held` keys, which are sorted. A relay calls it after rows of those keys have failed.
    ///
    /// By default it calls `unsent` with growing limits, and so reads all rows that it skips. Let your database skip them instead.
    ///
    /// # Errors
    /// The database has failed.
    async fn unsent_except(&mut self, limit: usize, held: &[String]) -> Result<Vec<OutboxRow>, Self::Error> {
        let mut window = limit;
        loop {
            window = window.saturating_mul(2);
            let mut rows = self.unsent(window).await?;
            let is_all = rows.len() < window;
            rows.retain(|row| held.binary_search(&row.key).is_err());
            if is_all || rows.len() >= limit {
                rows.truncate(limit);
                return Ok(rows);
            }
        }
    }

    /// Marks exactly these rows as sent. Another relay may have marked them already.
    ///
    /// # Errors
    /// The database has failed.
    async fn mark_sent(&mut self, ids: &[EventId]) -> Result<(), Self::Error>;
}

/// A message in an [`Outbox`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct OutboxRow {
    /// The id by which receivers deduplicate. Draw it at random: a counter repeats after a restore of the database.
    pub id: EventId,
    /// Rows with the same key are published in order.
    pub key: String,
    /// The type of the message.
    pub kind: String,
    /// The message.
    pub data: Vec<u8>,
}

impl OutboxRow {
    /// A row with these fields.
    pub fn new(id: EventId, key: impl Into<String>, kind: impl Into<String>, data: Vec<u8>) -> Self {
        Self { id, key: key.into(), kind: kind.into(), data }
    }

    /// The event with this id, kind and data. Append it alone, because a later round may group the rows differently.
    #[must_use]
    pub fn to_event(&self) -> NewEvent {
        NewEvent::with_id(self.id, self.kind.as_str(), self.data.clone())
    }
}

/// The state machine of one round of a relay. A row that is never acknowledged holds back the later rows of its key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Relay {
    ready: Vec<OutboxRow>,
    /// For each row that is ready or in flight, the later rows with the same key. They wait until that row is
    /// acknowledged.
    behind: BTreeMap<EventId, VecDeque<OutboxRow>>,
    acknowledged: Vec<EventId>,
}

impl Relay {
    /// A round over the result of [`Outbox::unsent`].
    pub fn new(rows: impl IntoIterator<Item = OutboxRow>) -> Self {
        let mut keys = BTreeMap::<String, VecDeque<OutboxRow>>::new();
        rows.into_iter().for_each(|row| keys.entry(row.key.clone()).or_default().push_back(row));
        let mut relay = Self { ready: Vec::new(), behind: BTreeMap::new(), acknowledged: Vec::new() };
        keys.into_values().for_each(|rows| relay.release_first(rows));
        relay
    }

    /// The rows to publish now, in any order: at most one of each key.
    pub fn take_ready(&mut self) -> Vec<OutboxRow> {
        core::mem::take(&mut self.ready)
    }

    /// Records that the destination has durably accepted a row. Unknown and repeated ids are ignored.
    pub fn acknowledge(&mut self, id: EventId) {
        if let Some(rows) = self.behind.remove(&id) {
            self.acknowledged.push(id);
            self.release_first(rows);
        }
    }

    /// The rows for [`Outbox::mark_sent`].
    #[must_use]
    pub fn acknowledged(&self) -> &[EventId] {
        &self.acknowledged
    }

    fn release_first(&mut self, mut rows: VecDeque<OutboxRow>) {
        if let Some(first) = rows.pop_front() {
            self.behind.insert(first.id, rows);
            self.ready.push(first);
        }
    }
}

/// Why a round of a relay has failed. A later round publishes the unmarked rows again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RelayError<D, E> {
    /// The database has failed.
    #[error("the outbox has failed: {0}")]
    Outbox(D),
    /// This is the first row that was not acknowledged. The acknowledged rows are marked.
    #[error("row {id} of the outbox is not published: {error}")]
    Publish {
        /// The row.
        id: EventId,
        /// The error of the destination.
        error: E,
    },
}
