//! Decides whether a producer's `flush` succeeds, by counting which of its messages have failed.
//!
//! Clones of a producer share one `Tally`. If a flush cleared the error, a later flush by another clone would
//! report success although one of its messages had failed. So the error is kept, and each handle remembers a
//! `FlushMark` for how far it has flushed. A new handle skips past failures that have been *reported*,
//! meaning that the application has received them from a reply or a flush.

use alloc::collections::{BTreeSet, VecDeque};

use crate::events::broker::BrokerError;

/// The most unreported failures that a `Failures` tracks individually. Older ones are merged into `evicted`,
/// which only a flush can clear, not the reply of the failed message.
const MAX_UNREPORTED: usize = 1024;
/// How many of the latest failures we remember by item number. Of the older ones we keep only the highest
/// number, `last_forgotten`. If that number is above the start of a flush's range, we cannot tell whether an
/// item in the range has failed, so the flush reports an error to be safe.
const MAX_RECENT: usize = 1024;

/// A point in a producer's sequence of publishes: how many items had been queued by then, and how many had
/// been rejected without being queued.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FlushMark {
    queued: u64,
    refused: u64,
}

/// Identifies one item submitted to a producer. Queued and refused items are numbered separately, each from
/// 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "only the driver and the models use it")]
pub enum ItemNumber {
    /// The item was accepted into the queue.
    Queued(u64),
    /// The item was rejected before it could be queued.
    Refused(u64),
}

/// Counts the results of a [`Backlog`](super::Backlog). Queued items finish in order, so `ended` alone tells
/// which have finished.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Tally {
    ended: u64,
    queued: Failures,
    refused: Failures,
    error: Option<BrokerError>,
}

/// The item numbers that have failed, among either the queued or the refused items.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Failures {
    last: u64,
    recent: VecDeque<u64>,
    /// The newest failure that has been dropped from `recent`, or 0.
    last_forgotten: u64,
    /// The failures that the application has not yet received from a reply or a flush.
    unreported: BTreeSet<u64>,
    /// The newest failure that was dropped from `unreported` because of `MAX_UNREPORTED`.
    evicted: Option<u64>,
}

impl Tally {
    /// Records that the oldest unfinished item in the queue has finished, with `error` if it failed.
    pub fn end(&mut self, error: Option<BrokerError>) {
        self.ended += 1;
        if let Some(error) = error {
            self.queued.add(self.ended);
            self.retain(error);
        }
    }

    /// Records an item that was rejected before it could be queued, and returns its number.
    pub fn refuse(&mut self, error: BrokerError) -> ItemNumber {
        let number = self.refused.last + 1;
        self.refused.add(number);
        self.retain(error);
        ItemNumber::Refused(number)
    }

    fn retain(&mut self, error: BrokerError) {
        // After its first error, a named producer fails every later message with `ProducerExpired`. Don't let
        // that overwrite the first error, which names the real cause.
        if self.error.is_none() || error != BrokerError::ProducerExpired {
            self.error = Some(error);
        }
    }

    /// The mark for a flush that is called now, when `queued` items have been queued in total. The flush
    /// covers the items up to this mark.
    pub const fn mark(&self, queued: u64) -> FlushMark {
        FlushMark { queued, refused: self.refused.last }
    }

    /// Records that the application has received the error of `item` through the item's own reply.
    pub fn report(&mut self, item: ItemNumber) {
        match item {
            ItemNumber::Queued(number) => self.queued.unreported.remove(&number),
            ItemNumber::Refused(number) => self.refused.unreported.remove(&number),
        };
    }

    /// The mark from which a new handle's first flush starts. It is after all past failures if the
    /// application has received them all. Otherwise it is before an unreported one, so that the flush fails
    /// and reports it.
    pub fn reported(&self) -> FlushMark {
        FlushMark { queued: self.queued.start(), refused: self.refused.start() }
    }

    /// The result of a flush that covers the items after `start` and up to `end`: the latest error if any of
    /// them may have failed. Returns `None` while some are unfinished.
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

    /// The item number after which a new handle starts: just before a failure that is still unreported, or at
    /// the last failure if all have been reported.
    fn start(&self) -> u64 {
        let unreported = self.evicted.or_else(|| self.unreported.first().copied());
        unreported.map_or(self.last, |number| number - 1)
    }
}
