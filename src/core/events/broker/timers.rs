//! Log time, and the timeouts of deliveries and backoffs.

use alloc::collections::BTreeSet;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::group::GroupId;
use super::journal::Journal;
use super::{MessageId, WORK};

/// The end of a timeout, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Due {
    /// This long after the next advance, because that advance may count time from before the command.
    After(u64),
    At(u64),
}

type Queue = BTreeSet<(u64, GroupId, MessageId)>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Timers {
    pub(super) now_ms: u64,
    unstarted: Queue,
    running: Queue,
    /// It is here because each change of a message's phase reaches the timers.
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

    /// A timeout of `ms` that starts now. Only an advance knows the present time.
    pub(super) const fn start(&self, ms: u64) -> Due {
        Due::At(self.now_ms.saturating_add(ms))
    }

    /// Removes a timer that has to start or has ended.
    pub(super) fn pop_due(&mut self) -> Option<(GroupId, MessageId)> {
        let has_ended = self.running.first().is_some_and(|(at, ..)| *at <= self.now_ms);
        let queue = if has_ended { &mut self.running } else { &mut self.unstarted };
        queue.pop_first().map(|(_, group, id)| (group, id))
    }

    pub(super) fn next_ms(&self) -> Option<u64> {
        // A start may wait for a tenth of its timeout. Otherwise each fetch would cost a second entry.
        let start =
            self.unstarted.first().map(|(ms, ..)| if self.unstarted.len() < WORK { ms / 10 } else { 0 });
        let end = self.running.first().map(|(at, ..)| at.saturating_sub(self.now_ms));
        start.into_iter().chain(end).min()
    }
}

pub(super) fn toggle<T: Ord>(set: &mut BTreeSet<T>, item: T, is_member: bool) {
    _ = if is_member { set.insert(item) } else { set.remove(&item) };
}
