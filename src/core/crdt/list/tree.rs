//! The order of the places of a list: a Fugue tree.
//!
//! Each place is a left or a right child of an earlier one. The list is the tree in order, with siblings sorted by dot. A run of
//! insertions forms one subtree, so a concurrent run cannot get between its items.
//!
//! [`Tree`] is an index of the places, in [runs](Run). Each run has three marks in an [`Order`]: where its subtree begins, itself, and
//! where its subtree ends. A place whose parent is missing is at the end of the list, until the parent arrives.

mod build;

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Range;

use super::order::{LEFT, Mark, NONE, Order, RIGHT, Spot, push_sparingly};
use super::place::{Place, Side, later};
use super::strays::Stray;
use crate::clock::Dot;
use crate::crdt::bits::Bits;
use crate::crdt::table::Dots;

/// The mark that follows the children of the root.
const ROOTS_END: Mark = 2;
/// The last mark, which follows the places without a parent.
const ORPHANS_END: Mark = 1;
/// The own mark of the first run.
const FIRST: Mark = 4;

/// A run is named by its own mark. Its subtree begins at the mark with the previous number, and ends at that with the next.
#[derive(Clone)]
pub(super) struct Tree {
    order: Order,
    /// In the order of their marks.
    runs: Vec<Run>,
    /// The mark of each run, by its first place.
    marks: BTreeMap<RunKey, Mark>,
    /// Each run, by the mark that follows all its siblings, and by its dot. The last sibling may be missing, so that an only child
    /// costs nothing.
    siblings: BTreeMap<(Mark, Dot), Mark>,
    /// The runs whose parents are missing, by parent and dot, with their sides.
    orphans: BTreeMap<(Dot, Dot), (Mark, Side)>,
    /// The number and the place of the winning move of each moved item.
    moves: BTreeMap<Dot, (u64, Dot)>,
    /// The winning bridge of each place that has one.
    bridges: BTreeMap<Dot, Bridge>,
    /// The items that a repair is about to move.
    pub(super) strays: Vec<Stray>,
}

/// A place and its continuations, which are adjacent in the list. Only the first has left children, and only the last has right
/// ones outside the run. A removal clears a bit, and does not split the run.
#[derive(Clone, Copy)]
struct Run {
    /// The first place, and its item.
    place: Dot,
    item: Dot,
    len: u32,
    /// Whether the place is a move, a seal or a bridge. It is alone in its run then.
    is_move: bool,
}

impl Run {
    fn new(dot: Dot, place: &Place) -> Self {
        Self { place: dot, item: place.item(dot), len: 1, is_move: place.number().is_some() }
    }

    #[inline]
    fn has_room_for(&self, continuation: Dot, count: u32) -> bool {
        let next = RunKey::of(self.place).distance_to(RunKey::of(continuation));
        !self.is_move && self.len + count <= Bits::CAPACITY && next == Some(self.len)
    }
}

/// A dot, with the odd numbers sorted after the even ones. So the places of a run have consecutive keys.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct RunKey(Dot);

impl RunKey {
    #[inline]
    const fn of(dot: Dot) -> Self {
        Self(Dot { seq: dot.seq.rotate_right(1), ..dot })
    }

    #[inline]
    fn distance_to(self, Self(other): Self) -> Option<u32> {
        other.seq.checked_sub(self.0.seq).filter(|_| other.actor == self.0.actor)?.try_into().ok()
    }
}

#[derive(Clone, Copy)]
struct Bridge {
    number: u64,
    dot: Dot,
    side: Side,
}

/// The run whose subtree ends at `mark`.
fn ending_at(mark: Mark) -> Option<Mark> {
    (mark > FIRST && mark % 3 == 2).then(|| mark - 1)
}

/// The mark that follows the children of a run on one side.
fn children_end(run: Mark, side: Side) -> Mark {
    run + Mark::from(side == Side::Right)
}

/// Runs are numbered from 0, in the order of their marks.
#[inline]
pub(super) const fn run_number(mark: Mark) -> usize {
    mark as usize / 3 - 1
}

impl Tree {
    pub(super) fn new() -> Self {
        let mut order = Order::new();
        order.insert_before(ORPHANS_END);
        let (runs, marks, siblings, orphans, moves, bridges) = Default::default();
        Self { order, runs, marks, siblings, orphans, moves, bridges, strays: Vec::new() }
    }

    pub(super) fn len(&self) -> usize {
        self.order.len()
    }

    pub(super) const fn count_runs(&self) -> usize {
        self.runs.len()
    }

    #[inline]
    fn run(&self, mark: Mark) -> &Run {
        &self.runs[run_number(mark)]
    }

    /// The dot of a place.
    pub(super) fn dot(&self, spot: Spot) -> Dot {
        later(self.run(spot.mark).place, spot.offset)
    }

