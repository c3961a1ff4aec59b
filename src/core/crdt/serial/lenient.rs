//! Tells a `Document` that a state or a delta is decoding it.
//!
//! A `Document` that cannot decode one of its fields must normally fail, because the field would read as empty.
//! But a state or a delta needs it to succeed, and then reports the field by name (see `document.rs`). Serde has
//! no way to pass an option down through an application's types. So a state wraps its deserializer in
//! [`Lenient`], which changes nothing except the type that the `Document` sees.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess, VariantAccess,
    Visitor,
};

/// The structs that hold the application's plain values. A state does not look for misfits in those, so a
/// `Document` that is used as such a value has to fail by itself.
const VALUE_HOLDERS: [&str; 2] = ["Entries", "List"];

/// Wraps a value to decode it leniently. It also wraps each of serde's helpers on the way down to a `Document`.
pub(in crate::crdt) struct Lenient<T>(pub(in crate::crdt) T);

/// Whether `Source` is a [`Lenient`] deserializer.
#[cfg(feature = "derive")]
#[inline]
pub(in crate::crdt) fn is_lenient<Source>() -> bool {
    use core::any::type_name;

    type_name::<Lenient<()>>().strip_suffix("()>").is_some_and(|name| type_name::<Source>().starts_with(name))
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Lenient<T> {
    #[inline]
    fn deserialize<Source: Deserializer<'de>>(source: Source) -> Result<Self, Source::Error> {
        T::deserialize(Lenient(source)).map(Self)
    }
}

impl<'de, T: DeserializeSeed<'de>> DeserializeSeed<'de> for Lenient<T> {
    type Value = T::Value;

    #[inline]
    fn deserialize<Source: Deserializer<'de>>(self, source: Source) -> Result<T::Value, Source::Error> {
        self.0.deserialize(Lenient(source))
    }
}

/// Forwards methods of `Deserializer`, and passes their visitor through `$wrap`.
macro_rules! requests {
    ($wrap:path: $($method:ident($($argument:ident: $type:ty),*))*) => {$(
        #[inline]
        fn $method<V: Visitor<'de>>(self, $($argument: $type,)* visitor: V) -> Result<V::Value, T::Error> {
            self.0.$method($($argument,)* $wrap(visitor))
        }
    )*};
}

impl<'de, T: Deserializer<'de>> Deserializer<'de> for Lenient<T> {
    type Error = T::Error;

    requests! {
        core::convert::identity:
        deserialize_bool() deserialize_char() deserialize_f32() deserialize_f64()
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128()
        deserialize_str() deserialize_string() deserialize_bytes() deserialize_byte_buf()
        deserialize_unit() deserialize_unit_struct(name: &'static str)
        deserialize_identifier() deserialize_ignored_any()
    }

    requests! {
        Lenient:
        deserialize_any() deserialize_option() deserialize_seq() deserialize_map()
        deserialize_newtype_struct(name: &'static str)
        deserialize_tuple(len: usize) deserialize_tuple_struct(name: &'static str, len: usize)
        deserialize_enum(name: &'static str, variants: &'static [&'static str])
    }

    #[inline]
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, T::Error> {
        if VALUE_HOLDERS.contains(&name) {
            return self.0.deserialize_struct(name, fields, visitor);
        }
        self.0.deserialize_struct(name, fields, Lenient(visitor))
    }

    #[inline]
    fn is_human_readable(&self) -> bool {
        self.0.is_human_readable()
    }
}

/// Forwards the methods of `Visitor` for values that contain no others.
macro_rules! leaves {
    ($($method:ident($($value:ident: $type:ty)?))*) => {$(
        #[inline]
        fn $method<E: Error>(self $(, $value: $type)?) -> Result<T::Value, E> {
            self.0.$method($($value)?)
        }
    )*};
}

/// Forwards the methods of `Visitor` that decode further values.
macro_rules! branches {
    ($($method:ident($access:ident))*) => {$(
        #[inline]
        fn $method<A: $access<'de>>(self, access: A) -> Result<T::Value, A::Error> {
            self.0.$method(Lenient(access))
        }
    )*};
}

impl<'de, T: Visitor<'de>> Visitor<'de> for Lenient<T> {
    type Value = T::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(f)
    }

    leaves! {
        visit_bool(it: bool) visit_char(it: char) visit_f32(it: f32) visit_f64(it: f64)
        visit_i8(it: i8) visit_i16(it: i16) visit_i32(it: i32) visit_i64(it: i64) visit_i128(it: i128)
        visit_u8(it: u8) visit_u16(it: u16) visit_u32(it: u32) visit_u64(it: u64) visit_u128(it: u128)
        visit_str(it: &str) visit_borrowed_str(it: &'de str) visit_string(it: String)
        visit_bytes(it: &[u8]) visit_borrowed_bytes(it: &'de [u8]) visit_byte_buf(it: Vec<u8>)
        visit_none() visit_unit()
    }

    branches! {
        visit_some(Deserializer) visit_newtype_struct(Deserializer)
        visit_seq(SeqAccess) visit_map(MapAccess) visit_enum(EnumAccess)
    }
}

impl<'de, T: SeqAccess<'de>> SeqAccess<'de> for Lenient<T> {
    type Error = T::Error;

    #[inline]
    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, T::Error> {
        self.0.next_element_seed(Lenient(seed))
    }

    fn size_hint(&self) -> Option<usize> {
        self.0.size_hint()
    }
}

impl<'de, T: MapAccess<'de>> MapAccess<'de> for Lenient<T> {
    type Error = T::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, T::Error> {
        self.0.next_key_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, T::Error> {
        self.0.next_value_seed(Lenient(seed))
    }

    fn size_hint(&self) -> Option<usize> {
        self.0.size_hint()
    }
}

impl<'de, T: EnumAccess<'de>> EnumAccess<'de> for Lenient<T> {
    type Error = T::Error;
    type Variant = Lenient<T::Variant>;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self::Variant), T::Error> {
        self.0.variant_seed(seed).map(|(name, variant)| (name, Lenient(variant)))
    }
}

impl<'de, T: VariantAccess<'de>> VariantAccess<'de> for Lenient<T> {
    type Error = T::Error;

    fn unit_variant(self) -> Result<(), T::Error> {
        self.0.unit_variant()
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, T::Error> {
        self.0.newtype_variant_seed(Lenient(seed))
    }

    requests! { Lenient: tuple_variant(len: usize) struct_variant(fields: &'static [&'static str]) }
}
