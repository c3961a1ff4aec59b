//! What a contender watches between two reads of its queue, without a thundering herd.
//!
//! While any `permits` older keys exist, no permit is free for a waiter. So the waiter of a lock watches its predecessor.
//!
//! The waiter of a semaphore would need a watch for each permit, and a read after each event. Instead it watches one range that covers
//! twice as many predecessors, and counts their events. It reads the queue only when too few of them may remain. Lease ids ascend, so
//! the range has few other keys. Only a read lets a contender hold, so mutual exclusion does not depend on the count.

use alloc::vec;
use alloc::vec::Vec;

use crate::coordination::keyspace::{EventPage, KeyRange, KeyValue, Revision};

/// The watches of a contender.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Vigil {
    pub(super) keys: Vec<KeyRange>,
    pub(super) from: Revision,
    /// `None` if each event needs a read.
    countdown: Option<Countdown>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Countdown {
    /// The creation revision of the own key.
    place: Revision,
    /// How many older keys of the range may still be deleted while all permits remain taken.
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

    /// `older` has at least `permits` entries.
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
        // The end of a range is excluded.
        let range = KeyRange::between(first, [last, &[0]].concat());
        let blockers = older.iter().filter(|entry| range.contains(entry.key())).count();
        let countdown = Countdown { place: own.create_revision(), spare: blockers.saturating_sub(permits) };
        Self { keys: vec![range], from, countdown: Some(countdown) }
    }

    /// Counts the events of `page`. Returns false if the contender must read its queue.
    pub(super) fn absorb(&mut self, keys: &KeyRange, from: Revision, page: &EventPage) -> bool {
        // The page of an earlier watch may lack events of this one.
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
            // A put counts too, because it may remove the lease.
            countdown.spare -= 1;
        }
        self.from = page.next;
        true
    }
}
