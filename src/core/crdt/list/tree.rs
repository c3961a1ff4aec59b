//! The order of the places of a list: a Fugue tree.
//!
//! Each place is a left or a right child of an earlier one. The list is the tree in order, with siblings sorted by dot. A run of
//! insertions forms one subtree, so a concurrent run cannot get between its items.
//!
//! [`Tree`] is an in-memory index of the places, grouped into [runs](Run) of consecutive insertions. Each run
//! has three marks in an [`Order`]: the start of its subtree, the run itself, and the end of its subtree. A
//! place whose parent is missing is an *orphan*, and stays at the end of the list until the parent arrives.

mod build;

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Range;

use super::order::{LEFT, Mark, NONE, Order, RIGHT, Spot, push_sparingly};
use super::place::{Place, Side, later};
use super::strays::Stray;
use crate::clock::Dot;
use crate::crdt::bits::Bits;

/// The mark that follows the subtrees of all top-level places. The orphans come after it.
const ROOTS_END: Mark = 2;
/// The last mark of all. It follows the orphans: the places whose parent is missing.
const ORPHANS_END: Mark = 1;
/// The mark of the first run that is created. Marks 3 and 5 delimit its subtree.
const FIRST: Mark = 4;

/// The index of a list's places. A run is identified by its mark `m`. Its subtree starts at mark `m - 1` and
/// ends at mark `m + 1`.
#[derive(Clone)]
pub(super) struct Tree {
    order: Order,
    /// The runs, indexed by the `run_number` of their mark.
    runs: Vec<Run>,
    /// Maps the dot of each run's first place to the run's mark.
    marks: BTreeMap<RunKey, Mark>,
    /// Finds where a new child goes among its siblings. The key is the mark that follows all the siblings,
    /// and the run's first dot. The last sibling may be left out, so that an only child needs no entry.
    siblings: BTreeMap<(Mark, Dot), Mark>,
    /// The runs whose parent is missing, keyed by the parent's dot and their own. The value also says on
    /// which side of the parent they belong.
    orphans: BTreeMap<(Dot, Dot), (Mark, Side)>,
    /// For each moved item, the number and the place of its winning move. A sealed place maps to its seal in
    /// the same way.
    moves: BTreeMap<Dot, (u64, Dot)>,
    /// For each place that a bridge has adopted (see `garbage.rs`), the winning bridge.
    bridges: BTreeMap<Dot, Bridge>,
    /// The displaced items that `return_strays` is about to move back (see `strays.rs`).
    pub(super) strays: Vec<Stray>,
}

/// Up to 64 places from consecutive insertions, each the right child of the one before. Only the first may
/// have left children, and only the last may have right children outside the run. Removing an item just
/// clears a bit in `Order`, and does not split the run.
#[derive(Clone, Copy)]
struct Run {
    /// The dot of the run's first place. `item` is the dot of that place's item.
    place: Dot,
    item: Dot,
    len: u32,
    /// Whether the place is a move, a seal or a bridge. Such a place always forms a run by itself.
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

/// A dot whose sequence number is rotated so that all odd numbers sort after all even ones. The places of a
/// run have dots that are two apart, so they get consecutive keys.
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

/// If `mark` is the end of a run's subtree, returns that run's own mark.
fn ending_at(mark: Mark) -> Option<Mark> {
    (mark > FIRST && mark % 3 == 2).then(|| mark - 1)
}

/// The mark that follows a run's children on `side`: the run's own mark for left children, and the end of its
/// subtree for right children.
fn children_end(run: Mark, side: Side) -> Mark {
    run + Mark::from(side == Side::Right)
}

/// The index in `Tree::runs` of the run with this mark.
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

    /// Looks up the run and the offset of the place with this dot.
    pub(super) fn find(&self, place: Dot) -> Option<Spot> {
        let key = RunKey::of(place);
        let within = |mark: Mark| {
            let run = self.run(mark);
            let offset = RunKey::of(run.place).distance_to(key).filter(|offset| *offset < run.len)?;
            Some(Spot { mark, offset })
        };
        // Typing continues the run that was created last, so try that one before we search.
        let earlier_runs = Mark::try_from(self.runs.len().checked_sub(1)?).ok()?;
        within(FIRST + 3 * earlier_runs).or_else(|| within(*self.marks.range(..=key).next_back()?.1))
    }

    /// All places, in an order that does not depend on how they arrived.
    pub(super) fn spots(&self) -> impl Iterator<Item = Spot> {
        self.marks.values().flat_map(|&mark| (0..self.run(mark).len).map(move |offset| Spot { mark, offset }))
    }

    /// The places of the visible items at `indices`. Indices beyond the end of the list are ignored.
    pub(super) fn shown(&self, indices: Range<usize>) -> impl DoubleEndedIterator<Item = Spot> {
        self.order.shown(indices.start..indices.end.min(self.len()))
    }

