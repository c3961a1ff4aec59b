//! Decodes a value from a program that is not a member of the cluster.
//!
//! Postcard has no limits of its own. One byte for each level of a recursive type would overflow our stack, and
//! a few bytes can claim 2^64 elements that take no space. So [`Bounded`] sits between the format and the
//! type's `Deserialize`, and counts the levels and the elements.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use serde::de::{
    self, DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, MapAccess, SeqAccess, VariantAccess,
    Visitor,
};
use serde::{Deserialize, Serialize};

use super::{DecodeError, checked};

/// The deepest nesting. Each sequence, map, struct, enum and `Option` is a level, and so is the innermost value.
/// A level takes up to two in CBOR, and a snapshot that contains the value must stay below CBOR's 256.
const MAX_DEPTH: u8 = 64;
/// A struct takes no bytes of its own, so an ordinary value can have several elements for each byte.
const ELEMENTS_PER_BYTE: usize = 8;
const SPARE_ELEMENTS: usize = 4096;

/// Decodes CBOR, or postcard with a checksum. Both fail if `T` would lose or misread a part of the value. Plain
/// postcard cannot detect that, so we reject it.
pub(crate) fn decode<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    match bytes.split_first().ok_or(DecodeError::Truncated)? {
        (&checked::MARK, rest) => checked::decode_with(rest, decode_postcard),
        #[cfg(feature = "cbor")]
        (&super::cbor::MARK, rest) => super::cbor::decode(rest).map(|Shallow(value)| value),
        (&found, _) => Err(DecodeError::UnknownVersion { found }),
    }
}

fn decode_postcard<T: DeserializeOwned>(body: &[u8]) -> Result<T, DecodeError> {
    let mut format = postcard::Deserializer::from_bytes(body);
    let elements = body.len().saturating_mul(ELEMENTS_PER_BYTE).saturating_add(SPARE_ELEMENTS);
    let value = deserialize(&mut format, elements).map_err(|_| DecodeError::Malformed)?;
    match format.finalize().map_err(|_| DecodeError::Malformed)?.len() {
        0 => Ok(value),
        count => Err(DecodeError::TrailingBytes { count }),
    }
}

fn deserialize<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    format: D,
    mut elements: usize,
) -> Result<T, D::Error> {
    T::deserialize(Allowance { levels: MAX_DEPTH, elements: &mut elements }.around(format))
}

/// A value in CBOR. There each element takes a byte, so only the depth needs a limit.
#[cfg(feature = "cbor")]
#[derive(Serialize)]
#[serde(transparent)]
struct Shallow<T>(T);

#[cfg(feature = "cbor")]
impl<'de, T: Deserialize<'de>> Deserialize<'de> for Shallow<T> {
    fn deserialize<D: Deserializer<'de>>(format: D) -> Result<Self, D::Error> {
        deserialize(format, usize::MAX).map(Self)
    }
}

/// The levels that remain below this point of the value, and the elements that remain for all of it.
struct Allowance<'a> {
    levels: u8,
    elements: &'a mut usize,
}

impl<'a> Allowance<'a> {
    const fn around<T>(self, inner: T) -> Bounded<'a, T> {
        Bounded { inner, allowance: self }
    }

    fn descend<E: de::Error>(self) -> Result<Self, E> {
        let levels = self.levels.checked_sub(1).ok_or_else(|| E::custom("the value nests too deeply"))?;
        Ok(Self { levels, ..self })
    }

    #[inline]
    fn for_element<E: de::Error>(&mut self) -> Result<Allowance<'_>, E> {
        *self.elements = self.elements.checked_sub(1).ok_or_else(|| E::custom("too many elements"))?;
        Ok(Allowance { levels: self.levels, elements: self.elements })
    }
}

/// Wraps each of serde's objects, and passes the allowance on to the objects that it creates.
struct Bounded<'a, T> {
    inner: T,
    allowance: Allowance<'a>,
}

