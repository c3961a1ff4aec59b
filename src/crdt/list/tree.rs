//! The places of a list, and their order: a Fugue tree.
//!
//! Each place is a left or a right child of an earlier one. The list is the tree in order, with siblings sorted by dot. A run of
//! insertions forms one subtree, so a concurrent run cannot get between its items.
//!
//! [`Tree`] is an index of the places. Each has three marks in an [`Order`]: where its subtree begins, itself, and where its subtree
//! ends. A place whose parent is missing is at the end of the list, until the parent arrives.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::order::{Mark, Order};
use crate::clock::Dot;
use crate::crdt::sorted::SortedMap;

/// A position in a list, for one item. It outlives the item, since other places may be its children.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub(in crate::crdt) struct Place {
    anchor: Anchor,
    /// The item that has moved here, and the number of this move among its moves. `None` for the first place of an item, whose
    /// dot directly precedes that of the item.
    moved: Option<(Link, u64)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
enum Anchor {
    Root,
    LeftOf(Link),
    RightOf(Link),
}

/// A dot, as seen from the dot of a place. Most links are short when they are encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
enum Link {
    /// So many events earlier, by the same actor.
    Back(u64),
    To(Dot),
}

impl Link {
    fn new(from: Dot, to: Dot) -> Self {
        from.seq.checked_sub(to.seq).filter(|_| from.actor == to.actor).map_or(Self::To(to), Self::Back)
    }

    const fn follow(self, from: Dot) -> Dot {
        match self {
            Self::Back(events) => Dot { seq: from.seq.saturating_sub(events), ..from },
            Self::To(dot) => dot,
        }
    }
}

impl Place {
    /// The item of the place with the dot `dot`.
    pub(super) fn item(&self, dot: Dot) -> Dot {
        self.moved.map_or(Dot { seq: dot.seq.saturating_add(1), ..dot }, |(item, _)| item.follow(dot))
    }

    /// The parent, and the distance from its own mark to the mark that follows its children on this side.
    fn parent(&self, dot: Dot) -> Option<(Dot, Mark)> {
        match self.anchor {
            Anchor::Root => None,
            Anchor::LeftOf(parent) => Some((parent.follow(dot), 0)),
            Anchor::RightOf(parent) => Some((parent.follow(dot), 1)),
        }
    }
}

/// The mark that follows the children of the root.
const ROOTS_END: Mark = 2;
/// The last mark, which follows the places without a parent.
const ORPHANS_END: Mark = 1;

/// A place is named by its own mark. Its subtree begins at the mark with the previous number, and ends at that with the next.
#[derive(Clone)]
pub(super) struct Tree {
    order: Order,
    /// The dots of each place and of its item, in the order of their marks.
    dots: Vec<(Dot, Dot)>,
    marks: SortedMap<Dot, Mark>,
    /// Each place, by the mark that follows all its siblings, and by its dot.
    siblings: BTreeMap<(Mark, Dot), Mark>,
    /// The places whose parents are missing, by parent and dot, with their sides.
    orphans: BTreeMap<(Dot, Dot), (Mark, Mark)>,
    /// The winning move of each moved item: the greatest by number, then by dot.
    moves: BTreeMap<Dot, (u64, Dot, Mark)>,
}

impl Tree {
    pub(super) fn new() -> Self {
        let mut order = Order::new();
        order.insert_before(ORPHANS_END);
        let (siblings, orphans, moves) = Default::default();
        Self { order, dots: Vec::new(), marks: SortedMap::default(), siblings, orphans, moves }
    }

    pub(super) fn len(&self) -> usize {
        self.order.len()
    }

    /// The dots of a place and of its item.
    fn dots(&self, mark: Mark) -> (Dot, Dot) {
        self.dots[mark as usize / 3 - 1]
    }

    pub(super) fn item_at(&self, index: usize) -> Option<Dot> {
        self.order.select(index).map(|mark| self.dots(mark).1)
    }

