//! An ordered list, or sequence, with insertion, removal and moves.
//!
//! A list has two kinds of entries. An *item* is a value, and its dot is its identity. A *place* is a
//! position in a [Fugue tree](tree), which determines the order. An insertion creates one of each, and a move
//! creates a new place for an existing item. A removal supersedes only the item. Its place stays as a
//! tombstone, because other places may be its children.
//!
//! Sources: Weidner and Kleppmann, "The art of the fugue: minimizing interleaving in collaborative text editing" (2023). Kleppmann,
//! "Moving elements in list CRDTs" (2020).

mod follower;
mod garbage;
mod op;
mod order;
mod place;
mod splice;
mod strays;
mod tree;

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::ops::{Bound, RangeBounds};

use super::kernel::Part;
use super::packing::Form;
use super::store::Derived;
use super::table::Table;
use super::{Change, Collector, DotStore, Join, Keys, Refusal, Scope, Unread};
use crate::clock::Dot;
pub use follower::{ListFollower, Splice};
use garbage::Garbage;
pub use op::{ListOp, Replacement};
#[cfg(feature = "serde")]
pub(super) use place::STRIDE;
pub(super) use place::{Place, Places};
use tree::Tree;

/// The identity of an item of a [`List`]: the same at all replicas, and after each move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub struct ItemId(pub(super) Dot);

/// An ordered list of values (Fugue). An edit, its join and a look-up take logarithmic time.
///
/// | concurrently | result |
/// |---|---|
/// | two runs of insertions at one index | one run follows the other; they do not interleave |
/// | replace an item, insert behind it | the replacement comes first |
/// | two moves of an item | one of them wins; the item is there once |
/// | move, remove | removed |
/// | insert, removal of the list from a map | the inserted items remain, in their order |
///
/// ```
/// use quorate::clock::Epoch;
/// use quorate::crdt::{Crdt, List, ListOp, Replica};
/// use quorate::id::NodeId;
///
/// let [mut ann, mut bob] = [1, 2].map(|node| Replica::new(NodeId(node), Epoch(node)));
/// let (mut here, mut there) = (Crdt::<List<char>>::default(), Crdt::<List<char>>::default());
/// for (mine, theirs) in "tea".chars().zip("JAM".chars()) {
///     let _ = here.apply(&mut ann, ListOp::Push(mine))?;
///     let _ = there.apply(&mut bob, ListOp::Push(theirs))?;
/// }
/// here.merge(&there)?;
/// assert_eq!(here.iter().collect::<String>(), "teaJAM");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// Values do not change. For items that do, list their keys in an [`OrMap`](super::OrMap), and
/// [change both together](super::Crdt::apply_all).
///
/// An item that arrives before the neighbour beside which it was inserted is at one end of the list, until that neighbour arrives.
/// [`Delta::follows`](super::Delta::follows) detects this: hold a delta back while it is false. A [`ListFollower`] reports changes with their indices.
///
/// # Tombstones
/// A removal drops the value, but leaves its position, as does a move and the removal of the whole list from a map. A
/// [collection](super::Crdt::collect) at a moment when *all* events are stable removes the positions on which no item depends.
/// A [compaction](super::Crdt::compact) also works while the list changes.
///
/// Another replica may be inserting beside the position that directly follows an item. So a collection only *seals* such positions,
/// and a later one removes them. At rest, collect until the delta is empty: at most three collections change the list.
///
/// A replica that was retired, or restored from a backup, may insert beside a position that the others have
/// already collected. Its items can then appear at the end of the list. Only the driver and
/// [anti-entropy](super::sync#members) move those items back to where they were inserted.
///
/// An item depends on the neighbour beside which it was placed, and on all that this one depends on. So in a queue, the last item
/// depends on every earlier position. A compaction shortens such chains, and a collection mostly does not.
///
/// # Store and send a list yourself
///
/// The driver does all of this section by itself.
///
/// Items that one replica inserts one after another form a *run*. A run is stored as its first position, its length and its values. `save`
/// writes runs. For a delta or a patch, serialise `delta.packed()` or `patch.packed()`; the receiver decodes it as usual. Removing 10,000
/// adjacent items then takes under 400 bytes, instead of 143 kB. Packing has no effect on JSON and other text formats.
///
/// **Always pack a patch.** A replica that lacks only recent edits receives about as much as their deltas. But if it is further behind, the patch names
/// every range that was ever removed. `Crdt::patch` lists the cases.
///
/// # Collect without the driver
///
/// Without the driver, let one replica collect:
///
/// 1. Clone its state.
/// 2. Wait until every replica has reported a `seen()` that contains all events of the clone, and no event that the collecting replica lacks.
///    All replicas may go on editing meanwhile.
/// 3. Call `compact` with the clone, and send `delta.packed()` to all. Unpacked, that delta can be ten times as long as the state.
/// 4. At rest, repeat this until the delta is empty. Some positions are freed only by the second or third call.
///
/// ```
/// use quorate::crdt::{Crdt, List, ListOp, Replica};
/// use quorate::id::NodeId;
///
/// fn main() -> Result<(), Box<dyn std::error::Error>> {
///     let mut me = Replica::fresh(NodeId(1));
///     let mut queue = Crdt::<List<u32>>::default();
///     let _ = queue.apply(&mut me, ListOp::Push(0))?;
///     for job in 1..10_000 {
///         let _ = queue.apply_all(&mut me, [ListOp::Push(job), queue.remove_op(0)?])?;
///     }
///     let stable = queue.clone(); // a sole replica waits for nobody
///     let _ = queue.compact(&mut me, &stable)?;
///     assert!(queue.save()?.len() < 150);
///     Ok(())
/// }
/// ```
///
/// `collect` needs no clone. But it frees positions only while no change is under way, and it does not
/// shrink a queue.
///
/// # Limits and defaults
///
/// | what | value |
/// |---|---|
/// | a collection begins | after `collect_after_events` (4,096) events and removed entries; an insertion is two events |
/// | garbage under load | it keeps growing until every member has replied to a collection. A member that only reads is asked once per `sync_interval` |
/// | garbage at rest | what arose since the last collection, and chains of up to 16 positions on which an item depends |
/// | changes remembered for short patches | about 400; fewer if they remove many items. `save` retains only so many that its output grows by at most 1/32 |
/// | memory to remove a long text in one change | briefly about 200 bytes for each character, and twice that under the driver, so remove a very long text in several changes |
/// | time of `follow` | linear in the runs, and in the items between the first and the last change |
/// | time of `patch`, `save` and a collection | linear in the state |
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct List<T> {
    pub(super) items: Table<T>,
    pub(super) places: Places,
    /// Items written by another release, which we cannot decode. Their places look like tombstones to us.
    pub(super) unread: Unread,
    /// The index that orders the places. `None` if there are no places, and in a delta, which is never read
    /// by index.
    tree: Derived<Option<Box<Tree>>>,
    pub(super) form: Derived<Form>,
}

