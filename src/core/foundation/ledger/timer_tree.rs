//! Many timers, in a B+ tree that is ordered by name. Each branch also records the earliest due time below each of
//! its children, which leads a search to the next timer. A second tree that is ordered by due time would do that
//! too, but would double the cost of setting and cancelling, which happen far more often than expiring.
//!
//! A node that overflows is split. Nodes are never merged, and are only removed once they are empty. The height
//! still grows only with the logarithm of the number of insertions (Sen and Tarjan, "Deletion without rebalancing
//! in multiway search trees").
//!
//! A step often cancels a timer and then sets one with an adjacent name, such as that of a saga's next step. So
//! each node remembers where its last search ended, and the next search starts there.

use alloc::vec::Vec;
use core::{mem, slice};

use crate::time::Time;

/// The most timers in a leaf, and the most children of a branch.
const NODE_MAX: usize = 64;

#[derive(Clone)]
pub(super) struct TimerTree<T> {
    root: TimerNode<T>,
    len: usize,
}

/// Invariant: the elements are sorted by name, without duplicates.
#[derive(Clone)]
enum TimerNode<T> {
    Leaf(Vec<(T, Time)>, Finger),
    Branch(Vec<TimerSubtree<T>>, Finger),
}

/// The position at which the last search of a node ended. Any value is valid, because a search compares the
/// names on both sides of it.
#[derive(Clone, Copy)]
struct Finger(usize);

impl Finger {
    /// As `partition_point` of a slice, but takes only two comparisons if the result is the same as last time.
    #[inline]
    fn partition_point<E>(&mut self, elements: &[E], is_before: impl Fn(&E) -> bool) -> usize {
        let (lower, upper) = elements.split_at(self.0.min(elements.len()));
        self.0 = match (lower, upper) {
            (_, [next, rest @ ..]) if is_before(next) => lower.len() + 1 + rest.partition_point(is_before),
            ([rest @ .., previous], _) if !is_before(previous) => rest.partition_point(is_before),
            _ => lower.len(),
        };
        self.0
    }
}

/// A child of a branch. Invariant: it has at least one timer.
#[derive(Clone)]
struct TimerSubtree<T> {
    /// Lower names belong to the children before this one. The first child takes all lower names, so its `from`
    /// means nothing.
    from: T,
    /// The earliest due time in `node`.
    next_due: Time,
    node: TimerNode<T>,
}

impl<T> TimerTree<T> {
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) fn by_name(&self) -> ByName<'_, T> {
        ByName { leaf: [].iter(), later: alloc::vec![&self.root], later_len: self.len }
    }
}

impl<T: Copy + Ord> TimerTree<T> {
    pub(super) fn set(&mut self, timer: T, due: Time) {
        if self.root.set(timer, due).is_none() {
            self.len += 1;
        }
        if self.root.len() > NODE_MAX {
            let upper = self.root.split();
            let lower = TimerSubtree::of(mem::replace(&mut self.root, TimerNode::EMPTY));
            self.root = TimerNode::Branch(lower.into_iter().chain(upper).collect(), Finger(0));
        }
    }

    /// The caller must replace the tree before it is empty, because `set` needs a child in every branch.
    pub(super) fn cancel(&mut self, timer: T) {
        if self.root.cancel(timer).is_some() {
            self.len -= 1;
        }
    }

    pub(super) fn next_due(&self) -> Option<Time> {
        self.root.next_due()
    }

    pub(super) fn earliest(&self, wanted: &dyn Fn(T) -> bool) -> Option<(Time, T)> {
        self.root.earliest(wanted)
    }
}

impl<T: Copy + Ord> FromIterator<(T, Time)> for TimerTree<T> {
    fn from_iter<I: IntoIterator<Item = (T, Time)>>(timers: I) -> Self {
        let mut tree = Self { root: TimerNode::EMPTY, len: 0 };
        timers.into_iter().for_each(|(timer, due)| tree.set(timer, due));
        tree
    }
}

impl<T: Copy + Ord> TimerNode<T> {
    const EMPTY: Self = Self::Leaf(Vec::new(), Finger(0));

    /// Returns the due time that was replaced. The caller splits this node if it has overflowed.
    fn set(&mut self, timer: T, due: Time) -> Option<Time> {
        match self {
            Self::Leaf(timers, finger) => {
                let at = finger.partition_point(timers, |(name, _)| *name < timer);
                match timers.get_mut(at) {
                    Some((name, known)) if *name == timer => Some(mem::replace(known, due)),
                    _ => {
                        timers.insert(at, (timer, due));
                        None
                    }
                }
            }
            Self::Branch(children, finger) => {
                let at = child_for(children, finger, timer);
                let child = &mut children[at];
                let replaced = child.node.set(timer, due);
                if replaced == Some(child.next_due) {
                    child.refresh();
                }
                child.next_due = child.next_due.min(due);
                if child.node.len() > NODE_MAX
                    && let Some(upper) = child.node.split()
                {
                    child.refresh();
                    children.insert(at + 1, upper);
                }
                replaced
            }
        }
    }

    /// Returns the due time of the timer, if it was set. The caller removes this node if it is now empty.
    fn cancel(&mut self, timer: T) -> Option<Time> {
        match self {
            Self::Leaf(timers, finger) => {
                let at = finger.partition_point(timers, |(name, _)| *name < timer);
                (timers.get(at)?.0 == timer).then(|| timers.remove(at).1)
            }
            Self::Branch(children, finger) => {
                let at = child_for(children, finger, timer);
                let child = &mut children[at];
                let due = child.node.cancel(timer)?;
                if child.node.len() == 0 {
                    children.remove(at);
                } else if due == child.next_due {
                    child.refresh();
                }
                Some(due)
            }
        }
    }

