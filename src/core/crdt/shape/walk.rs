//! Computes the shape of a store, with a serializer that ignores the content of values.
//!
//! Shapes are stored and sent, so neither the hashes nor the labels may change. The same holds for what our
//! own stores show to this serializer.

use core::any::type_name;
use core::fmt;

use serde::ser::{self, Serialize, Serializer};

use super::{Check, Name, Node, Shape, VARIES};

/// The name under which a `Document` shows its fields. No Rust type has this name.
pub(in crate::crdt) const DOCUMENT: &str = "quorate document";

const MISFIT: &str = "quorate misfit";

/// What a `Document` shows for a field whose bytes it could not decode (see `document.rs`).
#[cfg(feature = "derive")]
pub(in crate::crdt) struct Misfit;

#[cfg(feature = "derive")]
impl Serialize for Misfit {
    fn serialize<Sink: Serializer>(&self, sink: Sink) -> Result<Sink::Ok, Sink::Error> {
        sink.serialize_unit_struct(MISFIT)
    }
}

/// The name of a field of `store` whose bytes did not decode, if there is one.
pub(in crate::crdt) fn misfit(store: &impl Serialize) -> Option<&'static str> {
    Walker::through(store).ok()?.misfit
}

/// Whether `Sink` computes a shape. A store then shows its keys and values without their dots, and a
/// `Document` shows its fields instead of its bytes. Serde has no other way to tell a value who asks.
#[inline]
pub(in crate::crdt) fn is_walk<Sink: Serializer>() -> bool {
    type_name::<Sink::Error>() == type_name::<Unwalkable>()
}

/// The `Serialize` of a key or a value has failed.
#[derive(Debug)]
pub(in crate::crdt) struct Unwalkable;

impl fmt::Display for Unwalkable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a key or a value cannot be serialised")
    }
}

impl core::error::Error for Unwalkable {}

impl ser::Error for Unwalkable {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self
    }
}

type Walked<T = ()> = Result<T, Unwalkable>;

impl Shape {
    fn of(store: &impl Serialize) -> Walked<Self> {
        Walker::through(store).map(|walker| walker.shape)
    }

    /// The shape to write with `store`, given this one for the parts that we cannot read.
    pub(in crate::crdt) fn extended_by(&self, store: &impl Serialize) -> Walked<Self> {
        let own = Self::of(store)?;
        if self.nodes.is_empty() {
            return Ok(own);
        }
        let mut shape = self.clone();
        shape.add_nodes(&own, |_, own| own);
        Ok(shape)
    }

    /// Compares this shape with that of the `store` that was decoded with it.
    pub(in crate::crdt) fn check(self, store: &impl Serialize) -> Walked<Check> {
        Ok(Check::Read { fit: Self::of(store)?.fit(&self), written: self })
    }
}

/// What serde shows at one point of a value. Integers of more than one byte have the same encoding in every
/// width, so a field may become wider.
#[derive(Clone, Copy)]
enum Kind {
    Bool = 1,
    U8,
    I8,
    Unsigned,
    Signed,
    F32,
    F64,
    Char,
    Text,
    Bytes,
    Option,
    Sequence,
    Map,
    Enum,
    Compound,
    Document,
}

struct Walker {
    shape: Shape,
    part: Segment,
    misfit: Option<&'static str>,
}

/// The part of a value that belongs to one node, while we hash it.
#[derive(Clone, Copy, Default)]
struct Segment {
    /// The index of the node, plus 1.
    node: usize,
    /// Whether this is the first value that reaches the node.
    is_first: bool,
    hash: u64,
    /// How many options, sequences, enums and documents we have passed in this part.
    branches: u32,
}

