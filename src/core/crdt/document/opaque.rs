//! Fields that this release does not know. Their keys and values stay encoded, but they are joined by the
//! same rules as in a replica that knows their types.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::convert::Infallible;

use super::coding::{Coded, Coding, Reader, Tag, Writer};
use crate::clock::Dot;
use crate::crdt::kernel::Part;
use crate::crdt::store::DotMap;
use crate::crdt::table::Table;
use crate::crdt::{Change, DotStore, Join, Refusal};

/// The unknown fields of a record, by name. Empty fields are not stored.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Unknown(pub(super) BTreeMap<Vec<u8>, Opaque>);

impl Unknown {
    pub(super) fn is_vacant(&self) -> bool {
        self.0.values().all(Opaque::is_vacant)
    }

    pub(super) fn clear(&mut self, change: &mut Change<'_>) -> Self {
        let deltas = self.0.iter_mut().map(|(name, field)| (name.clone(), field.clear(change)));
        let deltas = deltas.filter(|(_, delta)| !delta.is_empty()).collect();
        self.0.retain(|_, field| !field.is_empty());
        Self(deltas)
    }

    /// Visits our fields as well as the fields of `other`. A delta that only removes entries from a field
    /// encodes that field as empty, so the field is missing from `other`.
    pub(super) fn join(&mut self, other: &Self, join: &Join<'_>) {
        for name in other.0.keys() {
            self.0.entry(name.clone()).or_default();
        }
        self.0.retain(|name, field| {
            match other.0.get(name) {
                Some(theirs) => field.join(theirs, join),
                None => field.join(&Opaque::default(), join),
            }
            !field.is_empty()
        });
    }

    pub(super) fn is_changed_by(&self, other: &Self, join: &Join<'_>) -> bool {
        let only_there = other.0.keys().filter(|name| !self.0.contains_key(*name));
        self.0.keys().chain(only_there).any(|name| {
            let nothing = Opaque::default();
            self.0.get(name).unwrap_or(&nothing).is_changed_by(other.0.get(name).unwrap_or(&nothing), join)
        })
    }

    pub(super) fn dots(&self, dots: &mut Vec<Dot>) {
        self.0.values().for_each(|field| field.dots(dots));
    }

    pub(super) fn read_field(&mut self, name: &[u8], reader: &mut Reader<'_>) -> Coding {
        self.0.insert(name.into(), reader.store()?);
        Ok(())
    }
}

/// A store whose type we do not know, kept as the elements of its encoding (see `coding.rs`).
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Opaque(Box<Elements>);

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Elements {
    /// The entries tagged `Value` or `Total`.
    entries: Table<(Tag, Vec<u8>)>,
    places: Table<Vec<u8>>,
    keys: DotMap<Vec<u8>, Opaque>,
    fields: Unknown,
}

impl Opaque {
    pub(super) fn values(&self) -> impl Iterator<Item = (Dot, &[u8])> {
        self.0.entries.iter().map(|(dot, (_, value))| (dot, value.as_slice()))
    }

    pub(super) fn add_value(&mut self, dot: Dot, value: Vec<u8>) {
        self.0.entries.add(dot, (Tag::Value, value));
    }

    pub(super) fn add_key(&mut self, key: &[u8], store: Self) {
        self.0.keys.values.add(key.into(), store);
    }
}

impl DotStore for Opaque {
    type Op = Infallible;

    fn is_empty(&self) -> bool {
        let Elements { entries, places, keys, fields } = &*self.0;
        entries.is_empty() && places.is_empty() && keys.is_empty() && fields.0.is_empty()
    }

    fn is_vacant(&self) -> bool {
        self.0.entries.is_empty() && self.0.keys.is_vacant() && self.0.fields.is_vacant()
    }

    fn apply(&mut self, op: Infallible, _: &mut Change<'_>) -> Result<Self, Refusal> {
        match op {}
    }

    fn clear(&mut self, change: &mut Change<'_>) -> Self {
        Self(Box::new(Elements {
            entries: self.0.entries.clear(change),
            places: Table::default(),
            keys: self.0.keys.clear(change),
            fields: self.0.fields.clear(change),
        }))
    }

    fn join(&mut self, other: &Self, join: &Join<'_>) {
        // To find out whether a state contains a counter, `Crdt::has` joins it into an empty store with
        // `join.search` set, and each counter answers by copying itself. We do not know this field's type,
        // but an entry with `Tag::Total` may belong to a counter, so we answer in the same way.
        //
        // The answer decides which old epochs a replica drops when it merges a pruned state (see
        // `obsolete_epochs` in `sync/prune.rs`). A replica that knows the field's type and one that does not
        // must get the same answer, or they could diverge.
        //
        // We do not answer a search for `Part::ReturningCounter`. The application may have deleted the field
        // from its struct, and could then never remove the record.
        if join.search == Some(Part::Counter)
            && other.0.entries.iter().any(|(_, (tag, _))| *tag == Tag::Total)
        {
            return self.clone_from(other);
        }
        self.0.entries.join(&other.0.entries, join);
        self.0.places.join(&other.0.places, join);
        self.0.keys.join(&other.0.keys, join);
        self.0.fields.join(&other.0.fields, join);
    }

    fn is_changed_by(&self, other: &Self, join: &Join<'_>) -> bool {
        !self.0.entries.difference(&other.0.entries, join).is_empty()
            || !self.0.places.difference(&other.0.places, join).is_empty()
            || self.0.keys.is_changed_by(&other.0.keys, join)
            || self.0.fields.is_changed_by(&other.0.fields, join)
    }

    fn dots(&self, dots: &mut Vec<Dot>) {
        self.0.entries.dots(dots);
        self.0.places.dots(dots);
        self.0.keys.dots(dots);
        self.0.fields.dots(dots);
    }
}

impl Coded for Opaque {
    fn write(&self, writer: &mut Writer) -> Coding {
        let Elements { entries, places, keys, fields } = &*self.0;
        for kind in [Tag::Value, Tag::Total] {
            let mut entries = entries.iter().filter(|(_, (tag, _))| *tag == kind);
            entries.try_for_each(|(dot, (_, value))| writer.entry(kind, dot, value))?;
        }
        places.iter().try_for_each(|(dot, place)| writer.entry(Tag::Place, dot, place))?;
        keys.values.iter().try_for_each(|(key, store)| writer.child(Tag::Key, key, store))?;
        fields.0.iter().try_for_each(|(name, store)| writer.child(Tag::Field, name, store))
    }

    fn read(reader: &mut Reader<'_>) -> Coding<Self> {
        let mut store = Self::default();
        let Elements { entries, places, keys, fields } = &mut *store.0;
        // No store has both `Value` and `Total` entries, so read whichever kind is present.
        for tag in [Tag::Value, Tag::Total] {
            if entries.is_empty() {
                *entries = reader.entries(tag, |value| Ok((tag, value.into())))?;
            }
        }
        *places = reader.entries(Tag::Place, |place| Ok(place.into()))?;
        reader.children(Tag::Key, |key, reader| {
            reader.store().map(|value| keys.values.add(key.into(), value))
        })?;
        reader.children(Tag::Field, |name, reader| fields.read_field(name, reader))?;
        Ok(store)
    }
}
