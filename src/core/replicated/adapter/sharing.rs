//! Divides the event loop's time, the log cache and the disk of a host among its Raft groups (multi-Raft).
//!
//! A *survey* is the periodic count of the groups that have written since the previous one.

use alloc::collections::BTreeSet;
use core::mem::take;
use core::time::Duration;

use crate::id::GroupId;
use crate::time::Time;

/// The snapshots of all groups together may take `1 / PARTS` of the event loop's time.
const PARTS: u32 = 4;
/// Caps the time that we charge for one chunk. A longer measurement most likely means that the process was
/// suspended.
const CHUNK_TIME_MAX: Duration = Duration::from_millis(250);
/// We tell all groups the free space when it has changed by `1 / FREE_STEPS`. A group that writes is told in
/// any case.
const FREE_STEPS: u64 = 64;
/// Pacing (see `Survey::is_paced`) is switched on if at least `PACED_GROUPS` groups have written since the
/// last survey, with at least `PACED_BATCHES` batches in total.
const PACED_GROUPS: usize = 4;
const PACED_BATCHES: usize = 256;

/// Paces the snapshots of a host. Unpaced, a few large ones take most of the event loop, and the writes of all groups wait.
///
/// The measure is elapsed time, so snapshots also slow down while other processes need the CPU.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct SnapshotTurns {
    /// The end of the last turn that any group has reserved.
    reserved_until: Time,
}

impl SnapshotTurns {
    /// Reserves the turn of a group whose last chunk took `chunk_time`, and returns the time until it begins. Turns are in
    /// order, so no group starves.
    pub fn reserve(&mut self, chunk_time: Duration, now: Time) -> Duration {
        let begins = now.max(self.reserved_until);
        self.reserved_until = begins.after(chunk_time.min(CHUNK_TIME_MAX) * PARTS);
        begins.since(now)
    }
}

/// Counts the groups that write, to divide the cache among them. Divisors are powers of two, so that limits seldom change.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct WriterCount {
    /// The groups that have written since the last survey, and the number of their batches. `sharers` is the
    /// number of busy groups at that survey, rounded up to a power of two.
    busy: BTreeSet<GroupId>,
    batches: usize,
    sharers: usize,
    /// The free disk space that we last announced to all groups.
    announced: Option<u64>,
}

/// What the groups of a host get until the next survey.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Survey {
    /// Whether each group must wait for its previous batch of proposals to commit before it appends the next
    /// one. That makes batches fewer and larger.
    pub is_paced: bool,
    /// Whether the free disk space has changed enough to be announced to all groups.
    pub is_space_news: bool,
    busy: BTreeSet<GroupId>,
    running: usize,
}

impl WriterCount {
    /// The groups begin with this `free` space.
    #[must_use]
    pub const fn new(free: Option<u64>) -> Self {
        Self { busy: BTreeSet::new(), batches: 0, sharers: 1, announced: free }
    }

    /// Records that `group` writes a batch. If it is the group's first since the last survey, returns the
    /// number by which the group must now divide its cache limits.
    pub fn on_batch(&mut self, group: GroupId) -> Option<usize> {
        self.batches = self.batches.saturating_add(1);
        self.busy.insert(group).then(|| self.sharers.max(self.busy.len().next_power_of_two()))
    }

    /// About how many groups write at present.
    #[must_use]
    pub fn writers(&self) -> usize {
        self.sharers.max(self.busy.len())
    }

    /// Ends the current survey period, given the number of `running` groups and the `free` disk space.
    pub fn survey(&mut self, running: usize, free: Option<u64>) -> Survey {
        let busy = take(&mut self.busy);
        self.sharers = busy.len().next_power_of_two();
        let is_space_news =
            free.zip(self.announced).is_none_or(|(now, then)| now.abs_diff(then) > then / FREE_STEPS);
        if is_space_news {
            self.announced = free;
        }
        let is_paced = take(&mut self.batches) >= PACED_BATCHES && busy.len() >= PACED_GROUPS;
        Survey { is_paced, is_space_news, busy, running }
    }
}

impl Survey {
    /// The number by which `group` must divide its cache limits. The busy groups share one cache of the
    /// configured size, and the idle groups share a second one.
    #[must_use]
    pub fn sharers(&self, group: GroupId) -> usize {
        if self.busy.contains(&group) { self.busy.len() } else { self.running }.next_power_of_two()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn groups_take_turns_and_an_idle_host_has_no_wait() {
        let ms = Duration::from_millis;
        let mut turns = SnapshotTurns::default();
        let waits = [1, 60_000, 1].map(|chunk_time| turns.reserve(ms(chunk_time), Time::ZERO));
        assert_eq!(waits, [0, 4, 1004].map(ms));
        assert_eq!(turns.reserve(ms(1), Time::ZERO.after(ms(1008))), Duration::ZERO);
    }

    #[test]
    fn only_many_busy_groups_are_paced() {
        for (groups, batches, is_paced) in [(4, 256, true), (3, 999, false), (99, 255, false)] {
            let mut writer_count = WriterCount::new(None);
            (0..batches).for_each(|batch| _ = writer_count.on_batch(GroupId(batch % groups)));
            assert_eq!(
                writer_count.survey(100, None).is_paced,
                is_paced,
                "{groups} groups, {batches} batches"
            );
            assert!(!writer_count.survey(100, None).is_paced);
        }
    }

    proptest! {
        #[test]
        fn all_groups_together_get_at_most_two_caches(writers in prop::collection::vec(0..40_u32, 0..99)) {
            let mut writer_count = WriterCount::new(None);
            writers.into_iter().for_each(|group| _ = writer_count.on_batch(GroupId(group)));
            let survey = writer_count.survey(40, None);
            let shares: usize = (0..40).map(|group| 1024 / survey.sharers(GroupId(group))).sum();
            prop_assert!((512..=2048).contains(&shares), "{shares}");
        }

        #[test]
        fn small_losses_of_space_add_up_to_news(losses in prop::collection::vec(0..2000_u64, 0..99)) {
            let mut free = 200_000;
            let mut known = free;
            let mut writer_count = WriterCount::new(Some(free));
            for loss in losses {
                free -= loss;
                if writer_count.survey(1, Some(free)).is_space_news {
                    known = free;
                }
                prop_assert!(known - free <= known / 64);
            }
        }
    }
}
