//! Detects a change to the work's type (schema evolution) that would make stored, unfinished work decode to
//! wrong values.
//!
//! Work is stored as postcard, which omits names: the bytes of `{ account, cents }` also decode as
//! `{ cents, account }`. So each participant has a cell with the *shape* of its work: the field or variant
//! name at each position that stored values have used. That cell is persisted before the work. At startup we
//! decode the unfinished work with the current type, and compare the names that it uses with the stored
//! shape.
//!
//! | change | verdict |
//! |---|---|
//! | a field has moved; a variant has moved or is renamed; a number has another encoding | refused |
//! | a renamed field or type, a wider number, a variant at the end | accepted |
//! | swapped elements of one type in a tuple; work that an earlier release has stored | not detected |

use alloc::borrow::ToOwned;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use serde::ser::{self, Serializer};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::records::{AdapterCell, MISPLACED, Part, Stored};
use crate::commit::TxId;
use crate::commit::participant::{Cell, Entry};
use crate::config::{ConfigError, require};
use crate::durable::{DurableState, JOURNAL, RecoverError};

/// The most names that a shape records. Only a recursive type is likely to exceed this, and such a type is
/// not checked.
const NAMES_MAX: usize = 1024;
/// The pseudo-index under which we record how a primitive value (a number or a string) is encoded.
const LEAF: u32 = u32::MAX;

/// Why the unfinished work of a store cannot be continued.
#[derive(Debug)]
pub enum ShapeError {
    Store(RecoverError),
    /// The current type would decode the stored work to wrong values.
    Changed(ConfigError),
}

impl From<RecoverError> for ShapeError {
    fn from(error: RecoverError) -> Self {
        Self::Store(error)
    }
}

/// The field names, variant names and primitive encodings that stored work has used, by position.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Shape {
    /// For each position (the `path` of a [`Place`]), the indices and names of the fields or variants
    /// directly below it. A hand-written `Serialize` may use several names for one index.
    names: BTreeMap<u64, Vec<(u32, String)>>,
    /// Whether [`NAMES_MAX`] was exceeded. `names` is then left empty, because checking against an incomplete
    /// set could reject a type that has not changed.
    has_overflowed: bool,
}

impl Shape {
    /// Records `labels`, and returns whether that changed the shape.
    fn add(&mut self, labels: &BTreeSet<Label>) -> bool {
        if self.has_overflowed {
            return false;
        }
        let mut has_changed = false;
        for label in labels {
            let names = self.names.entry(label.parent).or_default();
            if !names.iter().any(|(index, name)| *index == label.index && name == label.name) {
                names.push((label.index, label.name.to_owned()));
                has_changed = true;
            }
        }
        if has_changed && self.names.values().map(Vec::len).sum::<usize>() > NAMES_MAX {
            *self = Self { names: BTreeMap::new(), has_overflowed: true };
        }
        has_changed
    }

    /// Checks `label` against the stored shape. If its position was stored with an incompatible meaning,
    /// returns the name that was stored there.
    fn conflict(&self, label: &Label) -> Option<&str> {
        let siblings = self.names.get(&label.parent)?;
        let mut stored = siblings.iter().filter(|(index, _)| *index == label.index).map(|(_, name)| name);
        // Serializing a struct records all its fields, so a field name that we have never seen is a harmless
        // rename. An enum records only the variants in use, so an unseen name may be a new variant that has
        // shifted the others.
        let is_renamed = label.is_field && siblings.iter().all(|(_, name)| name != label.name);
        if is_renamed || stored.clone().any(|name| name == label.name) {
            return None;
        }
        stored.next().map(String::as_str)
    }
}

/// Tracks the field and variant names that a running participant's work (the application's payload of a
/// transaction) has used, and whether this [`Shape`] has been persisted. After a restart, the stored shape
/// reveals an incompatible change to the work's type.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct ShapeTracker {
    shape: Shape,
    is_persisted: bool,
}