    #[inline]
    fn item(&self, spot: Spot) -> Dot {
        later(self.run(spot.mark).item, spot.offset)
    }

    /// Where the place with this dot is.
    pub(super) fn find(&self, place: Dot) -> Option<Spot> {
        let key = RunKey::of(place);
        let (first, &mark) = self.marks.range(..=key).next_back()?;
        let offset = first.distance_to(key).filter(|offset| *offset < self.run(mark).len)?;
        Some(Spot { mark, offset })
    }

    /// All places, in an order that does not depend on how they arrived.
    pub(super) fn spots(&self) -> impl Iterator<Item = Spot> {
        self.marks.values().flat_map(|&mark| (0..self.run(mark).len).map(move |offset| Spot { mark, offset }))
    }

    /// The places of the items at those of the indices that exist.
    pub(super) fn shown(&self, indices: Range<usize>) -> impl DoubleEndedIterator<Item = Spot> {
        self.order.shown(indices.start..indices.end.min(self.len()))
    }

    /// The runs that show an item, in order: the item of the first place, and the shown offsets.
    pub(super) fn shown_runs(&self) -> impl Iterator<Item = (Dot, Bits)> {
        self.order.shown_marks().map(|mark| (self.run(mark).item, self.order.offsets(mark)))
    }

    pub(super) fn item_at(&self, index: usize) -> Option<Dot> {
        self.order.select(index).map(|spot| self.item(spot))
    }

    /// The items at those of the indices that exist.
    pub(super) fn items(&self, indices: Range<usize>) -> impl DoubleEndedIterator<Item = Dot> {
        self.shown(indices).map(|spot| self.item(spot))
    }

    pub(super) fn index_of(&self, item: Dot) -> Option<usize> {
        let spot = self.place_of(item)?;
        self.order.offsets(spot.mark).contains(spot.offset).then(|| self.rank(spot))
    }

    /// The number of items before the place of an item, which may be removed.
    pub(super) fn items_before(&self, item: Dot) -> Option<usize> {
        self.place_of(item).map(|spot| self.rank(spot))
    }

    fn rank(&self, spot: Spot) -> usize {
        self.order.rank(spot.mark) + self.order.offsets(spot.mark).rank(spot.offset)
    }

    /// For each place whose parent only `before` has: the indices of the items of its subtree there.
    pub(super) fn orphaned_since(&self, before: &Self) -> impl Iterator<Item = Range<usize>> {
        self.orphans.keys().filter_map(move |(parent, place)| {
            before.find(*parent)?;
            let spot = before.find(*place)?;
            // Only the first place of a run has left children.
            let start = if spot.offset == 0 { before.order.rank(spot.mark - 1) } else { before.rank(spot) };
            Some(start..before.order.rank(spot.mark + 1))
        })
    }

    /// The present place of an item.
    pub(super) fn place_of(&self, item: Dot) -> Option<Spot> {
        if let Some((_, place)) = self.moves.get(&item) {
            return self.find(*place);
        }
        let first = Dot { seq: item.seq.checked_sub(1)?, ..item };
        self.find(first).filter(|spot| !self.run(spot.mark).is_move)
    }

    pub(super) fn show(&mut self, item: Dot, is_shown: bool) {
        if let Some(spot) = self.place_of(item) {
            self.show_at(spot, is_shown);
        }
    }

    /// Hides the items at these indices, and returns them.
    pub(super) fn hide(&mut self, indices: Range<usize>) -> Dots {
        let mut items = Dots::with_capacity(indices.len());
        while items.len() < indices.len()
            && let Some(Spot { mark, offset: first }) = self.order.select(indices.start)
        {
            let mut shown = self.order.offsets(mark);
            let from_first = shown.without(Bits::consecutive(0, first));
            for offset in from_first.into_iter().take(indices.len() - items.len()) {
                items.push(self.item(Spot { mark, offset }));
                shown = shown.with(offset, false);
            }
            self.order.show(mark, shown);
        }
        items
    }

    fn show_at(&mut self, Spot { mark, offset }: Spot, is_shown: bool) {
        self.order.show(mark, self.order.offsets(mark).with(offset, is_shown));
    }

    /// The parent of a place: its bridge if it has one.
    pub(super) fn parent(&self, dot: Dot, place: &Place) -> Option<(Dot, Side)> {
        self.bridges.get(&dot).map(|bridge| (bridge.dot, bridge.side)).or_else(|| place.parent(dot))
    }

    pub(super) fn bridge_number(&self, place: Dot) -> Option<u64> {
        self.bridges.get(&place).map(|bridge| bridge.number)
    }