#[inline]
const fn mix(hash: u64, word: u64) -> u64 {
    let hash = (hash ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    hash ^ (hash >> 32)
}

#[inline]
fn mix_name(hash: u64, name: &str) -> u64 {
    let word = |bytes: &[u8]| bytes.iter().fold(0, |word, byte| word << 8 | u64::from(*byte));
    name.as_bytes().chunks(8).map(word).fold(mix(hash, name.len() as u64), mix)
}

#[inline]
const fn shortened(hash: u64) -> [u8; 4] {
    let [first, second, third, fourth, ..] = hash.to_le_bytes();
    [first, second, third, fourth]
}

/// A different label for each pair of numbers, and a small one for small numbers (Cantor's pairing).
#[inline]
const fn label(branch: u32, variant: u32) -> u32 {
    let sum = branch.wrapping_add(variant);
    (sum.wrapping_mul(sum.wrapping_add(1)) / 2).wrapping_add(variant)
}

impl Walker {
    fn through(store: &impl Serialize) -> Walked<Self> {
        let mut walker = Self { shape: Shape::default(), part: Segment::default(), misfit: None };
        walker.within(0, None, |walker| store.serialize(walker))?;
        Ok(walker)
    }

    #[inline]
    const fn note(&mut self, kind: Kind) {
        self.part.hash = mix(self.part.hash, kind as u64);
    }

    #[inline]
    fn note_name(&mut self, name: &str) {
        self.part.hash = mix_name(self.part.hash, name);
    }

    /// Notes a point at which values can differ, and returns its number within the current part.
    #[inline]
    const fn branch(&mut self, kind: Kind) -> u32 {
        self.note(kind);
        self.part.branches = self.part.branches.wrapping_add(1);
        self.part.branches.wrapping_sub(1)
    }

    /// An empty part for a child of the current node. `field` is set if the child is a field of a `Document`.
    fn child(&mut self, label: u32, field: Option<&'static str>) -> Segment {
        let parent = self.part.node;
        let outer = parent.checked_sub(1).map(|index| self.shape.nodes[index].field);
        let field = field.map(Name).or(outer).unwrap_or_default();
        let count = self.shape.nodes.len();
        let index = self.shape.index_of(Node { parent, label, hash: VARIES, field });
        Segment { node: index + 1, is_first: index == count, hash: 0, branches: 0 }
    }

    /// Records the hash of the current part in its node, and returns to the part `outer`.
    #[inline]
    fn leave(&mut self, outer: Segment) {
        let hash = shortened(self.part.hash);
        let node = &mut self.shape.nodes[self.part.node - 1];
        node.hash = if self.part.is_first || node.hash == hash { hash } else { VARIES };
        self.part = outer;
    }

    fn within(
        &mut self,
        label: u32,
        field: Option<&'static str>,
        walk: impl FnOnce(&mut Self) -> Walked,
    ) -> Walked {
        let outer = self.part;
        self.part = self.child(label, field);
        walk(self)?;
        self.leave(outer);
        Ok(())
    }

    fn compound(&mut self, len: usize) -> Members<'_> {
        self.note(Kind::Compound);
        self.part.hash = mix(self.part.hash, len as u64);
        Members { walker: self, outer: None, document: None }
    }

    fn variant(&mut self, index: u32, name: &str, len: usize) -> Members<'_> {
        let label = label(self.branch(Kind::Enum), index);
        let outer = self.part;
        self.part = self.child(label, None);
        self.note_name(name);
        Members { outer: Some(outer), ..self.compound(len) }
    }
}

macro_rules! leaves {
    ($($kind:ident: $($method:ident $type:ty),*;)*) => {$($(
        #[inline]
        fn $method(self, _: $type) -> Walked {
            self.note(Kind::$kind);
            Ok(())
        }
    )*)*};
}

impl<'a> Serializer for &'a mut Walker {
    type Ok = ();
    type Error = Unwalkable;
    type SerializeSeq = Repeated<'a>;
    type SerializeMap = Repeated<'a>;
    type SerializeTuple = Members<'a>;
    type SerializeTupleStruct = Members<'a>;
    type SerializeTupleVariant = Members<'a>;
    type SerializeStruct = Members<'a>;
    type SerializeStructVariant = Members<'a>;

    leaves! {
        Bool: serialize_bool bool;
        U8: serialize_u8 u8;
        I8: serialize_i8 i8;
        Unsigned: serialize_u16 u16, serialize_u32 u32, serialize_u64 u64, serialize_u128 u128;
        Signed: serialize_i16 i16, serialize_i32 i32, serialize_i64 i64, serialize_i128 i128;
        F32: serialize_f32 f32;
        F64: serialize_f64 f64;
        Char: serialize_char char;
        Text: serialize_str &str;
        Bytes: serialize_bytes &[u8];
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    fn serialize_unit(self) -> Walked {
        self.compound(0).finish()
    }

    fn serialize_unit_struct(self, name: &str) -> Walked {
        if name == MISFIT {
            self.misfit = Some(self.shape.nodes[self.part.node - 1].field.0);
        }
        self.serialize_unit()
    }

    fn serialize_none(self) -> Walked {
        self.branch(Kind::Option);
        Ok(())
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Walked {
        let label = label(self.branch(Kind::Option), 0);
        self.within(label, None, |walker| value.serialize(walker))
    }

    /// An application may rename its types, and wrap a value in a newtype. But our replicated types differ in
    /// what their entries mean, even where they encode them alike.
    #[inline]
    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, name: &str, value: &T) -> Walked {
        let is_replicated = matches!(
            name,
            "AddWinsSet"
                | "RemoveWinsSet"
                | "LwwSet"
                | "GSet"
                | "TwoPhaseSet"
                | "EnableWinsFlag"
                | "DisableWinsFlag"
                | "GCounter"
                | "PnCounter"
                | "BoundedCounter"
                | "MvRegister"
                | "LwwRegister"
                | "MinRegister"
                | "MaxRegister"
                | "OrMap"
                | "LwwMap"
                | "RecordMap"
        );
        if is_replicated {
            self.note_name(name);
        }
        value.serialize(self)
    }

    fn serialize_unit_variant(self, _: &str, index: u32, variant: &str) -> Walked {
        self.variant(index, variant, 0).finish()
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &str,
        index: u32,
        variant: &str,
        value: &T,
    ) -> Walked {
        let members = self.variant(index, variant, 1);
        value.serialize(&mut *members.walker)?;
        members.finish()
    }

    fn serialize_seq(self, _: Option<usize>) -> Walked<Repeated<'a>> {
        Ok(Repeated { branch: self.branch(Kind::Sequence), walker: self, parts: [None; 2] })
    }