impl ShapeTracker {
    /// Checks the unfinished work in `journal` against the stored shape. The new tracker covers only that
    /// work, so that finished transactions no longer restrict changes to the type.
    pub(super) fn recover<W: Serialize, V, E>(
        journal: &Part<'_, Stored<V, AdapterCell>, E, Cell, Entry<W>>,
        has_unfinished: bool,
    ) -> Result<Self, ShapeError> {
        let stored = match journal.store.cell(journal.slot.shape_cell())? {
            Some(Stored::Adapter(AdapterCell::Shape(shape))) => shape,
            Some(_) => return Err(MISPLACED.into()),
            None => Shape::default(),
        };
        let mut unfinished = BTreeMap::new();
        if has_unfinished {
            journal.entries(JOURNAL, 0, &mut |_, entry| {
                match entry {
                    Entry::Prepared { tx, work, .. } | Entry::Decided { tx, work: Some(work), .. } => {
                        unfinished.insert(tx, work)
                    }
                    // The transaction has finished, or needs no work to finish. That includes `Preparing`,
                    // which is aborted at startup without passing its work to a resource.
                    entry => unfinished.remove(&entry.tx()),
                };
                true
            })?;
        }
        let mut shape = Shape::default();
        for (tx, work) in unfinished {
            let labels = labels(&work);
            require_same(&stored, &labels, tx).map_err(ShapeError::Changed)?;
            shape.add(&labels);
        }
        Ok(Self { is_persisted: shape == stored, shape })
    }

    /// Adds the names that `work` uses. If the stored shape is now out of date, returns the cell that must be
    /// persisted before the work.
    pub(super) fn note(&mut self, work: &impl Serialize) -> Option<AdapterCell> {
        let has_changed = self.shape.add(&labels(work));
        let was_persisted = core::mem::replace(&mut self.is_persisted, true);
        (has_changed || !was_persisted).then(|| AdapterCell::Shape(self.shape.clone()))
    }
}

fn require_same(stored: &Shape, labels: &BTreeSet<Label>, tx: TxId) -> Result<(), ConfigError> {
    for label in labels {
        let conflict = stored.conflict(label);
        require!(
            conflict.is_none(),
            "work",
            "of the unfinished transaction {tx} has `{}` where this type has `{}`: finish it with the program that stored it",
            conflict.unwrap_or_default(),
            label.name
        );
    }
    Ok(())
}

/// One name in a serialized value (of a field, a variant, or a primitive's encoding), and its position.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Label {
    parent: u64,
    index: u32,
    name: &'static str,
    is_field: bool,
}

#[derive(Default)]
struct Labels {
    all: BTreeSet<Label>,
    /// The label added last. Elements of a sequence of numbers all have the same label, so this saves a set
    /// lookup for each.
    last: Option<Label>,
}

fn labels(work: &impl Serialize) -> BTreeSet<Label> {
    let mut labels = Labels::default();
    // We can ignore the error, because work that fails to serialize is never stored.
    let _ = work.serialize(Place { path: 0, labels: &mut labels });
    labels.all
}

/// A position within a value. It is also a `Serializer` that collects the labels of everything at and below
/// that position.
struct Place<'a> {
    /// A hash of the field and variant indices that lead to this position. It is stored on disk, so the hash
    /// function must never change.
    path: u64,
    labels: &'a mut Labels,
}

impl<'a> Place<'a> {
    fn label(&mut self, index: u32, name: &'static str, is_field: bool) {
        let label = Label { parent: self.path, index, name, is_field };
        if self.labels.last.replace(label) != Some(label) {
            self.labels.all.insert(label);
        }
    }

    fn child_path(&self, index: u32) -> u64 {
        xxh3_64_with_seed(&index.to_le_bytes(), self.path)
    }

    fn child(self, index: u32) -> Self {
        Self { path: self.child_path(index), labels: self.labels }
    }

    fn variant(mut self, index: u32, name: &'static str) -> Self {
        self.label(index, name, false);
        self.child(index)
    }

    const fn fields(self) -> Result<Fields<'a>, fmt::Error> {
        Ok(Fields { place: self, next: 0 })
    }

    fn visit<T: Serialize + ?Sized>(&mut self, path: u64, value: &T) -> fmt::Result {
        value.serialize(Place { path, labels: self.labels })
    }
}

/// Implements the `Serializer` methods for primitives. Types that share a name in the list are
/// interchangeable: each decodes the other's bytes to the same value, or fails.
macro_rules! leaves {
    ($($name:literal: $($method:ident($type:ty)),+;)+) => {$($(
        fn $method(mut self, _: $type) -> fmt::Result {
            self.label(LEAF, $name, false);
            Ok(())
        }
    )+)+};
}

