//! An order-statistic tree that maps between list indices and places.
//!
//! It holds a sequence of *marks*. `tree.rs` gives each run of places three marks: one for the run itself,
//! and two for the start and the end of its subtree. A run's own mark *shows* up to 64 visible items, as a
//! bit set of offsets. The other marks show nothing.
//!
//! The tree is a treap with parent links, so we can compute the rank of a mark and move a range of marks as a
//! whole. Each operation takes logarithmic time, and none is recursive.

use alloc::vec::Vec;
use core::iter::successors;
use core::ops::Range;

use crate::crdt::bits::{Bits, Members};

/// The id of an element of the sequence (see the module header). Marks are numbered from 1, in the order of
/// their creation.
pub(super) type Mark = u32;

pub(super) const NONE: Mark = 0;
pub(super) const LEFT: usize = 0;
pub(super) const RIGHT: usize = 1;

/// The address of one place in the index: the mark of its run, and its offset within that run.
#[derive(Clone, Copy)]
pub(super) struct Spot {
    pub(super) mark: Mark,
    pub(super) offset: u32,
}

#[derive(Clone, Copy, Default)]
struct Node {
    parent: Mark,
    children: [Mark; 2],
    /// The number of visible items in this subtree of the treap.
    count: u32,
    shown: Bits,
    /// Whether this subtree of the treap contains a mark for which `is_place` is true.
    has_place: bool,
}

#[derive(Clone)]
pub(super) struct Order {
    /// Indexed by mark. The node for [`NONE`] is a sentinel with no children and a count of zero.
    nodes: Vec<Node>,
    root: Mark,
}

/// The treap priority of a mark: a parent's is higher than its children's. We hash the mark because the core
/// has no source of randomness.
const fn priority(mark: Mark) -> u32 {
    let mixed = mark.wrapping_mul(0x9E37_79B1);
    let mixed = (mixed ^ (mixed >> 15)).wrapping_mul(0x85EB_CA6B);
    (mixed ^ (mixed >> 13)).wrapping_mul(0xC2B2_AE35)
}

/// Whether `mark` stands for a run of places, rather than for the start or the end of a run's subtree. Each
/// run has three consecutive marks, and its own is the middle one.
const fn is_place(mark: Mark) -> bool {
    mark > 1 && mark % 3 == 1
}

/// Pushes a value, growing a full vector by an eighth instead of doubling it. The index takes most of the
/// memory of a text, so doubling would waste a lot.
pub(super) fn push_sparingly<T>(vector: &mut Vec<T>, value: T) {
    const MIN_GROWTH: usize = 4;
    if vector.len() == vector.capacity() {
        vector.reserve_exact(MIN_GROWTH.max(vector.len() / 8));
    }
    vector.push(value);
}

impl Order {
    /// Creates a sequence that contains only mark 1, which shows no item.
    pub(super) fn new() -> Self {
        Self { nodes: alloc::vec![Node::default(); 2], root: 1 }
    }

    /// Builds the sequence in linear time from a linked list. `links[mark]` has the preceding mark and the
    /// visible offsets, and mark 1 is the last in the sequence. Returns `None` if following the links from
    /// there to [`NONE`] does not visit every mark.
    pub(super) fn linked(links: &[(Mark, Bits)]) -> Option<Self> {
        let mut order = Self { nodes: alloc::vec![Node::default(); links.len()], root: NONE };
        // We build from back to front. `edge` is the left spine of the treap so far, from the root down. The
        // counts of its nodes are computed when they leave the spine.
        let (mut edge, mut mark, mut reached) = (Vec::new(), 1, 1);
        while mark != NONE {
            let (previous, shown) = links[mark as usize];
            let mut below = NONE;
            while let Some(complete) = edge.pop_if(|lowest| priority(*lowest) < priority(mark)) {
                order.recount(complete);
                below = complete;
            }
            order.node_mut(mark).shown = shown;
            order.link(mark, RIGHT, below);
            order.link(edge.last().copied().unwrap_or(NONE), LEFT, mark);
            edge.push(mark);
            (mark, reached) = (previous, reached + 1);
        }
        edge.into_iter().rev().for_each(|mark| order.recount(mark));
        (reached == links.len()).then_some(order)
    }

    fn node(&self, mark: Mark) -> &Node {
        &self.nodes[mark as usize]
    }

    fn node_mut(&mut self, mark: Mark) -> &mut Node {
        &mut self.nodes[mark as usize]
    }

    /// The number of visible items.
    pub(super) fn len(&self) -> usize {
        self.node(self.root).count as usize
    }

    /// The place of the visible item at index `rank`.
    pub(super) fn select(&self, mut rank: usize) -> Option<Spot> {
        let mut mark = self.root;
        while mark != NONE {
            let Node { children: [left, right], shown, .. } = *self.node(mark);
            let Some(rest) = rank.checked_sub(self.node(left).count as usize) else {
                mark = left;
                continue;
            };
            let Some(beyond) = rest.checked_sub(shown.len() as usize) else {
                return shown.into_iter().nth(rest).map(|offset| Spot { mark, offset });
            };
            rank = beyond;
            mark = right;
        }
        None
    }

