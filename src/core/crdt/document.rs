//! Records: structs of replicated fields, to which a later release can add more.
//!
//! A record is a map from field names to stores, all of which share the causal context of the enclosing
//! `Crdt`. A replica cannot just drop a field that it does not know: it would still have the field's events,
//! and an event without its entry tells other replicas that the entry was removed. So fields have an
//! [encoding](coding) that reveals their structure, and a replica keeps and joins unknown fields as [opaque]
//! stores.
//!
//! A *misfit* is a known field whose bytes do not decode, because they were written with another type. A
//! format may discard the reason of an error, and with it the name of the field. So a record keeps a misfit
//! among its unknown fields, and the enclosing state or delta reports it (see `serial.rs`). A record that is
//! decoded without a state or a delta fails instead (see `serial/lenient.rs`).

mod coding;
mod opaque;
mod runs;
mod unread;

use alloc::vec::Vec;
use core::ops::Deref;

use serde::ser::{SerializeMap, SerializeStruct};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};

use super::kernel::Part;
use super::packing::Form;
use super::serial::is_lenient;
use super::shape::{DOCUMENT, Misfit, is_walk, misfit};
use super::store::Derived;
use super::{Change, Collector, DotStore, Join, Keys, Plain, Refusal};
use crate::clock::{CausalContext, Dot};
use crate::durable::RecoverError;
pub use coding::{Coded, Reader, Writer};
use coding::{Coding, Tag};
use opaque::Unknown;
pub(super) use unread::Unread;

/// The fields of a [`Document`]. Only its derive implements this trait.
pub trait Fields: Clone + Default + PartialEq + 'static {
    /// An operation on one field.
    type Op;

    /// Sorted by name.
    #[doc(hidden)]
    const COLUMNS: &'static [&'static dyn Column<Self>];

    #[doc(hidden)]
    fn apply_to_field(&mut self, op: Self::Op, change: &mut Change<'_>) -> Result<Self, Refusal>;

    #[doc(hidden)]
    fn serialize_plain<M: SerializeMap>(&self, map: &mut M) -> Result<(), M::Error>;

    /// Serialises the stores of the fields that are not empty.
    #[doc(hidden)]
    fn serialize_stores<M: SerializeStruct>(&self, fields: &mut M) -> Result<(), M::Error>;
}

/// A record: a struct `T` whose fields are replicated types. Dereferences to `T`, to read it.
///
/// `#[derive(Fields)]` on a struct `Card` defines the operations `CardOp`, with one variant for each field. A field has a type of this
/// module, with keys and values that implement serde's traits. Records nest in maps and in other records. The struct has no
/// generic parameters.
///
/// ```
/// use quorate::clock::Epoch;
/// use quorate::crdt::{Crdt, Document, Fields, GCounter, LwwRegister, Replica};
/// use quorate::id::NodeId;
///
/// #[derive(Clone, Default, PartialEq, Fields)]
/// struct Card {
///     title: LwwRegister<String>,
///     votes: GCounter,
/// }
///
/// #[derive(Clone, Default, PartialEq, Fields)]
/// struct OlderCard {
///     title: LwwRegister<String>,
/// }
///
/// let mut card = Crdt::<Document<Card>>::default();
/// let mut replica = Replica::new(NodeId(1), Epoch(0x5eed));
/// let _ = card.apply_all(&mut replica, [CardOp::Title("Paint".into()), CardOp::Votes(2)])?;
///
/// let older = Crdt::<Document<OlderCard>>::from_saved(&card.save()?)?;
/// assert!(older.unknown_fields().eq(["votes"]));
/// assert_eq!(Crdt::<Document<Card>>::from_saved(&older.save()?)?.votes.value(), 2);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Changing the struct
/// The name identifies a field. **Add, reorder and delete fields freely.** A replica retains, joins and forwards the fields that it
/// does not know, and removes them when it removes the record from a map. It does not collect their tombstones.
///
/// **Append enum variants freely.** A replica also retains and forwards a value, a list item, a set element or a key that its type
/// rejects. Readers see it as absent, and [`has_unknown_values`](super::Crdt::has_unknown_values) reports it.
///
/// A renamed field is a new, empty one. A field keeps its type, and so do the values in it: a saved state, a store or a message
/// of anti-entropy that another type would misread is an error. Only an integer of 16 bits or more may become wider. The plain value in a register or a list is no record: to add fields to it, use `wire::SelfDescribing`.
///
/// A replica treats a wrapped value with a field that it lacks like an unknown variant. The wrapper also serves types that
/// postcard cannot read, such as `serde_json::Value`.
///
/// The check of the types that detects such a change does not grow with the data, unless a type is recursive.
/// It takes 22 bytes for a set of integers, and 59 for a map of records with two fields.
///
/// # Unknown values
/// A replica can overwrite a register with an unknown value, or remove the whole record. Its list indices count only the items
/// that it sees. But its `Push` appends behind the unknown items too, in time linear in their number, so a log retains its order.
///
/// Unknown values are retained only inside a `Document`, because only its encoding shows where such a value ends.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Document<T> {
    known: T,
    unknown: Unknown,
    form: Derived<Form>,
}