    pub(super) fn index_of(&self, item: Dot) -> Option<usize> {
        self.place_of(item).filter(|mark| self.order.is_shown(*mark)).map(|mark| self.order.rank(mark))
    }

    /// The present place of an item.
    fn place_of(&self, item: Dot) -> Option<Mark> {
        if let Some((.., mark)) = self.moves.get(&item) {
            return Some(*mark);
        }
        let first = Dot { seq: item.seq.checked_sub(1)?, ..item };
        self.marks.get(&first).copied().filter(|mark| self.dots(*mark).1 == item)
    }

    pub(super) fn show(&mut self, item: Dot, is_shown: bool) {
        if let Some(mark) = self.place_of(item) {
            self.order.show(mark, is_shown);
        }
    }

    /// A new place with the dot `dot`, directly before the item at `index` or at the end.
    ///
    /// Its parent is one of its two visible neighbours. So a place that no replica shows never gets another child, and can be
    /// collected.
    pub(super) fn place_at(&self, index: usize, dot: Dot, moved: Option<Dot>) -> Place {
        let link = |mark| Link::new(dot, self.dots(mark).0);
        let anchor = match index.checked_sub(1).and_then(|before| self.order.select(before)) {
            // The next item is outside the subtree of the previous one.
            Some(previous) if self.order.rank(previous + 1) == index => Anchor::RightOf(link(previous)),
            _ => self.order.select(index).map_or(Anchor::Root, |next| Anchor::LeftOf(link(next))),
        };
        let number = |item| self.moves.get(&item).map_or(0, |(number, ..)| number.saturating_add(1));
        Place { anchor, moved: moved.map(|item| (Link::new(dot, item), number(item))) }
    }

    /// Adds a place. `exists` is whether the list has its item.
    pub(super) fn add(&mut self, dot: Dot, place: &Place, exists: bool) {
        let parent = place.parent(dot);
        let end = parent.map_or(ROOTS_END, |(parent, side)| {
            self.marks.get(&parent).map_or(ORPHANS_END, |parent| parent + side)
        });
        let next = self.next_sibling(end, dot);
        let [_, mark, _] = [(); 3].map(|()| self.order.insert_before(next));
        let item = place.item(dot);
        self.dots.push((dot, item));
        self.marks.add(dot, mark);
        self.siblings.insert((end, dot), mark);
        if let (Some((parent, side)), ORPHANS_END) = (parent, end) {
            self.orphans.insert((parent, dot), (mark, side));
        }
        self.adopt_orphans(dot, mark);

        let winner = self.moves.get(&item).copied();
        let this = place.moved.map(|(_, number)| (number, dot, mark));
        if this < winner {
            return;
        }
        if let Some(this) = this {
            self.show(item, false);
            self.moves.insert(item, this);
        }
        self.order.show(mark, exists);
    }

    /// The mark before which the subtree of `dot` belongs, among the siblings that precede `end`.
    fn next_sibling(&self, end: Mark, dot: Dot) -> Mark {
        let next = self.siblings.range((end, dot)..).next();
        next.filter(|((of, _), _)| *of == end).map_or(end, |(_, sibling)| sibling - 1)
    }

    fn adopt_orphans(&mut self, parent: Dot, parent_mark: Mark) {
        while let Some((&(of, dot), &(mark, side))) = self.orphans.range((parent, Dot::default())..).next()
            && of == parent
        {
            self.orphans.remove(&(of, dot));
            let end = parent_mark + side;
            // Only damaged data has a place that is its own ancestor. It remains at the end.
            if self.order.move_before(mark - 1, mark + 1, self.next_sibling(end, dot)) {
                self.siblings.remove(&(ORPHANS_END, dot));
                self.siblings.insert((end, dot), mark);
            }
        }
    }

    /// The places whose subtrees show no item, in ascending order.
    pub(super) fn unused(&self) -> Vec<Dot> {
        let is_unused = |mark: Mark| self.order.rank(mark - 1) == self.order.rank(mark + 1);
        self.marks.iter().filter(|(_, mark)| is_unused(**mark)).map(|(dot, _)| *dot).collect()
    }
}
