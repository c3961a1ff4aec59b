//! The verdict of a flush.
//!
//! If a flush cleared the error of its producer, the flush of a clone would confirm a message that has failed. So the error stays,
//! and each handle remembers how far it has flushed.

use crate::events::broker::BrokerError;

/// A point in the calls of a producer: the numbers of items that it has queued, and that it has refused at once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FlushMark {
    queued: u64,
    refused: u64,
}

/// The results of a [`Backlog`](super::Backlog). Items end in order, so a count tells which have ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Tally {
    ended: u64,
    refused: u64,
    /// The number of the last queued item that has failed, from 1.
    last_failed: u64,
    error: Option<BrokerError>,
    reported: FlushMark,
}

impl Tally {
    /// The oldest item has ended, perhaps with an error.
    pub fn end(&mut self, error: Option<BrokerError>) {
        self.ended += 1;
        if let Some(error) = error {
            self.last_failed = self.ended;
            self.retain(error);
        }
    }

    /// An item has failed before the queue.
    pub fn refuse(&mut self, error: BrokerError) {
        self.refused += 1;
        self.retain(error);
    }

    fn retain(&mut self, error: BrokerError) {
        // A named producer expires because of its first error, which tells more.
        if self.error.is_none() || error != BrokerError::ProducerExpired {
            self.error = Some(error);
        }
    }

    /// The end of a flush that begins after `queued` items.
    pub const fn mark(&self, queued: u64) -> FlushMark {
        FlushMark { queued, refused: self.refused }
    }

    /// How far any handle has flushed. A new handle begins there.
    pub const fn reported(&self) -> FlushMark {
        self.reported
    }

    /// Once the items up to `end` have ended: whether all that have ended after `start` have succeeded.
    pub fn flush(&mut self, start: FlushMark, end: FlushMark) -> Option<Result<(), BrokerError>> {
        if self.ended < end.queued {
            return None;
        }
        self.reported = self.reported.max(end);
        let has_failed = self.last_failed > start.queued || end.refused > start.refused;
        Some(self.error.clone().filter(|_| has_failed).map_or(Ok(()), Err))
    }
}