    pub(super) fn seal_of(&self, spot: Spot) -> Option<Spot> {
        self.find(self.moves.get(&self.dot(spot))?.1)
    }

    /// The next place, shown or not. `None` stands for the start, and for the end.
    pub(super) fn after(&self, spot: Option<Spot>) -> Option<Spot> {
        let mark = match spot {
            Some(spot) if !self.ends_run(spot) => return Some(Spot { offset: spot.offset + 1, ..spot }),
            Some(spot) => self.order.next_place(spot.mark, RIGHT),
            None => self.order.first_place(),
        };
        (mark != NONE).then_some(Spot { mark, offset: 0 })
    }

    fn ends_run(&self, spot: Spot) -> bool {
        spot.offset + 1 == self.run(spot.mark).len
    }

    /// Whether `spot` is the last place in the subtree of `top`, or else in the list.
    fn is_last_below(&self, spot: Spot, top: Option<Spot>) -> bool {
        let end = top.map_or(ORPHANS_END, |top| top.mark + 1);
        self.ends_run(spot) && self.order.next_place(end, LEFT) == spot.mark
    }

    /// The place after `previous`, if it is a descendant of that. At the start, the first place.
    pub(super) fn first_descendant(&self, previous: Option<Spot>) -> Option<Spot> {
        if previous.is_some_and(|spot| self.is_last_below(spot, previous)) {
            return None;
        }
        self.after(previous)
    }

    /// As [`first_descendant`](Self::first_descendant), but skips sealed places. `previous` shows the item before `index`.
    pub(super) fn successor(&self, previous: Option<Spot>, index: usize) -> Option<Spot> {
        let next = self.first_descendant(previous)?;
        let Some(seal) = self.seal_of(next) else { return Some(next) };
        // Damaged data, or the insertion of a retired replica, can leave a seal in another gap between items.
        let is_in_gap = |mark: Mark| self.order.rank(mark) == index;
        if self.is_last_below(seal, previous) && is_in_gap(previous.map_or(ROOTS_END, |spot| spot.mark + 1)) {
            return None;
        }
        // A seal is alone in its run, so the place after it begins one.
        let unsealed = self.after(Some(seal)).filter(|spot| is_in_gap(spot.mark) && is_in_gap(spot.mark - 1));
        Some(unsealed.unwrap_or(next))
    }

    /// A new place with the dot `dot`, directly after the item before `index`. It precedes the tombstones there, so a replacement
    /// remains before what others have inserted behind the replaced items.
    ///
    /// With `avoids_tombstones`, its parent is one of its two visible neighbours, which no release collects.
    pub(super) fn place_at(
        &self,
        index: usize,
        dot: Dot,
        moved: Option<Dot>,
        avoids_tombstones: bool,
    ) -> Place {
        let previous = index.checked_sub(1).and_then(|before| self.order.select(before));
        let next = if avoids_tombstones {
            let is_descendant = previous.is_none_or(|previous| self.order.rank(previous.mark + 1) > index);
            self.order.select(index).filter(|_| is_descendant)
        } else {
            self.successor(previous, index)
        };
        let parent = match (previous, next) {
            (_, Some(next)) => Some((self.dot(next), Side::Left)),
            (Some(previous), None) => Some((self.dot(previous), Side::Right)),
            (None, None) => None,
        };
        let number = |item| self.moves.get(&item).map_or(0, |(number, _)| number + 1);
        Place::new(dot, parent, moved.map(|item| (item, number(item))))
    }

    /// Adds a place. `exists` is whether the list has its item. A bridge takes effect only in a [new index](Self::of).
    pub(super) fn add(&mut self, dot: Dot, place: &Place, exists: bool) {
        let spot = self.extend_run(dot, place).unwrap_or_else(|| self.begin_run(dot, place));
        if !place.is_bridge() {
            self.show_if_winning(spot, place, exists);
        }
        self.adopt_orphans(dot);
    }

    /// Adds the place of a new item, and as many of `wanted` continuations as fit into its run. Returns how many.
    pub(super) fn add_continued(&mut self, dot: Dot, place: &Place, wanted: usize) -> u32 {
        let stays_alone = wanted == 0 || self.is_awaited(dot..later(dot, Bits::CAPACITY));
        self.add(dot, place, true);
        if stays_alone {
            return 0;
        }
        let Some(Spot { mark, offset }) = self.find(dot) else { return 0 };
        let room = Bits::CAPACITY - self.run(mark).len;
        let count = u32::try_from(wanted).map_or(room, |wanted| wanted.min(room));
        self.runs[run_number(mark)].len += count;
        self.order.show(mark, self.order.offsets(mark).union(Bits::consecutive(offset, 1 + count)));
        count
    }

