//! The verdict of a flush.
//!
//! If a flush cleared the error of its producer, the flush of a clone would confirm a message that has failed. So the error stays,
//! and each handle remembers how far it has flushed. A new handle begins after the failures that some caller has received.

use alloc::collections::{BTreeSet, VecDeque};

use crate::events::broker::BrokerError;

/// The most failures of one kind that their own replies can still report. Only a flush reports an older one.
const MAX_UNREPORTED: usize = 1024;
/// A flush knows so many failures by their numbers. It takes any older one after its start for its own.
const MAX_RECENT: usize = 1024;

/// A point in the calls of a producer: the numbers of items that it has queued, and that it has refused at once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FlushMark {
    queued: u64,
    refused: u64,
}

/// Names an item of a producer. Each kind counts from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "only the driver and the models use it")]
pub enum ItemNumber {
    /// It has entered the queue.
    Queued(u64),
    /// It has failed before the queue.
    Refused(u64),
}

/// The results of a [`Backlog`](super::Backlog). Items end in order, so a count tells which have ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Tally {
    ended: u64,
    queued: Failures,
    refused: Failures,
    error: Option<BrokerError>,
}

/// The numbers of the items of one kind that have failed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Failures {
    last: u64,
    recent: VecDeque<u64>,
    /// The last one before those.
    last_forgotten: u64,
    /// Those that no caller has received.
    unreported: BTreeSet<u64>,
    /// The last one that has left that set for lack of room.
    evicted: Option<u64>,
}

impl Tally {
    /// The oldest item has ended, perhaps with an error.
    pub fn end(&mut self, error: Option<BrokerError>) {
        self.ended += 1;
        if let Some(error) = error {
            self.queued.add(self.ended);
            self.retain(error);
        }
    }

    /// An item has failed before the queue.
    pub fn refuse(&mut self, error: BrokerError) -> ItemNumber {
        let number = self.refused.last + 1;
        self.refused.add(number);
        self.retain(error);
        ItemNumber::Refused(number)
    }

    fn retain(&mut self, error: BrokerError) {
        // A named producer expires because of its first error, which tells more.
        if self.error.is_none() || error != BrokerError::ProducerExpired {
            self.error = Some(error);
        }
    }

    /// The end of a flush that begins after `queued` items.
    pub const fn mark(&self, queued: u64) -> FlushMark {
        FlushMark { queued, refused: self.refused.last }
    }

    /// A caller has received the error of `item`.
    pub fn report(&mut self, item: ItemNumber) {
        match item {
            ItemNumber::Queued(number) => self.queued.unreported.remove(&number),
            ItemNumber::Refused(number) => self.refused.unreported.remove(&number),
        };
    }

    /// Where a new handle begins: after all failures, unless one of them has reached no caller.
    pub fn reported(&self) -> FlushMark {
        FlushMark { queued: self.queued.start(), refused: self.refused.start() }
    }

    /// Once the items up to `end` have ended: whether all that have ended after `start` have succeeded.
    pub fn flush(&mut self, start: FlushMark, end: FlushMark) -> Option<Result<(), BrokerError>> {
        if self.ended < end.queued {
            return None;
        }
        self.queued.report_through(end.queued);
        self.refused.report_through(end.refused);
        let has_failed = self.queued.may_have_one(start.queued, end.queued) || end.refused > start.refused;
        Some(self.error.clone().filter(|_| has_failed).map_or(Ok(()), Err))
    }
}

impl Failures {
    fn add(&mut self, number: u64) {
        self.last = number;
        self.recent.push_back(number);
        if self.recent.len() > MAX_RECENT {
            self.last_forgotten = self.recent.pop_front().unwrap_or(number);
        }
        self.unreported.insert(number);
        if self.unreported.len() > MAX_UNREPORTED {
            self.evicted = self.unreported.pop_first();
        }
    }

    /// Whether an item after `start`, and up to `end`, may have failed.
    fn may_have_one(&self, start: u64, end: u64) -> bool {
        let first = self.recent.get(self.recent.partition_point(|number| *number <= start));
        self.last_forgotten > start || first.is_some_and(|number| *number <= end)
    }

    fn report_through(&mut self, end: u64) {
        self.unreported.retain(|number| *number > end);
        self.evicted = self.evicted.filter(|number| *number > end);
    }

    /// The number before an unreported failure. Without one, that of the last failure.
    fn start(&self) -> u64 {
        let unreported = self.evicted.or_else(|| self.unreported.first().copied());
        unreported.map_or(self.last, |number| number - 1)
    }
}
