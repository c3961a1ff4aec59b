//! Places as entries: what replicas store and exchange about the order of a list.
//!
//! Two kinds of places belong to no item: [seals and bridges](super::garbage). Each is written as a move of the dot of another
//! place. No item has that dot, so a release that does not know them reads them as tombstones.

use alloc::boxed::Box;
use alloc::vec::Vec;

use crate::clock::Dot;
use crate::crdt::table::{Difference, Table};
use crate::crdt::{Change, Join};

/// An insertion takes so many events: one for its place, and one for its item.
pub(in crate::crdt) const STRIDE: u64 = 2;

/// A move with at least this number is a bridge. No item is moved so often.
pub(super) const FIRST_BRIDGE: u64 = 1 << 62;

/// The place of an item that directly follows the previous insertion of its actor. Most places of a text are such.
const CONTINUATION: &Place = &Place { anchor: Anchor::RightOf(Link::Back(STRIDE)), moved: None };

/// A position in a list, for one item. It outlives the item, since other places may be its children.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub(in crate::crdt) struct Place {
    anchor: Anchor,
    /// The item that has moved here, and the number of this move among its moves. `None` for the first place of an item, whose
    /// dot directly precedes that of the item.
    moved: Option<Box<(Link, u64)>>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
enum Anchor {
    Root,
    LeftOf(Link),
    RightOf(Link),
}

/// Whether a place precedes or follows its parent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Left,
    Right,
}

/// A dot, as seen from the dot of a place. Most links are short, in memory and when they are encoded.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
enum Link {
    /// So many events earlier, by the same actor.
    Back(u64),
    To(Box<Dot>),
}

impl Link {
    fn new(from: Dot, to: Dot) -> Self {
        let back = from.seq.checked_sub(to.seq).filter(|_| from.actor == to.actor);
        back.map_or_else(|| Self::To(Box::new(to)), Self::Back)
    }

    #[inline]
    fn follow(&self, from: Dot) -> Dot {
        match self {
            Self::Back(events) => Dot { seq: from.seq.saturating_sub(*events), ..from },
            Self::To(dot) => **dot,
        }
    }
}

/// The dot that is so many insertions after `dot`.
#[inline]
pub(super) fn later(dot: Dot, insertions: u32) -> Dot {
    Dot { seq: dot.seq.saturating_add(STRIDE * u64::from(insertions)), ..dot }
}

/// How many insertions from `first` on begin before `end`. `None` for another actor, and for an earlier or a very distant dot.
#[inline]
fn insertions_between(first: Dot, end: Dot) -> Option<u32> {
    let events = end.seq.checked_sub(first.seq).filter(|_| end.actor == first.actor)?;
    events.div_ceil(STRIDE).try_into().ok()
}

/// Each method takes the dot of the place itself.
impl Place {
    pub(super) fn new(dot: Dot, parent: Option<(Dot, Side)>, moved: Option<(Dot, u64)>) -> Self {
        let anchor = match parent {
            None => Anchor::Root,
            Some((parent, Side::Left)) => Anchor::LeftOf(Link::new(dot, parent)),
            Some((parent, Side::Right)) => Anchor::RightOf(Link::new(dot, parent)),
        };
        Self { anchor, moved: moved.map(|(item, number)| Box::new((Link::new(dot, item), number))) }
    }

    #[inline]
    pub(super) fn item(&self, dot: Dot) -> Dot {
        let next = Dot { seq: dot.seq.saturating_add(1), ..dot };
        self.moved.as_deref().map_or(next, |(item, _)| item.follow(dot))
    }

    pub(super) fn parent(&self, dot: Dot) -> Option<(Dot, Side)> {
        match &self.anchor {
            Anchor::Root => None,
            Anchor::LeftOf(parent) => Some((parent.follow(dot), Side::Left)),
            Anchor::RightOf(parent) => Some((parent.follow(dot), Side::Right)),
        }
    }

    /// What decides among the moves of an item: the greatest wins. `None` for its first place, and for a bridge.
    pub(super) fn as_move(&self, dot: Dot) -> Option<(u64, Dot)> {
        self.number().filter(|_| !self.is_bridge()).map(|number| (number, dot))
    }
}

impl Place {
    /// The number of a move, a seal or a bridge.
    pub(super) fn number(&self) -> Option<u64> {
        self.moved.as_deref().map(|(_, number)| *number)
    }

    /// The same move, as if the item had been moved so many more times before.
    pub(super) fn outranking(mut self, moves: u64) -> Self {
        if let Some((_, number)) = self.moved.as_deref_mut() {
            *number = number.saturating_add(moves).min(FIRST_BRIDGE - 1);
        }
        self
    }

    pub(super) fn is_bridge(&self) -> bool {
        self.number() >= Some(FIRST_BRIDGE)
    }