impl<'a> Serializer for Place<'a> {
    type Ok = ();
    type Error = fmt::Error;
    type SerializeSeq = Self;
    type SerializeMap = Self;
    type SerializeTuple = Fields<'a>;
    type SerializeTupleStruct = Fields<'a>;
    type SerializeTupleVariant = Fields<'a>;
    type SerializeStruct = Fields<'a>;
    type SerializeStructVariant = Fields<'a>;

    leaves! {
        "unsigned": serialize_bool(bool), serialize_u8(u8), serialize_u16(u16), serialize_u32(u32);
        "unsigned": serialize_u64(u64), serialize_u128(u128);
        "signed": serialize_i16(i16), serialize_i32(i32), serialize_i64(i64), serialize_i128(i128);
        "i8": serialize_i8(i8);
        "f32": serialize_f32(f32);
        "f64": serialize_f64(f64);
        "bytes": serialize_char(char), serialize_str(&str), serialize_bytes(&[u8]);
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    fn serialize_none(self) -> fmt::Result {
        Ok(())
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> fmt::Result {
        value.serialize(self.child(0))
    }

    fn serialize_unit(self) -> fmt::Result {
        Ok(())
    }

    fn serialize_unit_struct(self, _: &str) -> fmt::Result {
        Ok(())
    }

    fn serialize_unit_variant(mut self, _: &str, index: u32, name: &'static str) -> fmt::Result {
        self.label(index, name, false);
        Ok(())
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &str, value: &T) -> fmt::Result {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &str,
        index: u32,
        name: &'static str,
        value: &T,
    ) -> fmt::Result {
        value.serialize(self.variant(index, name))
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Self, fmt::Error> {
        Ok(self.child(0))
    }

    /// A map is encoded as a sequence of pairs.
    fn serialize_map(self, _: Option<usize>) -> Result<Self, fmt::Error> {
        Ok(self.child(0))
    }

    fn serialize_tuple(self, _: usize) -> Result<Fields<'a>, fmt::Error> {
        self.fields()
    }

    fn serialize_tuple_struct(self, _: &str, _: usize) -> Result<Fields<'a>, fmt::Error> {
        self.fields()
    }

    fn serialize_struct(self, _: &str, _: usize) -> Result<Fields<'a>, fmt::Error> {
        self.fields()
    }

    fn serialize_tuple_variant(
        self,
        _: &str,
        index: u32,
        name: &'static str,
        _: usize,
    ) -> Result<Fields<'a>, fmt::Error> {
        self.variant(index, name).fields()
    }

    fn serialize_struct_variant(
        self,
        _: &str,
        index: u32,
        name: &'static str,
        _: usize,
    ) -> Result<Fields<'a>, fmt::Error> {
        self.variant(index, name).fields()
    }
}

impl ser::SerializeSeq for Place<'_> {
    type Ok = ();
    type Error = fmt::Error;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> fmt::Result {
        self.visit(self.path, value)
    }

    fn end(self) -> fmt::Result {
        Ok(())
    }
}

impl ser::SerializeMap for Place<'_> {
    type Ok = ();
    type Error = fmt::Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> fmt::Result {
        self.visit(self.child_path(0), key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> fmt::Result {
        self.visit(self.child_path(1), value)
    }

    fn end(self) -> fmt::Result {
        Ok(())
    }
}

/// Serializes the fields of a tuple or a struct. `next` is the index of the next field.
struct Fields<'a> {
    place: Place<'a>,
    next: u32,
}

macro_rules! compounds {
    ($($trait:ident::$method:ident($($name:ident)?);)+) => {$(
        impl ser::$trait for Fields<'_> {
            type Ok = ();
            type Error = fmt::Error;

            fn $method<T: Serialize + ?Sized>(&mut self, $($name: &'static str,)? value: &T) -> fmt::Result {
                $(self.place.label(self.next, $name, true);)?
                let path = self.place.child_path(self.next);
                self.next = self.next.saturating_add(1);
                self.place.visit(path, value)
            }

            fn end(self) -> fmt::Result {
                Ok(())
            }
        }
    )+};
}

compounds! {
    SerializeTuple::serialize_element();
    SerializeTupleStruct::serialize_field();
    SerializeTupleVariant::serialize_field();
    SerializeStruct::serialize_field(name);
    SerializeStructVariant::serialize_field(name);
}
