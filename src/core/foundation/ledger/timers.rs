//! The timers of one node: a set of names, each set at most once.
//!
//! Most machines have a few timers, and a sorted list is the fastest form for those. Some have one for each saga or
//! call, so a list that grows long becomes a tree (`timer_tree.rs`). The form depends on the history of the set, and
//! the model checker must not see that history. So equality, hashing and serialisation use only the timers in the
//! order of their names.

use alloc::vec::Vec;
use core::fmt;
use core::hash::{Hash, Hasher};

use smallvec::SmallVec;

use super::timer_tree::{ByName, TimerTree};
use crate::time::Time;

/// The number of timers that are stored without allocating.
const INLINE: usize = 4;
/// A longer list becomes a tree. The tree becomes a list again at half of this length, so a set whose size hovers
/// around the limit does not change its form at every step.
const LIST_MAX: usize = 32;

/// The timers that are set, and when each is due.
///
/// Setting, cancelling or expiring a timer takes logarithmic time.
#[derive(Clone)]
pub struct Timers<T>(TimerSet<T>);

#[derive(Clone)]
enum TimerSet<T> {
    /// Invariant: sorted by name, without duplicates.
    List(SmallVec<(T, Time), INLINE>),
    Tree(TimerTree<T>),
}

impl<T> Default for Timers<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> Timers<T> {
    /// Creates an empty set of timers.
    #[must_use]
    pub fn new() -> Self {
        Self(TimerSet::List(SmallVec::new()))
    }

    #[inline]
    pub(super) fn by_name(&self) -> ByName<'_, T> {
        match &self.0 {
            TimerSet::List(list) => ByName::of_list(list),
            TimerSet::Tree(tree) => tree.by_name(),
        }
    }
}

impl<T: Copy + Ord> Timers<T> {
    /// Sets a timer. Replaces the due time if the timer is already set.
    #[inline]
    pub fn set(&mut self, timer: T, due: Time) {
        // Fast path: the last timer needs no search, and pushing one that sorts after it keeps the list sorted.
        if let TimerSet::List(list) = &mut self.0
            && list.len() < INLINE
        {
            match list.last_mut() {
                Some((last, slot)) if *last == timer => return *slot = due,
                Some((last, _)) if *last > timer => {}
                _ => return list.push((timer, due)),
            }
        }
        self.insert_sorted(timer, due);
    }

    fn insert_sorted(&mut self, timer: T, due: Time) {
        let list = match &mut self.0 {
            TimerSet::List(list) => list,
            TimerSet::Tree(tree) => return tree.set(timer, due),
        };
        let at = list.iter().position(|(name, _)| *name >= timer).unwrap_or(list.len());
        match list.get_mut(at) {
            Some((name, slot)) if *name == timer => *slot = due,
            _ => {
                list.insert(at, (timer, due));
                if list.len() > LIST_MAX {
                    self.become_tree();
                }
            }
        }
    }

    /// Cancels a timer. Has no effect if it is not set.
    #[inline]
    pub fn cancel(&mut self, timer: T) {
        // Fast path: the last timer needs no search.
        if let TimerSet::List(list) = &mut self.0
            && list.last().is_none_or(|(last, _)| *last == timer)
        {
            list.pop();
            return;
        }
        self.remove(timer);
    }

    fn remove(&mut self, timer: T) {
        match &mut self.0 {
            TimerSet::List(list) => {
                if let Some(at) = list.iter().position(|(name, _)| *name == timer) {
                    list.remove(at);
                }
            }
            TimerSet::Tree(tree) => {
                tree.cancel(timer);
                if tree.len() <= LIST_MAX / 2 {
                    self.become_list();
                }
            }
        }
    }

    #[cold]
    fn become_tree(&mut self) {
        self.0 = TimerSet::Tree(self.iter().collect());
    }

    #[cold]
    fn become_list(&mut self) {
        self.0 = TimerSet::List(self.iter().collect());
    }

    /// When the next timer is due.
    #[must_use]
    pub fn next_due(&self) -> Option<Time> {
        match &self.0 {
            TimerSet::List(list) => list.iter().map(|(_, due)| *due).min(),
            TimerSet::Tree(tree) => tree.next_due(),
        }
    }

    /// Removes and returns the earliest timer that is due at `now`. Of two timers with the same due time, the first
    /// by name.
    pub fn expire(&mut self, now: Time) -> Option<T> {
        let (due, timer) = self.earliest(|_| true)?;
        if due > now {
            return None;
        }
        self.cancel(timer);
        Some(timer)
    }

    /// The earliest of the `wanted` timers. Of two with the same due time, the first by name.
    #[inline]
    pub(crate) fn earliest(&self, wanted: impl Fn(T) -> bool) -> Option<(Time, T)> {
        match &self.0 {
            TimerSet::List(list) => {
                let candidates = list.iter().filter(|(timer, _)| wanted(*timer));
                candidates.map(|(timer, due)| (*due, *timer)).min_by_key(|(due, _)| *due)
            }
            TimerSet::Tree(tree) => tree.earliest(&wanted),
        }
    }

    /// The timers that are set and their due times, sorted by name.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (T, Time)> {
        self.by_name().copied()
    }
}

impl<T: PartialEq> PartialEq for Timers<T> {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (TimerSet::List(ours), TimerSet::List(theirs)) => ours == theirs,
            _ => self.by_name().eq(other.by_name()),
        }
    }
}

impl<T: Eq> Eq for Timers<T> {}

impl<T: Hash> Hash for Timers<T> {
    #[inline]
    fn hash<H: Hasher>(&self, state: &mut H) {
        fn hash_all<H: Hasher>(timers: impl ExactSizeIterator<Item: Hash>, state: &mut H) {
            state.write_usize(timers.len());
            timers.for_each(|timer| timer.hash(state));
        }
        match &self.0 {
            TimerSet::List(list) => hash_all(list.iter(), state),
            TimerSet::Tree(tree) => hash_all(tree.by_name(), state),
        }
    }
}

impl<T: fmt::Debug> fmt::Debug for Timers<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Timers").field("set", &Vec::from_iter(self.by_name())).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn setting_again_replaces_and_cancelling_forgets() {
        let mut timers = Timers::new();
        timers.set('b', Time(20));
        timers.set('a', Time(10));
        timers.set('a', Time(30));
        assert_eq!(timers.next_due(), Some(Time(20)));
        assert_eq!(timers.expire(Time(19)), None);
        assert_eq!(timers.expire(Time(99)), Some('b'));
        timers.cancel('b');
        timers.cancel('a');
        assert_eq!(timers.expire(Time(99)), None);
    }
}