    fn serialize_map(self, _: Option<usize>) -> Walked<Repeated<'a>> {
        Ok(Repeated { branch: self.branch(Kind::Map), walker: self, parts: [None; 2] })
    }

    fn serialize_tuple(self, len: usize) -> Walked<Members<'a>> {
        Ok(self.compound(len))
    }

    fn serialize_tuple_struct(self, _: &str, len: usize) -> Walked<Members<'a>> {
        Ok(self.compound(len))
    }

    fn serialize_struct(self, name: &str, len: usize) -> Walked<Members<'a>> {
        if name == DOCUMENT {
            return Ok(Members { document: Some(self.branch(Kind::Document)), walker: self, outer: None });
        }
        Ok(self.compound(len))
    }

    fn serialize_tuple_variant(self, _: &str, index: u32, variant: &str, len: usize) -> Walked<Members<'a>> {
        Ok(self.variant(index, variant, len))
    }

    fn serialize_struct_variant(self, _: &str, index: u32, variant: &str, len: usize) -> Walked<Members<'a>> {
        Ok(self.variant(index, variant, len))
    }
}

/// The fields of a tuple, a struct, a variant or a `Document`.
struct Members<'a> {
    walker: &'a mut Walker,
    /// For a variant, the part to return to.
    outer: Option<Segment>,
    /// For a `Document`, the number of its branch.
    document: Option<u32>,
}

impl Members<'_> {
    #[inline]
    fn named<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Walked {
        let Some(branch) = self.document else {
            self.walker.note_name(name);
            return value.serialize(&mut *self.walker);
        };
        let label = u32::from_le_bytes(shortened(mix_name(branch.into(), name)));
        self.walker.within(label, Some(name), |walker| value.serialize(walker))
    }

    #[inline]
    #[allow(clippy::unnecessary_wraps, reason = "the result of serde's `end`")]
    fn finish(self) -> Walked {
        if let Some(outer) = self.outer {
            self.walker.leave(outer);
        }
        Ok(())
    }
}

macro_rules! members {
    ($($trait:ident::$method:ident($members:ident, $value:ident $(, $name:ident)?) => $walk:expr;)*) => {$(
        impl ser::$trait for Members<'_> {
            type Ok = ();
            type Error = Unwalkable;

            #[inline]
            fn $method<T: Serialize + ?Sized>(&mut self, $($name: &'static str,)? $value: &T) -> Walked {
                let $members = self;
                $walk
            }

            fn end(self) -> Walked {
                self.finish()
            }
        }
    )*};
}

members! {
    SerializeTuple::serialize_element(members, value) => value.serialize(&mut *members.walker);
    SerializeTupleStruct::serialize_field(members, value) => value.serialize(&mut *members.walker);
    SerializeTupleVariant::serialize_field(members, value) => value.serialize(&mut *members.walker);
    SerializeStruct::serialize_field(members, value, name) => members.named(name, value);
    SerializeStructVariant::serialize_field(members, value, name) => members.named(name, value);
}

/// The elements of a sequence, or the keys and the values of a map.
struct Repeated<'a> {
    walker: &'a mut Walker,
    branch: u32,
    /// The empty parts for the elements or keys, and for the values, so that we look each node up only once.
    parts: [Option<Segment>; 2],
}

impl Repeated<'_> {
    #[inline]
    fn add<T: Serialize + ?Sized>(&mut self, is_value: bool, value: &T) -> Walked {
        let outer = self.walker.part;
        let cached = &mut self.parts[usize::from(is_value)];
        let part = cached.unwrap_or_else(|| self.walker.child(label(self.branch, is_value.into()), None));
        *cached = Some(Segment { is_first: false, ..part });
        self.walker.part = part;
        value.serialize(&mut *self.walker)?;
        self.walker.leave(outer);
        Ok(())
    }
}

impl ser::SerializeSeq for Repeated<'_> {
    type Ok = ();
    type Error = Unwalkable;

    #[inline]
    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Walked {
        self.add(false, value)
    }

    fn end(self) -> Walked {
        Ok(())
    }
}

impl ser::SerializeMap for Repeated<'_> {
    type Ok = ();
    type Error = Unwalkable;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Walked {
        self.add(false, key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Walked {
        self.add(true, value)
    }

    fn end(self) -> Walked {
        Ok(())
    }
}