    /// For each run with a visible item, in list order: the item dot of its first place, and the offsets of
    /// its visible items.
    pub(super) fn shown_runs(&self) -> impl Iterator<Item = (Dot, Bits)> {
        self.order.shown_marks().map(|mark| (self.run(mark).item, self.order.offsets(mark)))
    }

    pub(super) fn item_at(&self, index: usize) -> Option<Dot> {
        self.order.select(index).map(|spot| self.item(spot))
    }

    /// The dots of the visible items at `indices`. Indices beyond the end of the list are ignored.
    pub(super) fn items(&self, indices: Range<usize>) -> impl DoubleEndedIterator<Item = Dot> {
        self.shown(indices).map(|spot| self.item(spot))
    }

    pub(super) fn index_of(&self, item: Dot) -> Option<usize> {
        self.shown_place_of(item).map(|spot| self.rank(spot))
    }

    /// The current place of an item, if the item is visible.
    pub(super) fn shown_place_of(&self, item: Dot) -> Option<Spot> {
        self.place_of(item).filter(|spot| self.order.offsets(spot.mark).contains(spot.offset))
    }

    /// The number of visible items before the place of `item`. This also works for a removed item, as long as
    /// its tombstone exists.
    pub(super) fn items_before(&self, item: Dot) -> Option<usize> {
        self.place_of(item).map(|spot| self.rank(spot))
    }

    fn rank(&self, spot: Spot) -> usize {
        self.order.rank(spot.mark) + self.order.offsets(spot.mark).rank(spot.offset)
    }

    /// Finds the places whose parent existed in `before` but is gone now. For each, returns the indices that
    /// the items of its subtree had in `before`.
    pub(super) fn orphaned_since(&self, before: &Self) -> impl Iterator<Item = Range<usize>> {
        self.orphans.keys().filter_map(move |(parent, place)| {
            before.find(*parent)?;
            let spot = before.find(*place)?;
            // Only the first place of a run can have left children. So the subtree of any later place starts
            // at that place itself.
            let start = if spot.offset == 0 { before.order.rank(spot.mark - 1) } else { before.rank(spot) };
            Some(start..before.order.rank(spot.mark + 1))
        })
    }

    /// The current place of an item: its winning move, or else the place that it was inserted at.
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

    /// Hides `items`. Those that follow each other within a run are hidden together.
    pub(super) fn hide(&mut self, mut items: &[Dot]) {
        while let [first, rest @ ..] = items {
            items = rest;
            let Some(Spot { mark, offset: start }) = self.place_of(*first) else { continue };
            let mut shown = self.order.offsets(mark).with(start, false);
            for offset in shown.without(Bits::consecutive(0, start)) {
                match items {
                    [next, rest @ ..] if *next == self.item(Spot { mark, offset }) => items = rest,
                    _ => break,
                }
                shown = shown.with(offset, false);
            }
            self.order.show(mark, shown);
        }
    }

    fn show_at(&mut self, Spot { mark, offset }: Spot, is_shown: bool) {
        self.order.show(mark, self.order.offsets(mark).with(offset, is_shown));
    }

    /// The parent of a place. If a bridge has adopted the place (see `garbage.rs`), the bridge replaces the
    /// original parent.
    pub(super) fn parent(&self, dot: Dot, place: &Place) -> Option<(Dot, Side)> {
        self.bridges.get(&dot).map(|bridge| (bridge.dot, bridge.side)).or_else(|| place.parent(dot))
    }

    pub(super) fn bridge_number(&self, place: Dot) -> Option<u64> {
        self.bridges.get(&place).map(|bridge| bridge.number)
    }

    pub(super) fn seal_of(&self, spot: Spot) -> Option<Spot> {
        self.find(self.moves.get(&self.dot(spot))?.1)
    }

    /// The place that follows `spot` in list order, including tombstones. Pass `None` to get the first place.
    /// Returns `None` after the last one.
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

    /// Whether `spot` is the last place in the subtree of `top`, or in the whole list if `top` is `None`.
    fn is_last_below(&self, spot: Spot, top: Option<Spot>) -> bool {
        let end = top.map_or(ORPHANS_END, |top| top.mark + 1);
        self.ends_run(spot) && self.order.next_place(end, LEFT) == spot.mark
    }

    /// The place that follows `previous`, provided that it is in the subtree of `previous`. If `previous` is
    /// `None`, returns the first place of the list.
    pub(super) fn first_descendant(&self, previous: Option<Spot>) -> Option<Spot> {
        if previous.is_some_and(|spot| self.is_last_below(spot, previous)) {
            return None;
        }
        self.after(previous)
    }