    fn len(&self) -> usize {
        match self {
            Self::Leaf(timers, _) => timers.len(),
            Self::Branch(children, _) => children.len(),
        }
    }

    /// Moves the upper half of this node into a new subtree.
    #[cold]
    fn split(&mut self) -> Option<TimerSubtree<T>> {
        TimerSubtree::of(match self {
            Self::Leaf(timers, _) => Self::Leaf(timers.split_off(timers.len() / 2), Finger(0)),
            Self::Branch(children, _) => Self::Branch(children.split_off(children.len() / 2), Finger(0)),
        })
    }

    fn next_due(&self) -> Option<Time> {
        match self {
            Self::Leaf(timers, _) => timers.iter().map(|(_, due)| *due).min(),
            Self::Branch(children, _) => children.iter().map(|child| child.next_due).min(),
        }
    }

    fn earliest(&self, wanted: &dyn Fn(T) -> bool) -> Option<(Time, T)> {
        match self {
            Self::Leaf(timers, _) => {
                timers.iter().filter(|(timer, _)| wanted(*timer)).map(|(timer, due)| (*due, *timer)).min()
            }
            Self::Branch(children, _) => {
                // Search the child with the earliest timer first. If that timer is wanted, no other child can
                // beat it, and the loop skips them all.
                let (first, child) = children.iter().enumerate().min_by_key(|(_, child)| child.next_due)?;
                let mut best = child.node.earliest(wanted).map(|(due, timer)| (due, first, timer));
                for (at, child) in children.iter().enumerate() {
                    if at != first && best.is_none_or(|(due, place, _)| (child.next_due, at) < (due, place)) {
                        let found = child.node.earliest(wanted).map(|(due, timer)| (due, at, timer));
                        best = best.into_iter().chain(found).min();
                    }
                }
                best.map(|(due, _, timer)| (due, timer))
            }
        }
    }
}

/// The position of the child in which `timer` belongs.
#[inline]
fn child_for<T: Copy + Ord>(children: &[TimerSubtree<T>], finger: &mut Finger, timer: T) -> usize {
    finger.partition_point(&children[1..], |child| child.from <= timer)
}

impl<T: Copy + Ord> TimerSubtree<T> {
    /// `None` if `node` is empty.
    fn of(node: TimerNode<T>) -> Option<Self> {
        let from = match &node {
            TimerNode::Leaf(timers, _) => timers.first()?.0,
            TimerNode::Branch(children, _) => children.first()?.from,
        };
        Some(Self { from, next_due: node.next_due()?, node })
    }

    /// Recomputes `next_due`, after the timer that had this due time may have gone.
    fn refresh(&mut self) {
        self.next_due = self.node.next_due().unwrap_or(self.next_due);
    }
}

/// The timers of a list or a tree, in the order of their names. For a list, it does not allocate.
pub(super) struct ByName<'a, T> {
    leaf: slice::Iter<'a, (T, Time)>,
    /// The nodes after `leaf`, as a stack: the next one is the last.
    later: Vec<&'a TimerNode<T>>,
    /// The number of timers in `later`.
    later_len: usize,
}

impl<'a, T> ByName<'a, T> {
    pub(super) fn of_list(list: &'a [(T, Time)]) -> Self {
        Self { leaf: list.iter(), later: Vec::new(), later_len: 0 }
    }

    #[cold]
    fn enter_next_leaf(&mut self) {
        while let Some(node) = self.later.pop() {
            match node {
                TimerNode::Leaf(timers, _) => {
                    self.leaf = timers.iter();
                    self.later_len -= timers.len();
                    return;
                }
                TimerNode::Branch(children, _) => {
                    self.later.extend(children.iter().rev().map(|child| &child.node));
                }
            }
        }
    }
}

impl<'a, T> Iterator for ByName<'a, T> {
    type Item = &'a (T, Time);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.leaf.len() == 0 && self.later_len > 0 {
            self.enter_next_leaf();
        }
        self.leaf.next()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        let len = self.leaf.len() + self.later_len;
        (len, Some(len))
    }
}

impl<T> ExactSizeIterator for ByName<'_, T> {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_has_the_same_result_from_any_finger() {
        for length in 0..8 {
            let elements = Vec::from_iter(0..length);
            for (wanted, start) in (0..=length).flat_map(|wanted| (0..10).map(move |start| (wanted, start))) {
                assert_eq!(Finger(start).partition_point(&elements, |element| *element < wanted), wanted);
            }
        }
    }

    #[test]
    fn the_earliest_wanted_timer_is_found_behind_unwanted_ones() {
        let timers = || (0..3000_u64).map(|timer| (timer, Time(timer * 7919 % 101)));
        let tree: TimerTree<u64> = timers().collect();
        for modulus in [1, 2, 3, 50, 333, 2999, 5000] {
            let wanted = |timer| timer % modulus == modulus - 1;
            let candidates = timers().filter(|(timer, _)| wanted(*timer));
            assert_eq!(
                tree.earliest(&wanted),
                candidates.map(|(timer, due)| (due, timer)).min(),
                "{modulus}"
            );
        }
    }
}