impl<T> Deref for Document<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.known
    }
}

impl<T> Document<T> {
    /// The names of the fields that have entries, but that `T` lacks: another release has written them.
    pub fn unknown_fields(&self) -> impl Iterator<Item = &str> {
        self.unknown.0.keys().filter_map(|name| str::from_utf8(name).ok())
    }
}

impl<T: Fields> Document<T> {
    /// The name of a field that we know, but could not decode.
    fn misfit(&self) -> Option<&'static str> {
        if self.unknown.0.is_empty() {
            return None;
        }
        let mut names = T::COLUMNS.iter().map(|column| column.name());
        names.find(|name| self.unknown.0.contains_key(name.as_bytes()))
    }
}

impl<T: Fields> DotStore for Document<T> {
    type Op = T::Op;

    /// Always true, because even a struct without lists may hold a list as an unknown field from another
    /// release.
    const HAS_LISTS: bool = true;

    fn has_counter() -> bool {
        T::COLUMNS.iter().any(|column| column.has_counter())
    }

    fn is_empty(&self) -> bool {
        T::COLUMNS.iter().all(|column| column.is_empty(self)) && self.unknown.0.is_empty()
    }

    fn is_vacant(&self) -> bool {
        T::COLUMNS.iter().all(|column| column.is_vacant(self)) && self.unknown.is_vacant()
    }

    fn apply(&mut self, op: T::Op, change: &mut Change<'_>) -> Result<Self, Refusal> {
        let known = self.known.apply_to_field(op, change)?;
        Ok(Self { known, unknown: Unknown::default(), form: Derived::default() })
    }

    fn clear(&mut self, change: &mut Change<'_>) -> Self {
        let mut known = T::default();
        T::COLUMNS.iter().for_each(|column| column.clear(&mut self.known, &mut known, change));
        Self { known, unknown: self.unknown.clear(change), form: Derived::default() }
    }

    fn join(&mut self, other: &Self, join: &Join<'_>) {
        T::COLUMNS.iter().for_each(|column| column.join(&mut self.known, other, join));
        self.unknown.join(&other.unknown, join);
        if join.search == Some(Part::Foreign) {
            self.unknown.clone_from(&other.unknown);
        }
        self.form.0 = join.form;
    }

    fn is_changed_by(&self, other: &Self, join: &Join<'_>) -> bool {
        T::COLUMNS.iter().any(|column| column.is_changed_by(self, other, join))
            || self.unknown.is_changed_by(&other.unknown, join)
    }

    fn dots(&self, dots: &mut Vec<Dot>) {
        T::COLUMNS.iter().for_each(|column| column.dots(self, dots));
        self.unknown.dots(dots);
        // Every decoded state and delta is checked for entries without an event, and no event has the number 0.
        // So this dot makes a misfit fail that check, without a further pass over the stores that have none.
        dots.extend(self.misfit().map(|_| Dot::default()));
    }

    fn collect(&mut self, collector: Collector<'_>, change: &mut Change<'_>) -> Option<Self> {
        let (mut delta, mut has_collected) = (Self::default(), false);
        for column in T::COLUMNS {
            has_collected |= column.collect(&mut self.known, &mut delta.known, collector, change);
        }
        has_collected.then_some(delta)
    }

    fn sum_entries(&mut self, ended: &CausalContext) {
        T::COLUMNS.iter().for_each(|column| column.sum_entries(&mut self.known, ended));
    }
}

/// The keys of a record are its field names. Changes to fields that `T` does not know are not reported.
impl<T: Fields> Keys for Document<T> {
    type Key = &'static str;

    fn changed_keys(&self, other: &Self, join: &Join<'_>) -> Vec<&'static str> {
        let changed = T::COLUMNS.iter().filter(|column| column.is_changed_by(self, other, join));
        changed.map(|column| column.name()).collect()
    }
}

impl<T: Fields> Plain for Document<T> {
    fn plain(&self) -> impl Serialize {
        struct Known<'a, T>(&'a T);

        impl<T: Fields> Serialize for Known<'_, T> {
            fn serialize<Sink: Serializer>(&self, sink: Sink) -> Result<Sink::Ok, Sink::Error> {
                let mut map = sink.serialize_map(Some(T::COLUMNS.len()))?;
                self.0.serialize_plain(&mut map)?;
                map.end()
            }
        }
        Known(&self.known)
    }
}

impl<T: Fields> Coded for Document<T> {
    fn write(&self, writer: &mut Writer) -> Coding {
        let mut unknown = self.unknown.0.iter().peekable();
        for column in T::COLUMNS {
            while let Some((name, field)) =
                unknown.next_if(|(name, _)| name.as_slice() < column.name().as_bytes())
            {
                writer.child(Tag::Field, name, field)?;
            }
            column.write(self, writer)?;
        }
        unknown.try_for_each(|(name, field)| writer.child(Tag::Field, name, field))
    }