    /// Like [`first_descendant`](Self::first_descendant), but skips tombstones that a collection has sealed
    /// (see `garbage.rs`). `previous` is the place of the visible item before `index`.
    pub(super) fn successor(&self, previous: Option<Spot>, index: usize) -> Option<Spot> {
        let next = self.first_descendant(previous)?;
        let Some(seal) = self.seal_of(next) else { return Some(next) };
        // Skipping to the seal is right only if no visible item lies in between. Corrupt data, or an
        // insertion by a retired replica, can violate that. So check that we stay at `index`.
        let is_in_gap = |mark: Mark| self.order.rank(mark) == index;
        if self.is_last_below(seal, previous) && is_in_gap(previous.map_or(ROOTS_END, |spot| spot.mark + 1)) {
            return None;
        }
        // A seal forms a run by itself, so the place after it starts a run, and `spot.mark - 1` is the start
        // of that place's subtree.
        let unsealed = self.after(Some(seal)).filter(|spot| is_in_gap(spot.mark) && is_in_gap(spot.mark - 1));
        Some(unsealed.unwrap_or(next))
    }

    /// Computes the place for an insertion or a move to `index`, with the dot `dot`. It goes directly after
    /// the preceding visible item, before any tombstones. So text that replaces removed items stays before
    /// whatever others have concurrently inserted behind those items.
    pub(super) fn place_at(&self, index: usize, dot: Dot, moved: Option<Dot>) -> Place {
        let previous = index.checked_sub(1).and_then(|before| self.order.select(before));
        self.place_in_gap(previous, index, dot, moved)
    }

    /// As [`place_at`](Self::place_at), for an insertion directly after the visible item at `previous`. This
    /// saves the search for that item by its index.
    pub(super) fn place_after(&self, previous: Spot, dot: Dot) -> Place {
        self.place_in_gap(Some(previous), self.rank(previous) + 1, dot, None)
    }

    /// `previous` is the place of the visible item before `index`.
    fn place_in_gap(&self, previous: Option<Spot>, index: usize, dot: Dot, moved: Option<Dot>) -> Place {
        let next = self.successor(previous, index);
        let parent = match (previous, next) {
            (_, Some(next)) => Some((self.dot(next), Side::Left)),
            (Some(previous), None) => Some((self.dot(previous), Side::Right)),
            (None, None) => None,
        };
        let number = |item| self.moves.get(&item).map_or(0, |(number, _)| number + 1);
        Place::new(dot, parent, moved.map(|item| (item, number(item))))
    }

    /// Adds a place to the index. `exists` says whether the list has the place's item. A bridge does not take
    /// effect until the [index is rebuilt](Self::of).
    pub(super) fn add(&mut self, dot: Dot, place: &Place, exists: bool) {
        let spot = self.extend_run(dot, place).unwrap_or_else(|| self.begin_run(dot, place));
        if !place.is_bridge() {
            self.show_if_winning(spot, place, exists);
        }
        self.adopt_orphans(dot);
    }

    /// Adds the [`Place`] (list position) of a new item, and the places of up to `wanted` items inserted
    /// directly after it, as many as fit into its run. Returns the number of these further places.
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

    /// Whether an orphan, a move or a bridge in the tree already refers to one of `dots`, the ids of the list
    /// positions that we are about to add. Nothing should know these ids yet, so this happens only with
    /// corrupt data, or if two processes share an epoch and therefore generate the same dots.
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

    /// Fast path for typing: if `place` directly continues its parent's run, and the parent has no other
    /// right child, appends it to that run.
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

    /// Creates the three marks of a new run (subtree start, run, subtree end), each before the corresponding
    /// mark in `before`. Returns the middle one.
    fn insert_run(&mut self, run: Run, before: [Mark; 3]) -> Mark {
        let [_, mark, _] = before.map(|next| self.order.insert_before(next));
        self.marks.insert(RunKey::of(run.place), mark);
        push_sparingly(&mut self.runs, run);
        mark
    }

    /// Splits the run of `parent` if necessary, because only the first place of a run can have left children
    /// and only the last can have right ones. Returns the mark that follows the children on `side`, or
    /// `ORPHANS_END` if `parent` is missing.
    fn make_room(&mut self, parent: Dot, side: Side) -> Mark {
        let Some(mut spot) = self.find(parent) else { return ORPHANS_END };
        match side {
            Side::Left if spot.offset > 0 => spot.mark = self.split(spot),
            Side::Right if !self.ends_run(spot) => _ = self.split(Spot { offset: spot.offset + 1, ..spot }),
            Side::Left | Side::Right => {}
        }
        children_end(spot.mark, side)
    }

    /// Splits a run so that `spot` starts a new one, which takes over the right children. Returns the new
    /// run's mark.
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

    /// The mark before which to insert the subtree of `dot`, so that siblings stay sorted by dot. `end` is
    /// the mark that follows all the siblings.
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
            // The move fails if the orphan would become its own ancestor, which only corrupt data can cause.
            // It then stays at the end of the list.
            if self.order.move_before(mark - 1, mark + 1, next) {
                self.siblings.remove(&(ORPHANS_END, dot));
                self.siblings.insert((end, dot), mark);
            }
        }
    }
}
