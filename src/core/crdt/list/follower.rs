//! Reports of changes with indices, for a view such as a text field or a table.

use alloc::vec::Vec;
use core::iter::successors;
use core::mem::replace;
use core::ops::Range;

use super::place::later;
use super::{ItemId, List};
use crate::clock::Dot;
use crate::crdt::bits::Bits;

/// Reports the changes of one [`List`] with their indices, so that a view can follow it.
///
/// A follower remembers the ids that the view shows, and compares them with the list. So it does not matter how the list has changed,
/// or how often: by operations, deltas, merges, or an update that a subscriber has missed. A new follower stands for an empty view.
///
/// ```
/// use quorate::clock::Epoch;
/// use quorate::crdt::{Crdt, List, ListFollower, ListOp, Replica};
/// use quorate::id::NodeId;
///
/// let mut replica = Replica::new(NodeId(1), Epoch(0x5eed));
/// let mut list = Crdt::<List<char>>::default();
/// let mut follower = ListFollower::default();
/// let mut view = Vec::new();
/// for op in [ListOp::Push('a'), ListOp::Push('b'), ListOp::PushFront('c')] {
///     let _ = list.apply(&mut replica, op)?;
///     for splice in follower.follow(&list) {
///         view.splice(splice.range, splice.values);
///     }
/// }
/// assert_eq!(view, ['c', 'a', 'b']);
/// # Ok::<(), quorate::crdt::Refusal>(())
/// ```
#[derive(Clone, Debug, Default)]
pub struct ListFollower {
    runs: Vec<ShownRun>,
}

/// A run of consecutively inserted items: the dot of its first item, and the offsets of the items that are
/// visible.
type ShownRun = (Dot, Bits);

/// One change of a view: the arguments of [`Vec::splice`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Splice<T> {
    /// The indices to remove, in the view after the earlier splices. Empty for an insertion.
    pub range: Range<usize>,
    /// The values to insert at the start of the range. They have the same indices in the list.
    pub values: Vec<T>,
}

impl ListFollower {
    /// What has changed since the previous call, from the front to the back. A moved item is removed and inserted.
    ///
    /// Takes time in proportion to the runs of the list, and to the items between its first and its last change.
    pub fn follow<T: Clone>(&mut self, list: &List<T>) -> Vec<Splice<T>> {
        let runs = list.tree.0.iter().flat_map(|tree| tree.shown_runs()).collect();
        let before = replace(&mut self.runs, runs);
        let (mut start, old, new) = differing(&before, &self.runs);
        let ends = (count_items(old), start + count_items(new));

        let items =
            old.iter().flat_map(|(first, offsets)| offsets.into_iter().map(|offset| later(*first, offset)));
        let remaining = items.enumerate().filter_map(|(was, item)| Some((was, list.index_of(ItemId(item))?)));
        let unmoved = longest_ascending(&remaining.collect::<Vec<_>>());

        // Emit one splice for each stretch between two unmoved items in which something was removed or
        // inserted.
        let mut splices = Vec::new();
        let mut passed = 0;
        for (was, index) in unmoved.into_iter().chain([ends]) {
            if was > passed || index > start {
                let values = list.range(start..index).cloned().collect();
                splices.push(Splice { range: start..start + (was - passed), values });
            }
            passed = was + 1;
            start = index + 1;
        }
        splices
    }
}

fn count_items(runs: &[ShownRun]) -> usize {
    runs.iter().map(|(_, offsets)| offsets.len() as usize).sum()
}

/// Strips the runs that `old` and `new` have in common at the front and at the back. Returns the number of
/// items in the common front, and the remaining middle of each.
fn differing<'a>(old: &'a [ShownRun], new: &'a [ShownRun]) -> (usize, &'a [ShownRun], &'a [ShownRun]) {
    let front = old.iter().zip(new).take_while(|(old, new)| old == new).count();
    let from_back = old[front..].iter().rev().zip(new[front..].iter().rev());
    let back = from_back.take_while(|(old, new)| old == new).count();
    (count_items(&old[..front]), &old[front..old.len() - back], &new[front..new.len() - back])
}

/// The longest subsequence of `pairs` whose second elements are increasing (patience sorting).
fn longest_ascending(pairs: &[(usize, usize)]) -> Vec<(usize, usize)> {
    // `ends[n]` is the index of the pair with the smallest second element that ends an increasing subsequence
    // of length `n + 1`.
    let mut ends: Vec<usize> = Vec::new();
    let mut previous = Vec::with_capacity(pairs.len());
    for (at, (_, number)) in pairs.iter().enumerate() {
        let length = ends.partition_point(|end| pairs[*end].1 < *number);
        previous.push(ends[..length].last().copied());
        match ends.get_mut(length) {
            Some(end) => *end = at,
            None => ends.push(at),
        }
    }
    let mut longest: Vec<_> = successors(ends.pop(), |at| previous[*at]).map(|at| pairs[at]).collect();
    longest.reverse();
    longest
}