    fn read(reader: &mut Reader<'_>) -> Coding<Self> {
        let mut document = Self::default();
        reader.children(Tag::Field, |name, reader| {
            if let Some(column) = T::COLUMNS.iter().find(|column| column.name().as_bytes() == name) {
                let start = reader.clone();
                if column.read(&mut document.known, reader).is_ok() {
                    return Ok(());
                }
                *reader = start;
            }
            document.unknown.read_field(name, reader)
        })?;
        Ok(document)
    }
}

/// A record is serialised as a sequence of bytes in every serde format. The bytes do not depend on which
/// fields `T` knows.
impl<T: Fields> Serialize for Document<T> {
    fn serialize<Sink: Serializer>(&self, sink: Sink) -> Result<Sink::Ok, Sink::Error> {
        if is_walk::<Sink>() {
            let mut fields = sink.serialize_struct(DOCUMENT, T::COLUMNS.len())?;
            self.known.serialize_stores(&mut fields)?;
            if let Some(name) = self.misfit() {
                fields.serialize_field(name, &Misfit)?;
            }
            return fields.end();
        }
        let plain = coding::encode(self).map_err(ser::Error::custom)?;
        let packed = self.form.0.packs_for(&sink).then(|| runs::pack(&plain)).flatten();
        packed.unwrap_or(plain).serialize(sink)
    }
}

impl<'de, T: Fields> Deserialize<'de> for Document<T> {
    fn deserialize<Source: Deserializer<'de>>(source: Source) -> Result<Self, Source::Error> {
        let (plain, form) = runs::unpack(Vec::deserialize(source)?).map_err(de::Error::custom)?;
        let document = Self { form: Derived(form), ..coding::decode(&plain).map_err(de::Error::custom)? };
        if !is_lenient::<Source>()
            && let Some(field) = misfit(&document)
        {
            return Err(de::Error::custom(RecoverError::ChangedType(field)));
        }
        Ok(document)
    }
}

/// One field of the struct `T`, whatever its type. Passes each call on to the field.
#[doc(hidden)]
pub trait Column<T> {
    fn name(&self) -> &'static str;
    fn has_counter(&self) -> bool;
    fn is_empty(&self, record: &T) -> bool;
    fn is_vacant(&self, record: &T) -> bool;
    fn clear(&self, record: &mut T, delta: &mut T, change: &mut Change<'_>);
    fn join(&self, record: &mut T, other: &T, join: &Join<'_>);
    fn is_changed_by(&self, record: &T, other: &T, join: &Join<'_>) -> bool;
    fn dots(&self, record: &T, dots: &mut Vec<Dot>);
    fn collect(
        &self,
        record: &mut T,
        delta: &mut T,
        collector: Collector<'_>,
        change: &mut Change<'_>,
    ) -> bool;
    fn sum_entries(&self, record: &mut T, ended: &CausalContext);
    fn write(&self, record: &T, writer: &mut Writer) -> Coding;
    fn read(&self, record: &mut T, reader: &mut Reader<'_>) -> Coding;
}

/// The field of type `S` in the struct `T`.
#[doc(hidden)]
#[derive(Debug)]
#[allow(clippy::exhaustive_structs, reason = "made by the derive")]
pub struct Accessor<T, S> {
    pub name: &'static str,
    pub get: fn(&T) -> &S,
    pub get_mut: fn(&mut T) -> &mut S,
}

impl<T, S: DotStore + Coded> Column<T> for Accessor<T, S> {
    fn name(&self) -> &'static str {
        self.name
    }

    fn has_counter(&self) -> bool {
        S::has_counter()
    }

    fn is_empty(&self, record: &T) -> bool {
        (self.get)(record).is_empty()
    }

    fn is_vacant(&self, record: &T) -> bool {
        (self.get)(record).is_vacant()
    }

    fn clear(&self, record: &mut T, delta: &mut T, change: &mut Change<'_>) {
        *(self.get_mut)(delta) = (self.get_mut)(record).clear(change);
    }

    fn join(&self, record: &mut T, other: &T, join: &Join<'_>) {
        (self.get_mut)(record).join((self.get)(other), join);
    }

    fn is_changed_by(&self, record: &T, other: &T, join: &Join<'_>) -> bool {
        (self.get)(record).is_changed_by((self.get)(other), join)
    }

    fn dots(&self, record: &T, dots: &mut Vec<Dot>) {
        (self.get)(record).dots(dots);
    }

    fn collect(
        &self,
        record: &mut T,
        delta: &mut T,
        collector: Collector<'_>,
        change: &mut Change<'_>,
    ) -> bool {
        let collected = (self.get_mut)(record).collect(collector, change);
        collected.map(|collected| *(self.get_mut)(delta) = collected).is_some()
    }

    fn sum_entries(&self, record: &mut T, ended: &CausalContext) {
        (self.get_mut)(record).sum_entries(ended);
    }

    fn write(&self, record: &T, writer: &mut Writer) -> Coding {
        writer.child(Tag::Field, self.name.as_bytes(), (self.get)(record))
    }

    fn read(&self, record: &mut T, reader: &mut Reader<'_>) -> Coding {
        reader.store().map(|field| *(self.get_mut)(record) = field)
    }
}