    /// The places of the visible items at the indices `ranks`, all of which must exist.
    pub(super) fn shown(&self, ranks: Range<usize>) -> Shown<'_> {
        Shown { order: self, ranks, ends: [LEFT, RIGHT].map(|_| (NONE, Bits::NONE.into_iter())) }
    }

    /// The marks that have at least one visible item, in list order.
    pub(super) fn shown_marks(&self) -> impl Iterator<Item = Mark> {
        let first = self.select(0).map(|spot| spot.mark);
        successors(first, |mark| Some(self.next_shown(*mark, RIGHT)).filter(|next| *next != NONE))
    }

    /// The mark directly before (`LEFT`) or after (`RIGHT`) `mark`, whether or not it has visible items.
    pub(super) fn beside(&self, mark: Mark, side: usize) -> Mark {
        let mut nearest = self.node(mark).children[side];
        if nearest == NONE {
            return self.ancestor(mark, side);
        }
        while let child @ 1.. = self.node(nearest).children[1 - side] {
            nearest = child;
        }
        nearest
    }

    /// The nearest mark on the given `side` of `mark` that has a visible item.
    fn next_shown(&self, mut mark: Mark, side: usize) -> Mark {
        let shows = |mark: Mark, side: usize| self.node(self.node(mark).children[side]).count > 0;
        loop {
            if shows(mark, side) {
                mark = self.node(mark).children[side];
                while shows(mark, 1 - side) {
                    mark = self.node(mark).children[1 - side];
                }
            } else {
                mark = self.ancestor(mark, side);
            }
            if mark == NONE || self.offsets(mark) != Bits::NONE {
                return mark;
            }
        }
    }

    /// The nearest run of places on the given `side` of `mark`, whether or not it has visible items. Returns
    /// [`NONE`] if there is none.
    pub(super) fn next_place(&self, mut mark: Mark, side: usize) -> Mark {
        let has_place = |mark: Mark, side: usize| self.node(self.node(mark).children[side]).has_place;
        loop {
            if has_place(mark, side) {
                mark = self.node(mark).children[side];
                while has_place(mark, 1 - side) {
                    mark = self.node(mark).children[1 - side];
                }
            } else {
                mark = self.ancestor(mark, side);
            }
            if mark == NONE || is_place(mark) {
                return mark;
            }
        }
    }

    /// The first run of places, whether or not it has visible items. Returns [`NONE`] if there is none.
    pub(super) fn first_place(&self) -> Mark {
        let mut first = self.root;
        while let child @ 1.. = self.node(first).children[LEFT] {
            first = child;
        }
        // The very first mark only delimits a subtree and is not a run itself, so the search can start after
        // it.
        self.next_place(first, RIGHT)
    }

    /// The nearest ancestor in the treap that comes before (`LEFT`) or after (`RIGHT`) `mark` in the
    /// sequence.
    fn ancestor(&self, mut mark: Mark, side: usize) -> Mark {
        while self.node(mark).parent != NONE && self.side(mark) == side {
            mark = self.node(mark).parent;
        }
        self.node(mark).parent
    }

    /// The number of visible items before `mark`.
    pub(super) fn rank(&self, mut mark: Mark) -> usize {
        let mut rank = self.node(self.node(mark).children[LEFT]).count;
        while let parent @ 1.. = self.node(mark).parent {
            if self.side(mark) == RIGHT {
                rank += self.node(parent).count - self.node(mark).count;
            }
            mark = parent;
        }
        rank as usize
    }

    /// The offsets of the visible items in the run `mark`.
    pub(super) fn offsets(&self, mark: Mark) -> Bits {
        self.node(mark).shown
    }

    pub(super) fn show(&mut self, mut mark: Mark, offsets: Bits) {
        let before = core::mem::replace(&mut self.node_mut(mark).shown, offsets).len();
        let after = offsets.len();
        while before != after && mark != NONE {
            let node = self.node_mut(mark);
            node.count = node.count - before + after;
            mark = node.parent;
        }
    }

    /// Inserts a new mark without visible items directly before `next`, and returns it.
    pub(super) fn insert_before(&mut self, next: Mark) -> Mark {
        // This cannot overflow in practice: memory runs out long before there are 2^32 marks.
        let mark = Mark::try_from(self.nodes.len()).unwrap_or(Mark::MAX);
        push_sparingly(&mut self.nodes, Node::default());
        let (mut parent, mut side) = (next, LEFT);
        while let child @ 1.. = self.node(parent).children[side] {
            (parent, side) = (child, RIGHT);
        }
        self.link(parent, side, mark);
        let mut above = mark;
        while is_place(mark) && above != NONE && !self.node(above).has_place {
            self.node_mut(above).has_place = true;
            above = self.node(above).parent;
        }
        while self.root != mark && priority(self.node(mark).parent) < priority(mark) {
            self.rotate_up(mark);
        }
        mark
    }

    /// Moves the marks from `first` to `last` directly before `next`. Returns false, and moves nothing, if `next` is among them.
    pub(super) fn move_before(&mut self, first: Mark, last: Mark, next: Mark) -> bool {
        let [before, _] = self.split(first, RIGHT);
        let [range, after] = self.split(last, LEFT);
        let mut top = next;
        while let parent @ 1.. = self.node(top).parent {
            top = parent;
        }
        let [before, after] = if top == range {
            [before, after]
        } else {
            self.concat(before, after);
            self.split(next, RIGHT)
        };
        let front = self.concat(before, range);
        self.concat(front, after);
        top != range
    }

    /// Which child of its parent `mark` is.
    fn side(&self, mark: Mark) -> usize {
        usize::from(self.node(self.node(mark).parent).children[RIGHT] == mark)
    }

    /// Makes `child` a child of `parent`, or the root if there is no parent.
    fn link(&mut self, parent: Mark, side: usize, child: Mark) {
        self.node_mut(child).parent = parent;
        if parent == NONE {
            self.root = child;
        } else {
            self.node_mut(parent).children[side] = child;
        }
    }

    fn recount(&mut self, mark: Mark) {
        let Node { children: [left, right], shown, .. } = *self.node(mark);
        self.node_mut(mark).count = self.node(left).count + self.node(right).count + shown.len();
        self.node_mut(mark).has_place =
            is_place(mark) || self.node(left).has_place || self.node(right).has_place;
    }

    fn rotate_up(&mut self, mark: Mark) {
        let (parent, side) = (self.node(mark).parent, self.side(mark));
        self.link(self.node(parent).parent, self.side(parent), mark);
        self.link(parent, side, self.node(mark).children[1 - side]);
        self.link(mark, 1 - side, parent);
        self.recount(parent);
        self.recount(mark);
    }

    /// Splits the treap that contains `mark` in two, and returns the left and the right root. `mark` becomes
    /// the last mark of the left part if `side` is `LEFT`, and otherwise the first mark of the right part.
    fn split(&mut self, mut mark: Mark, side: usize) -> [Mark; 2] {
        let mut parts = [mark; 2];
        parts[1 - side] = core::mem::take(&mut self.node_mut(mark).children[1 - side]);
        self.recount(mark);
        let mut parent = self.node(mark).parent;
        while parent != NONE {
            let from = usize::from(self.node(parent).children[RIGHT] == mark);
            self.link(parent, from, parts[1 - from]);
            self.recount(parent);
            parts[1 - from] = parent;
            (mark, parent) = (parent, self.node(parent).parent);
        }
        for part in parts {
            self.node_mut(part).parent = NONE;
        }
        parts
    }

    /// Concatenates two treaps, makes the result the whole sequence, and returns its root.
    fn concat(&mut self, left: Mark, right: Mark) -> Mark {
        let (mut parts, mut parent, mut side) = ([left, right], NONE, LEFT);
        while !parts.contains(&NONE) {
            let upper = usize::from(priority(parts[LEFT]) < priority(parts[RIGHT]));
            let top = parts[upper];
            self.node_mut(top).count += self.node(parts[1 - upper]).count;
            self.node_mut(top).has_place |= self.node(parts[1 - upper]).has_place;
            self.link(parent, side, top);
            (parent, side) = (top, 1 - upper);
            parts[upper] = self.node(top).children[side];
        }
        self.link(parent, side, parts[LEFT].max(parts[RIGHT]));
        self.root
    }
}

