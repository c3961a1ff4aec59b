//! The hash of a state machine's responses, which replicas compare if it has no digest of its own.
//!
//! A false alarm takes a healthy node out of service, so the hash ignores whatever may differ between correct
//! replicas:
//! - **All order**, even within a tuple or a string. A response may list the contents of a `HashMap`, and each
//!   process iterates over that in another order.
//! - **Floating-point numbers**, because a sum over a `HashMap` is rounded differently in each order.
//! - **The names of types and fields, the widths of numbers, and the positions of variants**, because a new
//!   release may change those while its peers still run the old one.
//! - **Whatever is zero, false, empty or `None`**, so that a new release may add a field with such a default.
//!
//! Replicas of different releases compare these hashes and store them, so the algorithm must never change.

use core::fmt::Error;

use serde::ser::{self, Serializer};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The highest 16 bits of each digest that is made from responses. If a digest of the application has these
/// bits by chance, that one comparison may be skipped.
const TAG: u64 = 0x7e59;
const TAG_SHIFT: u32 = 48;

/// The hash of one response, or of a series of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ResponseHash(u64);

impl ResponseHash {
    /// The hash of no responses.
    pub(crate) const EMPTY: Self = Self(0);

    /// The hash of `response`. All responses whose `Serialize` fails have the same one.
    pub fn of(response: &impl Serialize) -> Self {
        Self(response.serialize(Outline).unwrap_or(0))
    }

    pub(crate) fn followed_by(self, next: Self) -> Self {
        Self(xxh3_64_with_seed(&next.0.to_le_bytes(), self.0))
    }

    pub(crate) const fn digest(self) -> u64 {
        TAG << TAG_SHIFT | self.0 >> (u64::BITS - TAG_SHIFT)
    }

    /// Whether `digest` was made from responses, and not by the application.
    pub(super) const fn is_digest(digest: u64) -> bool {
        digest >> TAG_SHIFT == TAG
    }
}

/// Scatters the bits of `value`, so that sums of the results rarely collide. Zero stays zero.
#[inline]
const fn scatter(value: u64) -> u64 {
    let spread = (value ^ value >> 32).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (spread ^ spread >> 29).wrapping_mul(0xd6e8_feb8_6659_fd93).rotate_left(31)
}

/// A serializer that returns the hash of a value.
struct Outline;

/// Adds up the hashes of the parts of a value. A sum does not depend on their order.
struct Sum {
    sum: u64,
    /// The hash of the latest key of a map.
    key: u64,
}

impl Sum {
    const EMPTY: Self = Self { sum: 0, key: 0 };

    #[inline]
    fn of_variant(name: &str) -> Self {
        Self { sum: xxh3_64(name.as_bytes()), ..Self::EMPTY }
    }

    #[inline]
    fn add<T: Serialize + ?Sized>(&mut self, part: &T) -> Result<(), Error> {
        self.sum = self.sum.wrapping_add(part.serialize(Outline)?);
        Ok(())
    }

    #[inline]
    const fn finish(self) -> Result<u64, Error> {
        Ok(scatter(self.sum))
    }
}

macro_rules! widened {
    ($widest:ident: $($method:ident $type:ty),*) => {$(
        #[inline]
        fn $method(self, number: $type) -> Result<u64, Error> {
            self.$widest(number.into())
        }
    )*};
}

impl Serializer for Outline {
    type Ok = u64;
    type Error = Error;
    type SerializeSeq = Sum;
    type SerializeTuple = Sum;
    type SerializeTupleStruct = Sum;
    type SerializeTupleVariant = Sum;
    type SerializeMap = Sum;
    type SerializeStruct = Sum;
    type SerializeStructVariant = Sum;

    widened!(serialize_u128: serialize_u8 u8, serialize_u16 u16, serialize_u32 u32, serialize_u64 u64);
    widened!(serialize_u128: serialize_bool bool, serialize_char char);
    widened!(serialize_i128: serialize_i8 i8, serialize_i16 i16, serialize_i32 i32, serialize_i64 i64);

