//! Serialization. Equal states encode to equal bytes, and deserialization rejects any state that breaks an
//! invariant.

mod forms;
mod lenient;
mod runs;

use alloc::borrow::Cow;
use alloc::boxed::Box;
use alloc::vec::Vec;

use serde::de::{Deserialize, Deserializer, Error};
use serde::ser::{self, Serialize, SerializeSeq, SerializeStruct, SerializeTuple, Serializer};
use smallvec::SmallVec;

use super::bits::Bits;
use super::kernel::{History, Part};
use super::shape::{Check, Shape, is_walk, misfit};
use super::store::{Derived, DotMap, Entries};
use super::table::{dots_at, locate};
use super::{Crdt, Delta, DotStore};
use crate::clock::{Dot, DotRange};
use crate::durable::RecoverError;
use crate::serial::deserialize_checked;
use forms::Shaped;
pub(super) use lenient::Lenient;
#[cfg(feature = "derive")]
pub(super) use lenient::is_lenient;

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
    /// Checks that no two entries of `store` share a dot, and that every entry's event is in `seen`.
    fn check_store<S: DotStore>(&self, store: &S) -> Checked {
        let mut dots = Vec::new();
        store.dots(&mut dots);
        self.check_dots(&dots)
    }

    /// Most dots of a list are close together, so we group them into bit sets of 64, and sort and check those
    /// instead of single dots.
    fn check_dots(&self, dots: &[Dot]) -> Checked {
        let mut blocks: SmallVec<(Dot, Bits), 4> = SmallVec::new();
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
        // Sequence numbers start at 1, and a range that starts at 0 converts to an empty context, which would
        // pass the superset test. So the first block must be checked dot by dot.
        let has_whole_block = start.seq > 0 && self.seen.is_superset(&block.into());
        has_whole_block || dots_at(start, offsets).all(|dot| self.seen.contains(dot))
    }
}

impl<S: DotStore> Crdt<S> {
    fn check(&self) -> Checked {
        self.history.check_store(&self.store)?;
        // Joining an event removes it from `overtaken`, so in a state the two sets are disjoint. Deltas are
        // not checked for this, because a stored one may list its own events as overtaken.
        let overtaken = self.history.overtaken.as_context();
        require(overtaken.difference(self.seen()) == *overtaken, "an overtaken event was seen")?;
        // Search for empty values instead of comparing the store with a cleaned copy. A comparison would fail
        // for a state that contains NaN.
        require(!self.has(Part::EmptyValue), "a map has an empty value")
    }
}

deserialize_checked! { Entries<V> { entries } |entries| entries.check() }

impl<V: Serialize> Serialize for Entries<V> {
    fn serialize<Sink: Serializer>(&self, sink: Sink) -> Result<Sink::Ok, Sink::Error> {
        if is_walk::<Sink>() {
            return sink.collect_seq(self.entries.iter().map(|(_, value)| value));
        }
        let mut fields = sink.serialize_struct("Entries", 1)?;
        fields.serialize_field("entries", &self.entries)?;
        fields.end()
    }
}

impl<S: Serialize> Serialize for Delta<S> {
    fn serialize<Sink: Serializer>(&self, sink: Sink) -> Result<Sink::Ok, Sink::Error> {
        self.history.write_with("Delta", &self.store, sink)
    }
}

impl<S: Serialize> Serialize for Crdt<S> {
    fn serialize<Sink: Serializer>(&self, sink: Sink) -> Result<Sink::Ok, Sink::Error> {
        self.history_with_lineage().write_with("Crdt", &self.store, sink)
    }
}

