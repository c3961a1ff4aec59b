//! Places (positions in a list) as CRDT entries: what replicas store and exchange about the order of a list.
//!
//! A *continuation* is the place of an item that was inserted directly after the same actor's previous
//! insertion, with no other event of that actor in between, as in typing. Any other place is a *head*.
//!
//! Garbage collection adds two kinds of places that belong to no item: [seals and bridges](super::garbage).
//! Each is encoded as a move whose "item" is the dot of another place. No real item has that dot, so a
//! release that does not know these kinds treats them as tombstones.

use alloc::boxed::Box;
use alloc::vec::Vec;

use crate::clock::Dot;
use crate::crdt::table::{Difference, Table};
use crate::crdt::{Change, Join};

/// The number of events that one insertion creates: one for its place, and one for its item.
pub(in crate::crdt) const STRIDE: u64 = 2;

/// A place whose move number is at least this large is a bridge (see `garbage.rs`). No real item is moved
/// that often.
pub(super) const FIRST_BRIDGE: u64 = 1 << 62;

/// The place of an item that was inserted directly after the same actor's previous insertion. Most places in
/// a text are like this, so we store only their dots.
const CONTINUATION: &Place = &Place { anchor: Anchor::RightOf(Link::Back(STRIDE)), moved: None };

/// A position in a list, for one item. It outlives the item, since other places may be its children.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub(in crate::crdt) struct Place {
    anchor: Anchor,
    /// For a move, the item and a number that is higher for each later move of that item. `None` for the
    /// place that an item was inserted at, in which case the item's dot is the one after the place's.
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

/// A reference from a place to another dot. It is relative where possible, which keeps most links small in
/// memory and when encoded.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
enum Link {
    /// The dot this many events earlier, by the same actor.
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

/// The dot that comes `insertions` insertions after `dot`, by the same actor.
#[inline]
pub(super) fn later(dot: Dot, insertions: u32) -> Dot {
    Dot { seq: dot.seq.saturating_add(STRIDE * u64::from(insertions)), ..dot }
}

/// How many consecutive insertions, starting at `first`, have a dot before `end`. Returns `None` if `end`
/// belongs to another actor, precedes `first`, or is too far away for a `u32`.
#[inline]
fn insertions_between(first: Dot, end: Dot) -> Option<u32> {
    let events = end.seq.checked_sub(first.seq).filter(|_| end.actor == first.actor)?;
    events.div_ceil(STRIDE).try_into().ok()
}

/// A place stores its links relative to its own dot, but does not store that dot. So each of these methods
/// takes it as `dot`.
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

    /// The key by which the moves of an item are compared: the greatest wins. Returns `None` for the place
    /// that an item was inserted at, and for a bridge.
    pub(super) fn as_move(&self, dot: Dot) -> Option<(u64, Dot)> {
        self.number().filter(|_| !self.is_bridge()).map(|number| (number, dot))
    }
}

impl Place {
    /// The move number, which seals and bridges have too. `None` for the place that an item was inserted at.
    pub(super) fn number(&self) -> Option<u64> {
        self.moved.as_deref().map(|(_, number)| *number)
    }

    /// Raises the move number by `moves`, so that this move wins over concurrent moves of the same item with
    /// a lower number.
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

/// The places of a list. Continuations (see the module header) all have the same value, so we store only
/// their dots.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(in crate::crdt) struct Places {
    pub(in crate::crdt) heads: Table<Place>,
    pub(in crate::crdt) continuations: Table<()>,
}

/// The iterator must yield the places in ascending order of their dots.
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
    /// Validates decoded places. Returns `None` if `heads` contains a continuation, or a dot is in both
    /// tables. Each set of places must have only one representation, so that equal lists compare equal.
    #[cfg(feature = "serde")]
    pub(in crate::crdt) fn checked(heads: Table<Place>, continuations: Table<()>) -> Option<Self> {
        let mut continuation_at = continuations.cursor();
        let is_valid =
            heads.iter().all(move |(dot, place)| !place.is_continuation() && continuation_at(dot).is_none());
        is_valid.then_some(Self { heads, continuations })
    }

    pub(in crate::crdt) fn is_empty(&self) -> bool {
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

    /// Like [`iter`](Self::iter), but yields consecutive continuations as one group: the first dot, the
    /// place, and the length of the group. A new group starts at each dot in `cuts`, which must be sorted.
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

    /// Adds the place of a new insertion, followed by the places of `continuations` further items that are
    /// inserted directly after it.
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

    /// Removes the places with these dots, and returns the `Places` for the delta.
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

/// Combines the differences of the two tables. The new places are sorted by dot, so that most parents are
/// added to the index before their children.
fn united(mut first: Difference, second: Difference) -> Difference {
    first.gone.extend(second.gone);
    first.new.extend(second.new);
    first.new.sort();
    first
}