/// Iterates over the places of visible items by walking from each to the next, which is faster than calling
/// `select` for every index.
pub(super) struct Shown<'a> {
    order: &'a Order,
    ranks: Range<usize>,
    /// The cursors for iterating backwards (`LEFT`) and forwards (`RIGHT`): the current mark, and its offsets
    /// that are still to be returned.
    ends: [(Mark, Members); 2],
}

impl Shown<'_> {
    #[inline]
    fn step(&mut self, rank: usize, side: usize) -> Option<Spot> {
        let advance =
            |offsets: &mut Members| if side == RIGHT { offsets.next() } else { offsets.next_back() };
        let (mark, offsets) = &mut self.ends[side];
        if *mark == NONE {
            let first = self.order.select(rank)?;
            *mark = first.mark;
            *offsets = self.order.offsets(*mark).into_iter();
            while advance(offsets)? != first.offset {}
            return Some(first);
        }
        let offset = advance(offsets).or_else(|| {
            *mark = self.order.next_shown(*mark, side);
            *offsets = self.order.offsets(*mark).into_iter();
            advance(offsets)
        })?;
        Some(Spot { mark: *mark, offset })
    }
}

impl Iterator for Shown<'_> {
    type Item = Spot;

    #[inline]
    fn next(&mut self) -> Option<Spot> {
        self.ranks.next().and_then(|rank| self.step(rank, RIGHT))
    }
}

impl DoubleEndedIterator for Shown<'_> {
    fn next_back(&mut self) -> Option<Spot> {
        self.ranks.next_back().and_then(|rank| self.step(rank, LEFT))
    }
}
