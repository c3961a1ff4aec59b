//! Serialization. Equal states have equal bytes, and only valid ones can be read.

mod forms;
mod runs;

use alloc::vec::Vec;

use serde::de::{Deserialize, Deserializer, Error};
use serde::ser::{Serialize, SerializeSeq, Serializer};
use smallvec::SmallVec;

use super::bits::Bits;
use super::kernel::{History, Part};
use super::store::{DotMap, Entries};
use super::table::{dots_at, locate};
use super::{Crdt, Delta, DotStore};
use crate::clock::{Dot, DotRange};
use crate::serial::deserialize_checked;

type Checked = Result<(), &'static str>;

const fn require(holds: bool, problem: &'static str) -> Checked {
    if holds { Ok(()) } else { Err(problem) }
}

fn is_ascending<T: Ord>(items: impl Iterator<Item = T>) -> bool {
    items.is_sorted_by(|a, b| a < b)
}

impl<V> Entries<V> {
    fn check(&self) -> Checked {
        require(is_ascending(self.entries.iter().map(|(dot, _)| *dot)), "entries are not sorted by dot")
    }
}

impl History {
    /// Whether the dots of a store are distinct, and belong to these events.
    fn check_store<S: DotStore>(&self, store: &S) -> Checked {
        let mut dots = Vec::new();
        store.dots(&mut dots);
        self.check_dots(&dots)
    }

    /// Neighbouring dots, as most in a list, are sorted and checked as one block.
    fn check_dots(&self, dots: &[Dot]) -> Checked {
        let mut blocks: SmallVec<[(Dot, Bits); 4]> = SmallVec::new();
        for neighbours in dots.chunk_by(|a, b| locate(*a).0 == locate(*b).0) {
            let offsets =
                neighbours.iter().fold(Bits::NONE, |offsets, dot| offsets.with(locate(*dot).1, true));
            blocks.push((locate(neighbours[0]).0, offsets));
        }
        blocks.sort_by_key(|(start, _)| *start);

        let mut distinct = 0;
        for parts in blocks.chunk_by(|(a, _), (b, _)| a == b) {
            let offsets = parts.iter().fold(Bits::NONE, |offsets, (_, part)| offsets.union(*part));
            require(self.has_seen(parts[0].0, offsets), "an entry belongs to no event")?;
            distinct += offsets.len() as usize;
        }
        require(distinct == dots.len(), "two entries have the same dot")
    }

    fn has_seen(&self, start: Dot, offsets: Bits) -> bool {
        let block = DotRange { last: start.seq + u64::from(Bits::CAPACITY - 1), ..DotRange::of(start) };
        // The number 0 is no event, and a context would ignore a range that begins there.
        let has_whole_block = start.seq > 0 && self.seen.is_superset(&block.into());
        has_whole_block || dots_at(start, offsets).all(|dot| self.seen.contains(dot))
    }
}

impl<S: DotStore> Crdt<S> {
    fn check(&self) -> Checked {
        self.history.check_store(&self.store)?;
        // A stored delta may name its own events as overtaken. A join removes them, so a state never does.
        let overtaken = self.history.overtaken.as_context();
        require(overtaken.difference(self.seen()) == *overtaken, "an overtaken event was seen")?;
        // Values are not compared, because NaN differs from itself.
        require(!self.has(Part::EmptyValue), "a map has an empty value")
    }
}

deserialize_checked! { Entries<V> { entries } |entries| entries.check() }
deserialize_checked! { Delta<S: DotStore> { store, history } |delta| delta.history.check_store(&delta.store) }

impl<'de, S: Deserialize<'de> + DotStore> Deserialize<'de> for Crdt<S> {
    fn deserialize<Source: Deserializer<'de>>(source: Source) -> Result<Self, Source::Error> {
        #[derive(serde::Deserialize)]
        #[serde(rename = "Crdt")]
        struct Unchecked<S> {
            store: S,
            history: History,
        }
        let Unchecked { store, history } = Unchecked::deserialize(source)?;
        let mut state = Self::of(store, history);
        state.check().map_err(Source::Error::custom)?;
        // This visits every key without changing an entry, so that maps note which values are vacant.
        state.set_form(state.history.form.0);
        Ok(state)
    }
}

/// A sequence of pairs, because keys need not be strings.
impl<K: Serialize, S: Serialize> Serialize for DotMap<K, S> {
    fn serialize<Sink: Serializer>(&self, sink: Sink) -> Result<Sink::Ok, Sink::Error> {
        let mut pairs = sink.serialize_seq(Some(self.values.len()))?;
        for pair in self.values.iter() {
            pairs.serialize_element(&pair)?;
        }
        pairs.end()
    }
}

impl<'de, K: Deserialize<'de> + Ord + Clone, S: Deserialize<'de>> Deserialize<'de> for DotMap<K, S> {
    fn deserialize<Source: Deserializer<'de>>(source: Source) -> Result<Self, Source::Error> {
        let pairs = Vec::<(K, S)>::deserialize(source)?;
        require(is_ascending(pairs.iter().map(|(key, _)| key)), "the keys of a map are not sorted")
            .map_err(Source::Error::custom)?;
        Ok(Self::of(pairs.into_iter().collect()))
    }
}
