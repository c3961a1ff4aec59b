//! A store for very many entries, such as the items of a list, keyed by the dot of each entry's event.
//!
//! A join looks up superseded entries directly by their dots. So a delta needs no keys to say where they are,
//! and joining it is cheap even in a large table.
//!
//! Each range of 64 consecutive sequence numbers forms a *block*, in which the dot of an entry takes one bit.

use alloc::vec::Vec;
use core::iter::from_fn;
use core::mem::{replace, take};

use smallvec::SmallVec;

use super::bits::Bits;
use super::sorted::{Position, SortedMap};
use super::{Change, Join};
use crate::clock::{CausalContext, Dot};

pub(super) type Dots = SmallVec<Dot, 1>;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Table<V> {
    /// Keyed by the first dot of each block's range of 64. Empty blocks are not stored.
    blocks: SortedMap<Dot, Block<V>>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Block<V> {
    offsets: Bits,
    /// One value for each member of `offsets`, in ascending order.
    values: SmallVec<V, 1>,
}

impl<V> Block<V> {
    #[inline]
    fn one(offset: u32, value: V) -> Self {
        Self { offsets: Bits::NONE.with(offset, true), values: SmallVec::from([value]) }
    }

    #[inline]
    fn get(&self, offset: u32) -> Option<&V> {
        self.values.get(self.offsets.rank(offset)).filter(|_| self.offsets.contains(offset))
    }

    #[inline]
    fn add(&mut self, offset: u32, value: V) {
        if !self.offsets.contains(offset) {
            self.values.insert(self.offsets.rank(offset), value);
            self.offsets = self.offsets.with(offset, true);
        }
    }
}

/// The start of the block of a dot, and its offset there.
#[inline]
pub(super) fn locate(dot: Dot) -> (Dot, u32) {
    let offset = u32::from(dot.seq.to_le_bytes()[0]) % Bits::CAPACITY;
    (Dot { seq: dot.seq - u64::from(offset), ..dot }, offset)
}

#[inline]
pub(super) fn dots_at(start: Dot, offsets: Bits) -> impl Iterator<Item = Dot> {
    offsets.into_iter().map(move |offset| Dot { seq: start.seq + u64::from(offset), ..start })
}

/// Splits the `count` dots `first`, `first + 2`, and so on, by block. For each block, yields its start, the
/// offset of the first of these dots, and how many fall into it.
#[inline]
fn by_block(first: Dot, mut count: u32) -> impl Iterator<Item = (Dot, u32, u32)> {
    let mut next = Some(first.seq);
    from_fn(move || {
        let seq = next.filter(|_| count > 0)?;
        let (start, offset) = locate(Dot { seq, ..first });
        let here = count.min((Bits::CAPACITY - offset).div_ceil(2));
        count -= here;
        next = seq.checked_add(2 * u64::from(here));
        Some((start, offset, here))
    })
}

/// What a join changes in a table.
#[derive(Default)]
pub(super) struct Difference {
    pub(super) gone: Dots,
    pub(super) new: Dots,
}

impl Difference {
    pub(super) fn is_empty(&self) -> bool {
        self.gone.is_empty() && self.new.is_empty()
    }
}

impl<V> Default for Table<V> {
    fn default() -> Self {
        Self { blocks: SortedMap::default() }
    }
}

/// The iterator must yield the entries in ascending order of their dots.
impl<V> FromIterator<(Dot, V)> for Table<V> {
    fn from_iter<I: IntoIterator<Item = (Dot, V)>>(entries: I) -> Self {
        let mut blocks: Vec<(Dot, Block<V>)> = Vec::new();
        entries.into_iter().for_each(|(dot, value)| {
            let (start, offset) = locate(dot);
            match blocks.last_mut() {
                Some((last, block)) if *last == start => {
                    block.offsets = block.offsets.with(offset, true);
                    block.values.push(value);
                }
                _ => blocks.push((start, Block::one(offset, value))),
            }
        });
        Self { blocks: blocks.into_iter().collect() }
    }
}

impl<V> Table<V> {
    pub(super) fn is_empty(&self) -> bool {
        self.blocks.is_empty()
    }

    pub(super) fn contains(&self, dot: Dot) -> bool {
        self.get(dot).is_some()
    }

    pub(super) fn get(&self, dot: Dot) -> Option<&V> {
        let (start, offset) = locate(dot);
        self.blocks.get(&start)?.get(offset)
    }

    /// Returns a lookup function like [`get`](Self::get), which is faster if each dot is close to the
    /// previous one.
    pub(super) fn cursor<'a>(&'a self) -> impl FnMut(Dot) -> Option<&'a V> {
        let mut guess = Position::default();
        let mut previous = None;
        let mut block = None;
        move |dot| {
            let (start, offset) = locate(dot);
            if previous.replace(start) != Some(start) {
                block = self.blocks.get_near(&start, &mut guess);
            }
            block?.get(offset)
        }
    }

    /// Returns a function that takes `first` and `count`, and looks up the `count` dots `first`, `first + 2`,
    /// and so on. Bit `i` of its result is set if the `i`-th of them has an entry.
    pub(super) fn alternating_cursor(&self) -> impl FnMut(Dot, u32) -> Bits {
        let mut guess = Position::default();
        move |first, count| {
            let mut found = Bits::NONE;
            let mut passed = 0;
            for (start, offset, count) in by_block(first, count) {
                if let Some(block) = self.blocks.get_near(&start, &mut guess) {
                    let missing = Bits::alternating(offset, count).without(block.offsets);
                    found = found.union(Bits::consecutive(passed, count));
                    for gap in missing {
                        found = found.with(passed + (gap - offset) / 2, false);
                    }
                }
                passed += count;
            }
            found
        }
    }

    /// The dots in ascending order, grouped into sequences that advance in steps of two. Yields the first dot
    /// and the length of each group.
    pub(super) fn alternating_keys(&self) -> impl Iterator<Item = (Dot, u32)> {
        self.blocks.iter().flat_map(|(start, block)| {
            let mut rest = block.offsets;
            let groups = from_fn(move || rest.pop_alternating());
            groups.map(|(offset, count)| (Dot { seq: start.seq + u64::from(offset), ..*start }, count))
        })
    }

    /// The entries, in ascending order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Dot, &V)> {
        self.blocks.iter().flat_map(|(start, block)| dots_at(*start, block.offsets).zip(&block.values))
    }

    /// The dots, in ascending order.
    pub(super) fn keys(&self) -> impl Iterator<Item = Dot> {
        self.blocks.iter().flat_map(|(start, block)| dots_at(*start, block.offsets))
    }

    /// The values of each block, in ascending order of their dots.
    #[cfg(feature = "serde")]
    pub(super) fn value_slices(&self) -> impl Iterator<Item = &[V]> {
        self.blocks.iter().map(|(_, block)| block.values.as_slice())
    }

    pub(super) fn dots(&self, dots: &mut Vec<Dot>) {
        dots.reserve(self.blocks.iter().map(|(_, block)| block.values.len()).sum());
        self.alternating_keys().for_each(|(first, count)| {
            dots.extend((0..count).map(|step| Dot { seq: first.seq + 2 * u64::from(step), ..first }));
        });
    }

    /// Adds an entry. Ignores it if there is one for the dot.
    pub(super) fn add(&mut self, dot: Dot, value: V) {
        let (start, offset) = locate(dot);
        match self.blocks.find_from_end(&start) {
            Ok(found) => {
                if let Some(block) = self.blocks.at_mut(found) {
                    block.add(offset, value);
                }
            }
            Err(_) => self.blocks.add(start, Block::one(offset, value)),
        }
    }

    /// Adds the next `count` of `values` under the dots `first`, `first + 2`, and so on. The table must have
    /// no entry of that actor at or after `first`.
    pub(super) fn append(&mut self, first: Dot, count: u32, mut values: impl Iterator<Item = V>) {
        for (start, offset, count) in by_block(first, count) {
            let offsets = Bits::alternating(offset, count);
            let values = values.by_ref().take(count as usize);
            match self.blocks.find_from_end(&start) {
                Ok(found) => {
                    if let Some(block) = self.blocks.at_mut(found) {
                        block.offsets = block.offsets.union(offsets);
                        block.values.extend(values);
                    }
                }
                Err(_) => self.blocks.add(start, Block { offsets, values: values.collect() }),
            }
        }
    }

    /// The same values under made-up dots that form runs, and so take almost no time to serialise.
    pub(super) fn renumbered(&self) -> Self
    where
        V: Clone,
    {
        let mut table = Self::default();
        let mut next = Dot { seq: 2, ..Dot::default() };
        self.blocks.for_each(|_, block| {
            table.append(next, block.offsets.len(), block.values.iter().cloned());
            next.seq += 2 * u64::from(block.offsets.len());
        });
        table
    }

    /// Creates an entry, and returns the table of its delta.
    pub(super) fn insert(&mut self, dot: Dot, value: V) -> Self
    where
        V: Clone,
    {
        self.add(dot, value.clone());
        let (start, offset) = locate(dot);
        Self { blocks: SortedMap::one(start, Block::one(offset, value)) }
    }

    /// Removes and supersedes the entries with these `dots`, skipping any that do not exist. Returns the
    /// table for the delta. This is faster if `dots` is sorted.
    pub(super) fn remove(&mut self, dots: &[Dot], change: &mut Change<'_>) -> Self {
        let mut delta = Self::default();
        let mut removed = CausalContext::default();
        let mut note = |dot, value| {
            removed.insert(dot);
            if change.returns_superseded {
                delta.add(dot, value);
            }
        };
        for neighbours in dots.chunk_by(|a, b| locate(*a).0 == locate(*b).0) {
            if let [dot] = *neighbours {
                self.take(dot).into_iter().for_each(|value| note(dot, value));
            } else {
                self.take_all(neighbours, &mut note);
            }
        }
        change.supersede_all(removed);
        delta
    }

    /// Supersedes all entries.
    pub(super) fn clear(&mut self, change: &mut Change<'_>) -> Self {
        let old = take(self);
        old.keys().for_each(|dot| change.supersede(dot));
        if change.returns_superseded { old } else { Self::default() }
    }

    /// Removes the entries with these `dots`, which all belong to one block, and passes each to `taken`.
    fn take_all(&mut self, dots: &[Dot], mut taken: impl FnMut(Dot, V)) {
        let Some((start, _)) = dots.first().copied().map(locate) else { return };
        let Ok(found) = self.blocks.find(&start) else { return };
        let Some(block) = self.blocks.at_mut(found) else { return };
        let gone = dots.iter().fold(Bits::NONE, |gone, dot| gone.with(locate(*dot).1, true));
        let kept = block.offsets.without(gone);
        let values = replace(&mut block.values, SmallVec::with_capacity(kept.len() as usize));
        for (offset, value) in replace(&mut block.offsets, kept).into_iter().zip(values) {
            if kept.contains(offset) {
                block.values.push(value);
            } else {
                taken(Dot { seq: start.seq + u64::from(offset), ..start }, value);
            }
        }
        if block.values.is_empty() {
            self.blocks.remove(found);
        }
    }

    fn take(&mut self, dot: Dot) -> Option<V> {
        let (start, offset) = locate(dot);
        let found = self.blocks.find(&start).ok()?;
        let block = self.blocks.at_mut(found).filter(|block| block.offsets.contains(offset))?;
        let value = block.values.remove(block.offsets.rank(offset));
        block.offsets = block.offsets.with(offset, false);
        if block.values.is_empty() {
            self.blocks.remove(found);
        } else if block.values.len() <= block.values.capacity() / 4 {
            block.values.shrink_to_fit();
        }
        Some(value)
    }

    /// The dots in `block`, which belongs to another table, for which this table has no entry.
    fn lacking(&self, start: Dot, block: &Block<V>) -> impl Iterator<Item = Dot> {
        let mine = self.blocks.get(&start).map_or(Bits::NONE, |mine| mine.offsets);
        dots_at(start, block.offsets.without(mine))
    }

    /// Computes what a join with `other` would change. An entry survives the join if both sides have it, or
    /// if one side has it and the other has not seen its event.
    pub(super) fn difference(&self, other: &Self, join: &Join<'_>) -> Difference {
        let Difference { mut gone, mut new } = Difference::default();
        let runs = join.theirs.count_runs();
        // To find the removed entries, iterate over our blocks or over the other side's ranges of events,
        // whichever are fewer.
        if self.blocks.iter().nth(runs).is_none() {
            let only_here = self.blocks.iter().flat_map(|(start, block)| other.lacking(*start, block));
            gone.extend(only_here.filter(|dot| join.is_known_there(*dot)));
        } else {
            for run in join.theirs.seen.runs().iter().chain(join.theirs.overtaken.as_context().runs()) {
                let blocks =
                    self.blocks.range(locate(run.start()).0..=Dot { actor: run.actor, seq: run.last });
                let only_here = blocks.flat_map(|(start, block)| other.lacking(*start, block));
                gone.extend(only_here.filter(|dot| (run.first..=run.last).contains(&dot.seq)));
            }
        }
        other.blocks.for_each(|start, block| {
            new.extend(self.lacking(*start, block).filter(|dot| !join.is_known_here(*dot)));
        });
        Difference { gone, new }
    }

    pub(super) fn join(&mut self, other: &Self, join: &Join<'_>) -> Difference
    where
        V: Clone,
    {
        let difference = self.difference(other, join);
        // Remove in descending order, so that `SortedMap` has to shift fewer leaves.
        difference.gone.iter().rev().for_each(|dot| drop(self.take(*dot)));
        let mut theirs = other.cursor();
        for dot in &difference.new {
            if let Some(value) = theirs(*dot) {
                self.add(*dot, value.clone());
            }
        }
        difference
    }
}
