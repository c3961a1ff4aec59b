//! The broker's clock, and the timers for delivery timeouts and backoffs.
//!
//! The clock is *log time*: it moves only when the leader appends an entry that advances it, so all replicas
//! fire a timer at the same entry. Between such entries `now_ms` is stale. A command therefore cannot compute
//! a deadline. It creates an unstarted timer (`Due::After`), which gets its deadline (`Due::At`) when log
//! time next advances.

use alloc::collections::BTreeSet;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::group::GroupId;
use super::journal::Journal;
use super::{MessageId, WORK};

/// When a timer fires, in milliseconds of log time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Due {
    /// A timer of this duration that starts when log time next advances. That advance may include time that
    /// passed before the command, so a deadline computed from the current `now_ms` could fire too soon.
    After(u64),
    At(u64),
}

type Queue = BTreeSet<(u64, GroupId, MessageId)>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Timers {
    pub(super) now_ms: u64,
    unstarted: Queue,
    running: Queue,
    /// The record of groups whose consumers need a wake-up. It lives here only because `Timers` is already
    /// passed to every function that changes a message's phase.
    pub(super) journal: Journal,
}

pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

impl Timers {
    pub(super) fn set(&mut self, due: Due, group: GroupId, id: MessageId, is_set: bool) {
        let (queue, ms) = match due {
            Due::After(ms) => (&mut self.unstarted, ms),
            Due::At(ms) => (&mut self.running, ms),
        };
        toggle(queue, (ms, group, id), is_set);
    }

    pub(super) fn advance(&mut self, elapsed: Duration) {
        self.now_ms = self.now_ms.saturating_add(millis(elapsed));
    }

    /// The deadline of a timer of `ms` that starts now. Call this only while log time advances, because
    /// `now_ms` is stale at any other point.
    pub(super) const fn start(&self, ms: u64) -> Due {
        Due::At(self.now_ms.saturating_add(ms))
    }

    /// Removes and returns a timer that has reached its deadline, or else one that has yet to be started.
    pub(super) fn pop_due(&mut self) -> Option<(GroupId, MessageId)> {
        let has_ended = self.running.first().is_some_and(|(at, ..)| *at <= self.now_ms);
        let queue = if has_ended { &mut self.running } else { &mut self.unstarted };
        queue.pop_first().map(|(_, group, id)| (group, id))
    }

    pub(super) fn next_ms(&self) -> Option<u64> {
        // Starting a timer takes a log entry that advances time. If we asked for one immediately, every fetch
        // would cost a second entry, so let the start slip by up to a tenth of the timeout. Don't wait if as
        // many timers have piled up as one entry can start.
        let start =
            self.unstarted.first().map(|(ms, ..)| if self.unstarted.len() < WORK { ms / 10 } else { 0 });
        let end = self.running.first().map(|(at, ..)| at.saturating_sub(self.now_ms));
        start.into_iter().chain(end).min()
    }
}

pub(super) fn toggle<T: Ord>(set: &mut BTreeSet<T>, item: T, is_member: bool) {
    _ = if is_member { set.insert(item) } else { set.remove(&item) };
}