    fn is_human_readable(&self) -> bool {
        false
    }

    #[inline]
    #[allow(clippy::cast_possible_truncation, reason = "both halves are hashed")]
    fn serialize_u128(self, number: u128) -> Result<u64, Error> {
        Ok(scatter(number as u64 ^ scatter((number >> 64) as u64)))
    }

    #[inline]
    fn serialize_i128(self, number: i128) -> Result<u64, Error> {
        self.serialize_u128(number.cast_unsigned())
    }

    fn serialize_f32(self, _: f32) -> Result<u64, Error> {
        Ok(0)
    }

    fn serialize_f64(self, _: f64) -> Result<u64, Error> {
        Ok(0)
    }

    fn serialize_str(self, text: &str) -> Result<u64, Error> {
        self.serialize_bytes(text.as_bytes())
    }

    fn serialize_bytes(self, bytes: &[u8]) -> Result<u64, Error> {
        self.collect_seq(bytes)
    }

    fn serialize_none(self) -> Result<u64, Error> {
        Ok(0)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<u64, Error> {
        self.serialize_newtype_variant("Option", 1, "Some", value)
    }

    fn serialize_unit(self) -> Result<u64, Error> {
        Ok(0)
    }

    fn serialize_unit_struct(self, _: &str) -> Result<u64, Error> {
        Ok(0)
    }

    fn serialize_unit_variant(self, _: &str, _: u32, variant: &str) -> Result<u64, Error> {
        Sum::of_variant(variant).finish()
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &str, value: &T) -> Result<u64, Error> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &str,
        _: u32,
        variant: &str,
        value: &T,
    ) -> Result<u64, Error> {
        let mut sum = Sum::of_variant(variant);
        sum.add(value)?;
        sum.finish()
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Sum, Error> {
        Ok(Sum::EMPTY)
    }

    fn serialize_tuple(self, _: usize) -> Result<Sum, Error> {
        Ok(Sum::EMPTY)
    }

    fn serialize_tuple_struct(self, _: &str, _: usize) -> Result<Sum, Error> {
        Ok(Sum::EMPTY)
    }

    fn serialize_tuple_variant(self, _: &str, _: u32, variant: &str, _: usize) -> Result<Sum, Error> {
        Ok(Sum::of_variant(variant))
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Sum, Error> {
        Ok(Sum::EMPTY)
    }

    fn serialize_struct(self, _: &str, _: usize) -> Result<Sum, Error> {
        Ok(Sum::EMPTY)
    }

    fn serialize_struct_variant(self, _: &str, _: u32, variant: &str, _: usize) -> Result<Sum, Error> {
        Ok(Sum::of_variant(variant))
    }
}

macro_rules! sums {
    ($($trait:ident::$method:ident($($name:ident)?);)*) => {$(
        impl ser::$trait for Sum {
            type Ok = u64;
            type Error = Error;

            #[inline]
            fn $method<T: Serialize + ?Sized>(&mut self, $($name: &str,)? value: &T) -> Result<(), Error> {
                self.add(value)
            }

            fn end(self) -> Result<u64, Error> {
                self.finish()
            }
        }
    )*};
}

sums! {
    SerializeSeq::serialize_element();
    SerializeTuple::serialize_element();
    SerializeTupleStruct::serialize_field();
    SerializeTupleVariant::serialize_field();
    SerializeStruct::serialize_field(_name);
    SerializeStructVariant::serialize_field(_name);
}

impl ser::SerializeMap for Sum {
    type Ok = u64;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        self.key = key.serialize(Outline)?;
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.sum = self.sum.wrapping_add(scatter(self.key.wrapping_add(value.serialize(Outline)?)));
        Ok(())
    }

    fn end(self) -> Result<u64, Error> {
        self.finish()
    }
}