impl<T> Default for List<T> {
    fn default() -> Self {
        Self::unindexed(Table::default(), Places::default())
    }
}

impl<T> List<T> {
    pub(super) const fn unindexed(items: Table<T>, places: Places) -> Self {
        Self { items, places, unread: Unread::NONE, tree: Derived(None), form: Derived(Form::Plain) }
    }

    #[cfg(feature = "serde")]
    pub(super) fn indexed(items: Table<T>, places: Places) -> Self {
        let mut list = Self::unindexed(items, places);
        list.index();
        list
    }

    fn index(&mut self) {
        let mut existing = self.items.alternating_cursor();
        self.tree.0 = (!self.places.is_empty()).then(|| Box::new(Tree::by_runs(&self.places, &mut existing)));
    }

    /// The number of items.
    #[must_use]
    pub fn len(&self) -> usize {
        self.tree.0.as_ref().map_or(0, |tree| tree.len())
    }

    /// Whether there is no item. In your own [`DotStore`], call `DotStore::is_empty(&list)`, which counts tombstones too.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The value at an index.
    #[must_use]
    pub fn get(&self, index: usize) -> Option<&T> {
        self.items.get(self.id(index)?.0)
    }

    /// The identity of the item at an index.
    #[must_use]
    pub fn id(&self, index: usize) -> Option<ItemId> {
        self.tree.0.as_ref()?.item_at(index).map(ItemId)
    }