    /// Whether another place names one of these new dots. That takes damaged data, or two processes with one epoch.
    fn is_awaited(&self, dots: Range<Dot>) -> bool {
        self.orphans.range((dots.start, Dot::default())..(dots.end, Dot::default())).next().is_some()
            || self.moves.range(dots.clone()).next().is_some()
            || self.bridges.range(dots).next().is_some()
    }

    fn show_if_winning(&mut self, spot: Spot, place: &Place, exists: bool) {
        let item = self.item(spot);
        let winner = self.moves.get(&item).copied();
        let this = place.as_move(self.dot(spot));
        if this < winner {
            return;
        }
        if let Some(this) = this {
            self.show(item, false);
            self.moves.insert(item, this);
        }
        self.show_at(spot, exists);
    }

    /// Appends a continuation to the run of its parent, if that has no other right child.
    fn extend_run(&mut self, dot: Dot, place: &Place) -> Option<Spot> {
        let (parent, _) = self.parent(dot, place).filter(|_| place.is_continuation())?;
        let Spot { mark, offset } = self.find(parent)?;
        if !self.run(mark).has_room_for(dot, 1) || self.order.beside(mark + 1, LEFT) != mark {
            return None;
        }
        self.runs[run_number(mark)].len += 1;
        Some(Spot { mark, offset: offset + 1 })
    }

    fn begin_run(&mut self, dot: Dot, place: &Place) -> Spot {
        let parent = self.parent(dot, place);
        let end = parent.map_or(ROOTS_END, |(parent, side)| self.make_room(parent, side));
        let next = self.next_sibling(end, dot);
        let mark = self.insert_run(Run::new(dot, place), [next; 3]);
        if next != end {
            self.siblings.insert((end, dot), mark);
        }
        if let (Some((parent, side)), ORPHANS_END) = (parent, end) {
            self.orphans.insert((parent, dot), (mark, side));
        }
        Spot { mark, offset: 0 }
    }

    /// Creates the three marks of a run before these marks, and returns its own.
    fn insert_run(&mut self, run: Run, before: [Mark; 3]) -> Mark {
        let [_, mark, _] = before.map(|next| self.order.insert_before(next));
        self.marks.insert(RunKey::of(run.place), mark);
        push_sparingly(&mut self.runs, run);
        mark
    }

    /// Splits the run of `parent` so that it can have a child on this side. Returns the mark that follows those children.
    fn make_room(&mut self, parent: Dot, side: Side) -> Mark {
        let Some(mut spot) = self.find(parent) else { return ORPHANS_END };
        match side {
            Side::Left if spot.offset > 0 => spot.mark = self.split(spot),
            Side::Right if !self.ends_run(spot) => _ = self.split(Spot { offset: spot.offset + 1, ..spot }),
            Side::Left | Side::Right => {}
        }
        children_end(spot.mark, side)
    }

    /// Makes the places from `spot` on a new run, which takes over the right children. Returns its mark.
    fn split(&mut self, spot: Spot) -> Mark {
        let head = spot.mark;
        let len = self.run(head).len - spot.offset;
        let run = Run { place: self.dot(spot), item: self.item(spot), len, is_move: false };
        self.runs[run_number(head)].len = spot.offset;

        let children = self.order.beside(head, RIGHT);
        let tail = self.insert_run(run, [children, children, head + 1]);
        let (in_head, in_tail) = self.order.offsets(head).split(spot.offset);
        self.order.show(head, in_head);
        self.order.show(tail, in_tail);

        while let Some((&(end, dot), &child)) = self.siblings.range((head + 1, Dot::default())..).next()
            && end == head + 1
        {
            self.siblings.remove(&(end, dot));
            self.siblings.insert((tail + 1, dot), child);
        }
        tail
    }

    /// The mark before which the subtree of `dot` belongs, among the siblings that precede `end`.
    fn next_sibling(&mut self, end: Mark, dot: Dot) -> Mark {
        let Some(last) = ending_at(self.order.beside(end, LEFT)) else { return end };
        self.siblings.insert((end, self.run(last).place), last);
        let next = self.siblings.range((end, dot)..).next();
        next.filter(|((of, _), _)| *of == end).map_or(end, |(_, sibling)| sibling - 1)
    }

    fn adopt_orphans(&mut self, parent: Dot) {
        while let Some((&(of, dot), &(mark, side))) = self.orphans.range((parent, Dot::default())..).next()
            && of == parent
        {
            self.orphans.remove(&(of, dot));
            let end = self.make_room(parent, side);
            let next = self.next_sibling(end, dot);
            // Only damaged data has a place that is its own ancestor. It remains at the end.
            if self.order.move_before(mark - 1, mark + 1, next) {
                self.siblings.remove(&(ORPHANS_END, dot));
                self.siblings.insert((end, dot), mark);
            }
        }
    }
}
