//! Chooses which keys a contender watches between two reads of its queue, so that a release does not wake all
//! waiters (a thundering herd).
//!
//! A waiter cannot hold while any `permits` older keys exist. So the waiter for a lock need only watch its
//! direct predecessor.
//!
//! The waiter for a semaphore would need one watch per permit, and a read after each event. Instead it
//! watches one key range that covers twice as many predecessors as there are permits, and counts their
//! events. It reads the queue only when fewer than `permits` of them may remain. Lease ids ascend, so the
//! range contains few other keys. A contender starts to hold only after a read, so mutual exclusion does not
//! depend on this count.

use alloc::vec;
use alloc::vec::Vec;

use crate::coordination::keyspace::{EventPage, KeyRange, KeyValue, Revision};

/// The watches of a contender.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Vigil {
    pub(super) keys: Vec<KeyRange>,
    pub(super) from: Revision,
    /// Lets the waiter for a semaphore skip reads. If `None`, every event makes us read the queue.
    countdown: Option<Countdown>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Countdown {
    /// The revision at which our own key was created.
    place: Revision,
    /// How many more of the older keys in the watched range can disappear before a permit may be free for us.
    spare: usize,
}

impl Vigil {
    pub(super) fn of_key(key: Vec<u8>, from: Revision) -> Self {
        Self { keys: vec![KeyRange::key(key)], from, countdown: None }
    }

    /// For a waiter that cannot hold while `blocker` exists.
    pub(super) fn behind(blocker: &KeyValue, own: &KeyValue, from: Revision) -> Self {
        Self { keys: vec![KeyRange::key(blocker.key()), KeyRange::key(own.key())], from, countdown: None }
    }

    /// The watches for a contender that waits behind the `older` keys, of which there must be at least
    /// `permits`.
    pub(super) fn of_waiter(
        own: &KeyValue,
        mut older: Vec<&KeyValue>,
        permits: usize,
        from: Revision,
    ) -> Self {
        older.sort_unstable_by_key(|entry| entry.create_revision());
        let nearest = |count| older.iter().rev().take(count).chain([&own]).map(|entry| entry.key());
        if permits == 1 {
            return Self { keys: nearest(1).map(KeyRange::key).collect(), from, countdown: None };
        }

        let covered = permits.saturating_mul(2);
        let first = nearest(covered).min().unwrap_or_default();
        let last = nearest(covered).max().unwrap_or_default();
        // The end of a range is exclusive, so append a zero byte to include `last`.
        let range = KeyRange::between(first, [last, &[0]].concat());
        let blockers = older.iter().filter(|entry| range.contains(entry.key())).count();
        let countdown = Countdown { place: own.create_revision(), spare: blockers.saturating_sub(permits) };
        Self { keys: vec![range], from, countdown: Some(countdown) }
    }

    /// Counts the events in `page` against the countdown. Returns true if we certainly still have to wait,
    /// and false if the contender must read the queue.
    pub(super) fn absorb(&mut self, keys: &KeyRange, from: Revision, page: &EventPage) -> bool {
        // The page may belong to an earlier watch with other keys or another start. It could lack events that
        // we need to count, so we read the queue instead.
        let is_own_page = self.keys.first() == Some(keys) && self.from == from;
        let Some(countdown) = self.countdown.as_mut().filter(|_| is_own_page) else { return false };
        for event in &page.events {
            let created = event.previous.as_ref().unwrap_or(&event.entry).create_revision();
            if created > countdown.place {
                continue;
            }
            if created == countdown.place || countdown.spare == 0 {
                return false;
            }
            // We count any event on an older key, not just a deletion. A put can detach the key from its
            // lease, which also removes it from the queue.
            countdown.spare -= 1;
        }
        self.from = page.next;
        true
    }
}
