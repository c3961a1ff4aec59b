//! A store for very many entries, each with the dot of its event.
//!
//! A join finds superseded entries by their dots. So a delta need not name them, and costs little in a large table.
//!
//! Neighbouring events share a *block*, in which the dot of an entry takes one bit.

use alloc::vec::Vec;
use core::iter::from_fn;
use core::mem::take;

use smallvec::SmallVec;

use super::bits::Bits;
use super::sorted::{Position, SortedMap};
use super::{Change, Join};
use crate::clock::{CausalContext, Dot};

pub(super) type Dots = SmallVec<[Dot; 1]>;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Table<V> {
    /// By the first dot that each could have. None of them is empty.
    blocks: SortedMap<Dot, Block<V>>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Block<V> {
    offsets: Bits,
    /// One for each offset.
    values: SmallVec<[V; 1]>,
}

impl<V> Block<V> {
    #[inline]
    fn one(offset: u32, value: V) -> Self {
        Self { offsets: Bits::NONE.with(offset, true), values: SmallVec::from_buf([value]) }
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

/// Divides `count` dots from `first` on, in steps of two, among their blocks: the start, the first offset and the count in each.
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

/// The dots must ascend.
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

    /// As a repeated [`get`](Self::get), and faster for a dot near the previous one.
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

    /// Returns a function of `first` and `count`: which of so many dots from `first` on, in steps of two, have an entry.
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

    /// The dots in ascending order, in groups that advance in steps of two: the first dot of each group, and its length.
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

    #[cfg(feature = "serde")]
    pub(super) fn values(&self) -> impl Iterator<Item = &V> {
        self.blocks.iter().flat_map(|(_, block)| &block.values)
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

    /// Adds the next `count` of `values`, with the dots from `first` on in steps of two. Their actor must have no entry from there on.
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

    /// Creates an entry, and returns the table of its delta.
    pub(super) fn insert(&mut self, dot: Dot, value: V) -> Self
    where
        V: Clone,
    {
        self.add(dot, value.clone());
        let (start, offset) = locate(dot);
        Self { blocks: SortedMap::one(start, Block::one(offset, value)) }
    }

    /// Supersedes those of the entries `dots` that exist. Many dots should ascend.
    pub(super) fn remove(&mut self, dots: &[Dot], change: &mut Change<'_>) -> Self {
        let mut delta = Self::default();
        let mut removed = CausalContext::default();
        for dot in dots {
            let Some(value) = self.take(*dot) else { continue };
            removed.insert(*dot);
            if change.returns_superseded {
                delta.add(*dot, value);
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

    /// Those dots of a block of another table that this one lacks.
    fn lacking(&self, start: Dot, block: &Block<V>) -> impl Iterator<Item = Dot> {
        let mine = self.blocks.get(&start).map_or(Bits::NONE, |mine| mine.offsets);
        dots_at(start, block.offsets.without(mine))
    }

    /// An entry remains if both sides have it, or one side has it and the other has not seen its event.
    pub(super) fn difference(&self, other: &Self, join: &Join<'_>) -> Difference {
        let Difference { mut gone, mut new } = Difference::default();
        let runs = join.theirs.count_runs();
        // Walks through the blocks or through the runs of events, whichever are fewer.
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
        // From the end, fewer leaves have to move.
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