impl History {
    fn write_with<Sink: Serializer>(
        &self,
        name: &'static str,
        store: &impl Serialize,
        sink: Sink,
    ) -> Result<Sink::Ok, Sink::Error> {
        // Text formats have the names of fields and variants, so they need no shape.
        let shape = match self.check.0.as_deref().filter(|_| !sink.is_human_readable()) {
            None => None,
            Some(Check::Pending(foreign)) => {
                Some(Cow::Owned(foreign.extended_by(store).map_err(ser::Error::custom)?))
            }
            Some(Check::Read { written, .. }) => Some(Cow::Borrowed(written)),
            // Something was joined to the empty store, so the bytes no longer describe it.
            Some(Check::Undecodable { .. }) if self.count_runs() > 0 => None,
            Some(Check::Undecodable { bytes, .. }) => {
                let mut tuple = sink.serialize_tuple(bytes.len())?;
                bytes.iter().try_for_each(|byte| tuple.serialize_element(byte))?;
                return tuple.end();
            }
        };
        let mut fields = sink.serialize_struct(name, 2)?;
        fields.serialize_field("store", store)?;
        fields.serialize_field("history", &Shaped { history: self, shape })?;
        fields.end()
    }
}

impl Shaped<History, Shape> {
    /// The history, with the result of the check if there was a shape. A misread store is no error here,
    /// because a format may discard the reason of an error, and with it the name of the field.
    fn checked<E: Error>(self, store: &impl Serialize) -> Result<History, E> {
        let check = self.shape.map(|shape| shape.check(store)).transpose().map_err(E::custom)?;
        Ok(History { check: Derived(check.map(Box::new)), ..self.history })
    }
}

impl History {
    /// Handles a decoded `store` that has failed its checks because of `problem`. If the cause is a field that
    /// did not decode, and the store came with a shape, returns the history for an empty store in its place.
    /// Anti-entropy then reports the field, as it does for a misread one.
    #[cold]
    #[cfg_attr(not(feature = "derive"), allow(clippy::unused_self, reason = "only a `Document` has fields"))]
    fn of_invalid<E: Error>(&self, store: &impl Serialize, problem: &'static str) -> Result<Self, E> {
        let field = misfit(store).ok_or_else(|| E::custom(problem))?;
        #[cfg(feature = "derive")]
        if let Some(Check::Read { written, .. }) = self.check.0.as_deref() {
            let history = Shaped { history: self, shape: Some(Cow::Borrowed(written)) };
            let bytes = postcard::to_vec(&(store, history)).map_err(E::custom)?;
            let check = Derived(Some(Box::new(Check::Undecodable { field, bytes })));
            return Ok(Self { check, ..Self::default() });
        }
        Err(E::custom(RecoverError::ChangedType(field)))
    }
}

impl<'de, S: Deserialize<'de> + Serialize + DotStore> Deserialize<'de> for Delta<S> {
    fn deserialize<Source: Deserializer<'de>>(source: Source) -> Result<Self, Source::Error> {
        #[derive(serde::Deserialize)]
        #[serde(rename = "Delta")]
        struct Unchecked<S> {
            store: Lenient<S>,
            history: Shaped<History, Shape>,
        }
        let Unchecked { store: Lenient(store), history } = Unchecked::deserialize(source)?;
        let history = history.checked(&store)?;
        if let Err(problem) = history.check_store(&store) {
            return Ok(Self { store: S::default(), history: history.of_invalid(&store, problem)? });
        }
        Ok(Self { store, history })
    }
}

impl<'de, S: Deserialize<'de> + Serialize + DotStore> Deserialize<'de> for Crdt<S> {
    fn deserialize<Source: Deserializer<'de>>(source: Source) -> Result<Self, Source::Error> {
        #[derive(serde::Deserialize)]
        #[serde(rename = "Crdt")]
        struct Unchecked<S> {
            store: Lenient<S>,
            history: Shaped<History, Shape>,
        }
        let Unchecked { store: Lenient(store), history } = Unchecked::deserialize(source)?;
        let history = history.checked(&store)?;
        let mut state = Self::of(store, history);
        state.take_lineage();
        if let Err(problem) = state.check() {
            return Ok(Self::of(
                S::default(),
                state.history_with_lineage().of_invalid(&state.store, problem)?,
            ));
        }
        // Setting the form visits every key without changing any entry. That makes each map recompute which
        // of its values to hide from readers, which is not serialised (see `Tenant`).
        state.set_form(state.history.form.0);
        Ok(state)
    }
}

/// A map is serialised as a sequence of pairs, because formats such as JSON allow only strings as map keys.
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