    /// The index of an item; `None` if the list does not contain it.
    #[must_use]
    pub fn index_of(&self, item: ItemId) -> Option<usize> {
        self.tree.0.as_ref()?.index_of(item.0)
    }

    /// The values, in order.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &T> {
        self.range(..)
    }

    /// The values at those of the indices that exist.
    pub fn range(&self, indices: impl RangeBounds<usize>) -> impl DoubleEndedIterator<Item = &T> {
        let start = match indices.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(before) => before.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match indices.end_bound() {
            Bound::Included(last) => last.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => usize::MAX,
        };
        let items = self.tree.0.as_ref().map(|tree| tree.items(start..end));
        items.into_iter().flatten().filter_map(self.items.cursor())
    }

    /// Finds a place of the kind `part`, for a join that searches (see `Join::search`).
    fn find(&self, part: Part, join: &Join<'_>) -> Option<(Dot, &Place)> {
        let is_missing =
            |dot| [Some(join.theirs), join.mine].iter().flatten().all(|side| !side.seen.contains(dot));
        let is_early = |&(dot, place): &(Dot, &Place)| {
            is_missing(place.item(dot)) || place.parent(dot).is_some_and(|(parent, _)| is_missing(parent))
        };
        match part {
            Part::Place => self.places.iter().next(),
            Part::EarlyPlace => self.places.iter().find(is_early),
            _ => None,
        }
    }

    /// Creates a place (a position in the tree) directly before the item at `index`, and returns it for the
    /// delta. The place is for the item `moved`, or else for a new item.
    fn place(&mut self, index: usize, moved: Option<Dot>, change: &mut Change<'_>) -> Places {
        let dot = change.event();
        let place = self.tree.0.get_or_insert_with(|| Box::new(Tree::new())).place_at(index, dot, moved);
        self.add_place(dot, place, moved.is_none_or(|item| self.items.contains(item)))
    }

    /// Adds a place that the index has computed, and returns it for the delta. `exists` says whether the list
    /// has its item.
    fn add_place(&mut self, dot: Dot, place: Place, exists: bool) -> Places {
        self.tree.0.iter_mut().for_each(|tree| tree.add(dot, &place, exists));
        let mut delta = Places::default();
        delta.add(dot, place.clone());
        self.places.add(dot, place);
        delta
    }

    fn insert(&mut self, index: usize, value: T, change: &mut Change<'_>) -> Self
    where
        T: Clone,
    {
        let places = self.place(index, None, change);
        Self::unindexed(self.items.insert(change.event(), value), places)
    }

    /// Calls `insert` with the index behind all items, including the ones that this release cannot decode. We
    /// show those in the index for the duration of the insertion. Otherwise a new item would land before
    /// them, and jump the queue.
    fn at_end<R>(&mut self, insert: impl FnOnce(&mut Self, usize) -> R) -> R {
        let mut unknown = Vec::new();
        self.unread.dots(&mut unknown);
        self.show_all(&unknown, true);
        let result = insert(self, self.len());
        self.show_all(&unknown, false);
        result
    }

    fn show_all(&mut self, items: &[Dot], is_shown: bool) {
        if let Some(tree) = &mut self.tree.0 {
            items.iter().for_each(|item| tree.show(*item, is_shown));
        }
    }

    fn remove(&mut self, ItemId(item): ItemId, change: &mut Change<'_>) -> Self {
        self.tree.0.iter_mut().for_each(|tree| tree.show(item, false));
        Self::unindexed(self.items.remove(&[item], change), Places::default())
    }

    fn relocate(&mut self, from: usize, to: usize, change: &mut Change<'_>) -> Result<Self, Refusal> {
        let ItemId(item) = self.id(from).filter(|_| to < self.len()).ok_or(Refusal::OutOfRange)?;
        if from == to {
            return Ok(Self::default());
        }
        Ok(Self::unindexed(Table::default(), self.place(to + usize::from(from < to), Some(item), change)))
    }

    /// The index of a value that is inserted directly before `neighbour`.
    fn before(&self, ItemId(neighbour): ItemId) -> Result<usize, Refusal> {
        self.tree.0.as_ref().and_then(|tree| tree.items_before(neighbour)).ok_or(Refusal::UnknownNeighbour)
    }

    /// The index of a value that is inserted directly after `neighbour`.
    fn after(&self, neighbour: ItemId) -> Result<usize, Refusal> {
        Ok(self.before(neighbour)? + usize::from(self.items.contains(neighbour.0)))
    }

    /// Moves the item at `from` to the gap before the item at index `gap`. Returns the delta and the item's
    /// new index.
    fn move_to_gap(
        &mut self,
        from: usize,
        gap: usize,
        change: &mut Change<'_>,
    ) -> Result<(Self, usize), Refusal> {
        let to = gap - usize::from(from < gap);
        Ok((self.relocate(from, to, change)?, to))
    }

    /// If `neighbour` is a removed item, makes sure that its tombstone is in the gap before index `gap`, and
    /// adds any move to `delta`.
    ///
    /// We have just placed an item "before" or "after" `neighbour`, but it may have landed on either side of
    /// the tombstone. Later operations may name `neighbour` again, and rely on the order that was requested.
    fn keep_at(&mut self, neighbour: ItemId, gap: usize, mut delta: Self, change: &mut Change<'_>) -> Self
    where
        T: Clone + PartialEq,
    {
        if !self.items.contains(neighbour.0) && self.before(neighbour) != Ok(gap) {
            let places = self.place(gap, Some(neighbour.0), change);
            change.combine(&mut delta, &Self::unindexed(Table::default(), places));
        }
        delta
    }
}

impl<T: Clone + PartialEq> DotStore for List<T> {
    type Op = ListOp<T>;

    const HAS_LISTS: bool = true;

    fn is_empty(&self) -> bool {
        self.is_vacant() && self.places.is_empty()
    }

    fn is_vacant(&self) -> bool {
        self.items.is_empty() && self.unread.is_empty()
    }

    fn apply(&mut self, op: ListOp<T>, change: &mut Change<'_>) -> Result<Self, Refusal> {
        match op {
            ListOp::Push(value) => Ok(self.at_end(|list, end| list.insert(end, value, change))),
            ListOp::PushFront(value) => Ok(self.insert(0, value, change)),
            ListOp::RemoveItem(item) => Ok(self.remove(item, change)),
            ListOp::Replace(replacement) => self.replace(replacement, change),
            ListOp::Reserved1(never)
            | ListOp::Reserved2(never)
            | ListOp::Reserved3(never)
            | ListOp::Reserved5(never)
            | ListOp::Reserved10(never) => match never {},
            ListOp::InsertBefore(neighbour, value) => {
                let index = self.before(neighbour)?;
                let delta = self.insert(index, value, change);
                Ok(self.keep_at(neighbour, index + 1, delta, change))
            }
            ListOp::InsertAfter(neighbour, value) => {
                // Fast path for typing: the neighbour is visible, so there is no tombstone to keep in place.
                if let Some(tree) = &self.tree.0
                    && let Some(previous) = tree.shown_place_of(neighbour.0)
                {
                    let dot = change.event();
                    let place = tree.place_after(previous, dot);
                    let places = self.add_place(dot, place, true);
                    return Ok(Self::unindexed(self.items.insert(change.event(), value), places));
                }
                let index = self.after(neighbour)?;
                let delta = self.insert(index, value, change);
                Ok(self.keep_at(neighbour, index, delta, change))
            }
            ListOp::MoveBefore { item, neighbour } => {
                let Some(from) = self.index_of(item) else { return Ok(Self::default()) };
                let (delta, index) = self.move_to_gap(from, self.before(neighbour)?, change)?;
                Ok(self.keep_at(neighbour, index + 1, delta, change))
            }
            ListOp::MoveAfter { item, neighbour } => {
                let Some(from) = self.index_of(item) else { return Ok(Self::default()) };
                let (delta, index) = self.move_to_gap(from, self.after(neighbour)?, change)?;
                Ok(self.keep_at(neighbour, index, delta, change))
            }
        }
    }

    /// Removes the items but keeps their places, which are needed to order the items that other replicas
    /// insert concurrently.
    fn clear(&mut self, change: &mut Change<'_>) -> Self {
        if let Some(tree) = &mut self.tree.0 {
            self.items.keys().for_each(|item| tree.show(item, false));
        }
        let delta = Self::unindexed(self.items.clear(change), Places::default());
        Self { unread: self.unread.clear(change), ..delta }
    }

    fn join(&mut self, other: &Self, join: &Join<'_>) {
        if let Some(trial) = join.trial {
            // This is a dry run by the default `DotStore::is_changed_by` of an enclosing type, which joins
            // into a clone and compares it with the original. Empty the clone to report a change.
            if self.is_cut_by(other, trial) {
                *self = Self::default();
            }
            return;
        }
        if join.search == Some(Part::Stray) {
            return self.note_strays(other);
        }
        self.unread.join(&other.unread, join);
        if let Some(part) = join.search {
            if let Some((dot, place)) = other.find(part, join) {
                self.places.add(dot, place.clone());
            }
            return;
        }
        self.form.0 = join.form;
        // Fast path for copying a list into an empty one, as packing does: there is nothing to compare.
        if join.scope == Scope::Deltas
            && join.mine.is_none()
            && self.items.is_empty()
            && self.places.is_empty()
        {
            if join.form == Form::Values {
                self.items = other.items.renumbered();
                return;
            }
            self.items.clone_from(&other.items);
            return self.places.clone_from(&other.places);
        }
        let items = self.items.join(&other.items, join);
        let places = self.places.join(&other.places, join);
        let has_new_bridge =
            || places.new.iter().any(|dot| other.places.heads.get(*dot).is_some_and(Place::is_bridge));
        match &mut self.tree.0 {
            _ if join.scope == Scope::Deltas => self.tree.0 = None,
            Some(tree) if places.gone.is_empty() && !has_new_bridge() => {
                items.gone.iter().for_each(|item| tree.show(*item, false));
                items.new.iter().for_each(|item| tree.show(*item, true));
                for dot in places.new {
                    let Some(place) = other.places.get(dot) else { continue };
                    tree.add(dot, place, self.items.contains(place.item(dot)));
                }
            }
            // There is no index yet, or a collection has removed places or added a bridge. That is rare and
            // affects many places, so rebuild the index instead of updating it.
            _ => self.index(),
        }
    }

    fn is_changed_by(&self, other: &Self, join: &Join<'_>) -> bool {
        if let Some(trial) = join.trial {
            return self.is_cut_by(other, trial);
        }
        !self.items.difference(&other.items, join).is_empty()
            || !self.places.difference(&other.places, join).is_empty()
            || self.unread.is_changed_by(&other.unread, join)
    }

    fn dots(&self, dots: &mut Vec<Dot>) {
        self.items.dots(dots);
        self.places.dots(dots);
        self.unread.dots(dots);
    }

    fn collect(&mut self, collector: Collector<'_>, change: &mut Change<'_>) -> Option<Self> {
        if collector.returns_strays {
            return self.return_strays(change);
        }
        // `unread` holds items written by another release, which we cannot decode. Their places look like
        // tombstones to us, so collecting now could remove the places of live items. Skip this list until we
        // can read them.
        if !self.unread.is_empty() {
            return None;
        }
        let Garbage { unused, markers } = Garbage::of(self.tree.0.as_ref()?, &self.places, collector)?;
        let mut places = self.places.remove(&unused, change);
        for marker in markers {
            let dot = change.event();
            self.places.add(dot, marker.place(dot));
            places.add(dot, marker.place(dot));
        }
        self.index();
        Some(Self::unindexed(Table::default(), places))
    }
}

/// The changed keys of a list are the ids of the items that a join inserts, removes or moves.
impl<T: Clone + PartialEq> Keys for List<T> {
    type Key = ItemId;

    fn changed_keys(&self, other: &Self, join: &Join<'_>) -> Vec<ItemId> {
        let items = self.items.difference(&other.items, join);
        let places = self.places.difference(&other.places, join).new;
        let placed = places.iter().filter_map(|dot| Some(other.places.get(*dot)?.item(*dot)));
        let moved = placed.filter(|item| self.items.contains(*item));
        let all: BTreeSet<Dot> = items.gone.into_iter().chain(items.new).chain(moved).collect();
        all.into_iter().map(ItemId).collect()
    }
}