macro_rules! descend {
    ($($method:ident($($name:ident: $type:ty),*))*) => {$(
        #[inline]
        fn $method<V: Visitor<'de>>(self, $($name: $type,)* visitor: V) -> Result<V::Value, D::Error> {
            self.inner.$method($($name,)* self.allowance.descend::<D::Error>()?.around(visitor))
        }
    )*};
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Bounded<'_, D> {
    type Error = D::Error;

    descend! {
        deserialize_any() deserialize_ignored_any() deserialize_identifier()
        deserialize_bool() deserialize_char() deserialize_f32() deserialize_f64()
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128()
        deserialize_str() deserialize_string() deserialize_bytes() deserialize_byte_buf()
        deserialize_option() deserialize_unit() deserialize_seq() deserialize_map()
        deserialize_unit_struct(name: &'static str)
        deserialize_newtype_struct(name: &'static str)
        deserialize_tuple(length: usize)
        deserialize_tuple_struct(name: &'static str, length: usize)
        deserialize_struct(name: &'static str, fields: &'static [&'static str])
        deserialize_enum(name: &'static str, variants: &'static [&'static str])
    }

    fn is_human_readable(&self) -> bool {
        self.inner.is_human_readable()
    }
}

macro_rules! leaves {
    ($($method:ident($($type:ty)?))*) => {$(leaves!(@one $method $(value: $type)?);)*};
    (@one $method:ident $($value:ident: $type:ty)?) => {
        #[inline]
        fn $method<E: de::Error>(self, $($value: $type)?) -> Result<V::Value, E> {
            self.inner.$method($($value)?)
        }
    };
}

macro_rules! compounds {
    ($($method:ident($access:ident))*) => {$(
        #[inline]
        fn $method<A: $access<'de>>(self, access: A) -> Result<V::Value, A::Error> {
            self.inner.$method(self.allowance.around(access))
        }
    )*};
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Bounded<'_, V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.expecting(f)
    }

    leaves! {
        visit_none() visit_unit() visit_bool(bool) visit_char(char) visit_f32(f32) visit_f64(f64)
        visit_i8(i8) visit_i16(i16) visit_i32(i32) visit_i64(i64) visit_i128(i128)
        visit_u8(u8) visit_u16(u16) visit_u32(u32) visit_u64(u64) visit_u128(u128)
        visit_str(&str) visit_borrowed_str(&'de str) visit_string(String)
        visit_bytes(&[u8]) visit_borrowed_bytes(&'de [u8]) visit_byte_buf(Vec<u8>)
    }

    compounds! {
        visit_some(Deserializer) visit_newtype_struct(Deserializer)
        visit_seq(SeqAccess) visit_map(MapAccess) visit_enum(EnumAccess)
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Bounded<'_, S> {
    type Value = S::Value;

    #[inline]
    fn deserialize<D: Deserializer<'de>>(self, format: D) -> Result<S::Value, D::Error> {
        self.inner.deserialize(self.allowance.around(format))
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Bounded<'_, A> {
    type Error = A::Error;

    #[inline]
    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.inner.next_element_seed(self.allowance.for_element::<A::Error>()?.around(seed))
    }

    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint()
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Bounded<'_, A> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.inner.next_key_seed(self.allowance.for_element::<A::Error>()?.around(seed))
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.inner.next_value_seed(self.allowance.for_element::<A::Error>()?.around(seed))
    }

    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint()
    }
}

impl<'a, 'de, A: EnumAccess<'de>> EnumAccess<'de> for Bounded<'a, A> {
    type Error = A::Error;
    type Variant = Bounded<'a, A::Variant>;

    fn variant_seed<S: DeserializeSeed<'de>>(
        mut self,
        seed: S,
    ) -> Result<(S::Value, Self::Variant), A::Error> {
        let (name, variant) =
            self.inner.variant_seed(self.allowance.for_element::<A::Error>()?.around(seed))?;
        Ok((name, self.allowance.around(variant)))
    }
}

impl<'de, A: VariantAccess<'de>> VariantAccess<'de> for Bounded<'_, A> {
    type Error = A::Error;

    fn unit_variant(self) -> Result<(), A::Error> {
        self.inner.unit_variant()
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, A::Error> {
        self.inner.newtype_variant_seed(self.allowance.around(seed))
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, A::Error> {
        self.inner.tuple_variant(length, self.allowance.around(visitor))
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, A::Error> {
        self.inner.struct_variant(fields, self.allowance.around(visitor))
    }
}