    #[inline]
    pub(super) fn is_continuation(&self) -> bool {
        self == CONTINUATION
    }
}

/// The places of a list. Of a run of insertions, only the first has a value.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(in crate::crdt) struct Places {
    pub(in crate::crdt) heads: Table<Place>,
    pub(in crate::crdt) continuations: Table<()>,
}

/// The dots must ascend.
impl FromIterator<(Dot, Place)> for Places {
    fn from_iter<I: IntoIterator<Item = (Dot, Place)>>(places: I) -> Self {
        let mut heads = Vec::new();
        let continuations = places.into_iter().filter_map(|(dot, place)| {
            if place.is_continuation() {
                return Some((dot, ()));
            }
            heads.push((dot, place));
            None
        });
        Self { continuations: continuations.collect(), heads: heads.into_iter().collect() }
    }
}

impl Places {
    /// `None` if a head is a continuation: equal places must be equal values.
    #[cfg(feature = "serde")]
    pub(in crate::crdt) fn checked(heads: Table<Place>, continuations: Table<()>) -> Option<Self> {
        let mut continuation_at = continuations.cursor();
        let is_valid =
            heads.iter().all(move |(dot, place)| !place.is_continuation() && continuation_at(dot).is_none());
        is_valid.then_some(Self { heads, continuations })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.heads.is_empty() && self.continuations.is_empty()
    }

    pub(super) fn get(&self, dot: Dot) -> Option<&Place> {
        self.heads.get(dot).or_else(|| self.continuations.contains(dot).then_some(CONTINUATION))
    }

    /// The places, in ascending order of their dots.
    pub(in crate::crdt) fn iter(&self) -> impl Iterator<Item = (Dot, &Place)> {
        let mut heads = self.heads.iter().peekable();
        let mut continuations = self.continuations.keys().peekable();
        core::iter::from_fn(move || {
            let continuation = continuations.next_if(|dot| heads.peek().is_none_or(|(head, _)| dot < head));
            continuation.map(|dot| (dot, CONTINUATION)).or_else(|| heads.next())
        })
    }

    /// As [`iter`](Self::iter), with adjacent continuations in groups: the first place of each group, and its length. Each of the
    /// ascending `cuts` that is a place begins a group.
    pub(super) fn groups(&self, cuts: &[Dot]) -> impl Iterator<Item = (Dot, &Place, u32)> {
        let mut cuts = cuts.iter().copied().peekable();
        let mut heads = self.heads.iter().peekable();
        let mut continuations = self.continuations.alternating_keys();
        let mut rest = continuations.next();
        core::iter::from_fn(move || {
            let head = heads.peek().map(|(head, _)| *head);
            let Some((first, count)) = rest.filter(|(first, _)| head.is_none_or(|head| *first < head)) else {
                return heads.next().map(|(dot, place)| (dot, place, 1));
            };
            while cuts.next_if(|cut| *cut <= first).is_some() {}
            let ends = [head, cuts.peek().copied()].into_iter().flatten();
            let len = ends.filter_map(|end| insertions_between(first, end)).fold(count, u32::min);
            rest = if len < count { Some((later(first, len), count - len)) } else { continuations.next() };
            Some((first, CONTINUATION, len))
        })
    }

    /// Adds a new place of an actor, and so many continuations of it.
    pub(super) fn append(&mut self, dot: Dot, place: Place, continuations: u32) {
        self.add(dot, place);
        self.continuations.append(later(dot, 1), continuations, core::iter::repeat(()));
    }

    pub(super) fn dots(&self, dots: &mut Vec<Dot>) {
        self.heads.dots(dots);
        self.continuations.dots(dots);
    }

    pub(super) fn add(&mut self, dot: Dot, place: Place) {
        if place.is_continuation() {
            self.continuations.add(dot, ());
        } else {
            self.heads.add(dot, place);
        }
    }

    /// Supersedes places, and returns those of the delta.
    pub(super) fn remove(&mut self, dots: &[Dot], change: &mut Change<'_>) -> Self {
        let heads = self.heads.remove(dots, change);
        Self { heads, continuations: self.continuations.remove(dots, change) }
    }

    pub(super) fn difference(&self, other: &Self, join: &Join<'_>) -> Difference {
        let heads = self.heads.difference(&other.heads, join);
        united(heads, self.continuations.difference(&other.continuations, join))
    }

    pub(super) fn join(&mut self, other: &Self, join: &Join<'_>) -> Difference {
        let heads = self.heads.join(&other.heads, join);
        united(heads, self.continuations.join(&other.continuations, join))
    }
}

/// The new places ascend, so most parents precede their children.
fn united(mut first: Difference, second: Difference) -> Difference {
    first.gone.extend(second.gone);
    first.new.extend(second.new);
    first.new.sort();
    first
}
