//! A sequence of marks, each of which shows up to 64 items: an order-statistic tree.
//!
//! The tree is a treap with links to parents, so a mark knows its rank, and a range moves as a whole. Each operation takes
//! logarithmic time, and none is recursive.

use alloc::vec::Vec;
use core::iter::successors;
use core::ops::Range;

use crate::crdt::bits::{Bits, Members};

/// A member of the sequence. Marks are numbered from 1, in the order of their creation.
pub(super) type Mark = u32;

pub(super) const NONE: Mark = 0;
pub(super) const LEFT: usize = 0;
pub(super) const RIGHT: usize = 1;

/// One place of a run.
#[derive(Clone, Copy)]
pub(super) struct Spot {
    pub(super) mark: Mark,
    pub(super) offset: u32,
}

#[derive(Clone, Copy, Default)]
struct Node {
    parent: Mark,
    children: [Mark; 2],
    /// The shown spots in this subtree.
    count: u32,
    shown: Bits,
    /// Whether this subtree has the own mark of a run of places.
    has_place: bool,
}

#[derive(Clone)]
pub(super) struct Order {
    /// By mark. The node of [`NONE`] has no children, and counts nothing.
    nodes: Vec<Node>,
    root: Mark,
}

/// A parent has a higher priority than its children. A hash needs no random source.
const fn priority(mark: Mark) -> u32 {
    let mixed = mark.wrapping_mul(0x9E37_79B1);
    let mixed = (mixed ^ (mixed >> 15)).wrapping_mul(0x85EB_CA6B);
    (mixed ^ (mixed >> 13)).wrapping_mul(0xC2B2_AE35)
}

/// Whether this is the own mark of a run of places, and not a bound of its subtree.
const fn is_place(mark: Mark) -> bool {
    mark > 1 && mark % 3 == 1
}

/// Grows a full vector by an eighth. The index is the largest part of a text, so doubling would leave much of its memory unused.
pub(super) fn push_sparingly<T>(vector: &mut Vec<T>, value: T) {
    const MIN_GROWTH: usize = 4;
    if vector.len() == vector.capacity() {
        vector.reserve_exact(MIN_GROWTH.max(vector.len() / 8));
    }
    vector.push(value);
}

impl Order {
    /// A sequence of the hidden mark 1.
    pub(super) fn new() -> Self {
        Self { nodes: alloc::vec![Node::default(); 2], root: 1 }
    }

    /// A sequence in linear time. `links` has for each mark the one before it, and its shown offsets. The last mark is 1.
    /// Returns `None` unless all marks are on the way from there to [`NONE`].
    pub(super) fn linked(links: &[(Mark, Bits)]) -> Option<Self> {
        let mut order = Self { nodes: alloc::vec![Node::default(); links.len()], root: NONE };
        // The path from the root to the first mark so far. The marks on it are not counted yet.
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

    /// The number of shown spots.
    pub(super) fn len(&self) -> usize {
        self.node(self.root).count as usize
    }

    /// The shown spot that has `rank` shown spots before it.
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

    /// The shown spots with these ranks, which must exist.
    pub(super) fn shown(&self, ranks: Range<usize>) -> Shown<'_> {
        Shown { order: self, ranks, ends: [LEFT, RIGHT].map(|_| (NONE, Bits::NONE.into_iter())) }
    }

    /// The marks that show anything, in order.
    pub(super) fn shown_marks(&self) -> impl Iterator<Item = Mark> {
        let first = self.select(0).map(|spot| spot.mark);
        successors(first, |mark| Some(self.next_shown(*mark, RIGHT)).filter(|next| *next != NONE))
    }

    /// The nearest mark on one side of `mark`, shown or not.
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

    /// The nearest shown mark on one side of `mark`.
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

    /// The nearest place on one side of `mark`, shown or not. [`NONE`] if there is none.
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

    /// The first place, shown or not. [`NONE`] if there is none.
    pub(super) fn first_place(&self) -> Mark {
        let mut first = self.root;
        while let child @ 1.. = self.node(first).children[LEFT] {
            first = child;
        }
        // The first mark is a bound of a subtree.
        self.next_place(first, RIGHT)
    }

    /// The nearest ancestor on one side of `mark`.
    fn ancestor(&self, mut mark: Mark, side: usize) -> Mark {
        while self.node(mark).parent != NONE && self.side(mark) == side {
            mark = self.node(mark).parent;
        }
        self.node(mark).parent
    }

    /// The number of shown spots before `mark`.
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

    /// The offsets that a mark shows.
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

    /// Creates a hidden mark directly before `next`.
    pub(super) fn insert_before(&mut self, next: Mark) -> Mark {
        // Memory ends long before the numbers do.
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

    /// Cuts the tree of `mark` in two, with `mark` at the edge of the part `side`. Returns both roots.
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

    /// Joins two trees into one, which becomes the root.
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

/// Walks from one shown spot to the next, which is faster than to select each.
pub(super) struct Shown<'a> {
    order: &'a Order,
    ranks: Range<usize>,
    /// The latest mark of the walk towards each side, and its remaining offsets.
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
