//! Hashes everything that a value's `Serialize` shows: types, names of fields and variants, and content. We
//! compare these hashes to check that a value reads back as it was written.
//!
//! Comparing the encoded bytes instead would miss errors. If serialization skips a field, the bytes of the
//! next field may be decoded as the skipped one, and that wrong value encodes to the same bytes. It would
//! also report false errors, because a `HashMap` or `HashSet` changes its order when it is decoded. So the
//! hash ignores the order within sequences and maps, which no decoder gets wrong.

use postcard::Error;
use serde::ser::{self, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed as hash;

/// A hash of `value`. `None` if its `Serialize` fails.
pub(super) fn of<T: Serialize + ?Sized>(value: &T) -> Option<u64> {
    value.serialize(Place::<false>(0)).ok()
}

/// Like [`of`], but for checking that two releases read the same value from the same postcard bytes. This
/// hash also covers the positions of fields and variants, and ignores the names of types and the widths of
/// integers. It is stored on disk, so the algorithm must never change.
#[cfg(feature = "cbor")]
pub(super) fn of_layout<T: Serialize + ?Sized>(value: &T) -> Option<u64> {
    value.serialize(Place::<true>(0)).ok()
}

/// A serializer that returns a hash. It holds the hash of the path from the outermost value to the value
/// being serialized. `LAYOUT` selects the rules of `of_layout`.
#[derive(Clone, Copy)]
struct Place<const LAYOUT: bool>(u64);

impl<const LAYOUT: bool> Place<LAYOUT> {
    #[inline]
    fn enter_type(self, name: &str) -> Self {
        if LAYOUT { self } else { self.enter(name) }
    }

    #[inline]
    fn enter_variant(self, name: &str, index: u32, variant: &str) -> Self {
        let place = if LAYOUT { Self(hash(&index.to_le_bytes(), self.0)) } else { self.enter(name) };
        place.enter(variant)
    }

    #[inline]
    fn enter(self, name: &str) -> Self {
        Self(hash(name.as_bytes(), self.0))
    }

    #[inline]
    fn leaf(self, kind: u64, bytes: &[u8]) -> Result<u64, Error> {
        Ok(hash(bytes, self.0 ^ kind))
    }

    #[inline]
    const fn parts(self) -> Result<Parts<LAYOUT>, Error> {
        Ok(Parts { place: self, key: self, sum: 0 })
    }
}

macro_rules! numbers {
    ($kind:literal, $widest:ty: $($method:ident $type:ty),*) => {$(
        #[inline]
        fn $method(self, number: $type) -> Result<u64, Error> {
            if LAYOUT {
                return self.leaf($kind, &<$widest>::from(number).to_le_bytes());
            }
            self.leaf($kind, &number.to_le_bytes())
        }
    )*};
}

impl<const LAYOUT: bool> ser::Serializer for Place<LAYOUT> {
    type Ok = u64;
    type Error = Error;
    type SerializeSeq = Parts<LAYOUT>;
    type SerializeTuple = Parts<LAYOUT>;
    type SerializeTupleStruct = Parts<LAYOUT>;
    type SerializeTupleVariant = Parts<LAYOUT>;
    type SerializeMap = Parts<LAYOUT>;
    type SerializeStruct = Parts<LAYOUT>;
    type SerializeStructVariant = Parts<LAYOUT>;

    numbers!(1, u128: serialize_u8 u8, serialize_u16 u16, serialize_u32 u32, serialize_u64 u64, serialize_u128 u128);
    numbers!(2, i128: serialize_i8 i8, serialize_i16 i16, serialize_i32 i32, serialize_i64 i64, serialize_i128 i128);
    numbers!(3, f32: serialize_f32 f32);
    numbers!(3, f64: serialize_f64 f64);

    fn is_human_readable(&self) -> bool {
        false
    }

    fn serialize_bool(self, value: bool) -> Result<u64, Error> {
        self.leaf(4, &[value.into()])
    }

    fn serialize_char(self, value: char) -> Result<u64, Error> {
        self.leaf(5, &u32::from(value).to_le_bytes())
    }

    fn serialize_str(self, value: &str) -> Result<u64, Error> {
        self.leaf(6, value.as_bytes())
    }

    fn serialize_bytes(self, value: &[u8]) -> Result<u64, Error> {
        self.leaf(7, value)
    }

    fn serialize_none(self) -> Result<u64, Error> {
        Ok(self.enter("None").0)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<u64, Error> {
        value.serialize(self.enter("Some"))
    }

    fn serialize_unit(self) -> Result<u64, Error> {
        Ok(self.enter("()").0)
    }

    fn serialize_unit_struct(self, name: &str) -> Result<u64, Error> {
        Ok(self.enter_type(name).0)
    }

    fn serialize_unit_variant(self, name: &str, index: u32, variant: &str) -> Result<u64, Error> {
        Ok(self.enter_variant(name, index, variant).0)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, name: &str, value: &T) -> Result<u64, Error> {
        value.serialize(self.enter_type(name))
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: &str,
        index: u32,
        variant: &str,
        value: &T,
    ) -> Result<u64, Error> {
        value.serialize(self.enter_variant(name, index, variant))
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Parts<LAYOUT>, Error> {
        self.enter("[]").parts()
    }

    fn serialize_tuple(self, _: usize) -> Result<Parts<LAYOUT>, Error> {
        self.enter("(,)").parts()
    }

    fn serialize_tuple_struct(self, name: &str, _: usize) -> Result<Parts<LAYOUT>, Error> {
        self.enter_type(name).parts()
    }

    fn serialize_tuple_variant(
        self,
        name: &str,
        index: u32,
        variant: &str,
        _: usize,
    ) -> Result<Parts<LAYOUT>, Error> {
        self.enter_variant(name, index, variant).parts()
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Parts<LAYOUT>, Error> {
        self.enter("{}").parts()
    }

    fn serialize_struct(self, name: &str, _: usize) -> Result<Parts<LAYOUT>, Error> {
        self.enter_type(name).parts()
    }

    fn serialize_struct_variant(
        self,
        name: &str,
        index: u32,
        variant: &str,
        _: usize,
    ) -> Result<Parts<LAYOUT>, Error> {
        self.enter_variant(name, index, variant).parts()
    }
}

/// Hashes a compound value, such as a struct or a sequence, by adding up the hashes of its parts. A sum does
/// not depend on their order.
struct Parts<const LAYOUT: bool> {
    place: Place<LAYOUT>,
    /// The path for the next value of a map, which is derived from the key before it.
    key: Place<LAYOUT>,
    sum: u64,
}

impl<const LAYOUT: bool> Parts<LAYOUT> {
    #[inline]
    fn add<T: Serialize + ?Sized>(&mut self, place: Place<LAYOUT>, value: &T) -> Result<(), Error> {
        self.sum = self.sum.wrapping_add(value.serialize(place)?);
        Ok(())
    }

    /// The path for the next part, if order matters, as in a tuple. It mixes in the hashes of the earlier
    /// parts, so that swapping two parts changes the result.
    #[inline]
    const fn next_place(&self) -> Place<LAYOUT> {
        Place(self.place.0 ^ self.sum)
    }

    #[inline]
    fn field_place(&self, name: &str) -> Place<LAYOUT> {
        let place = if LAYOUT { self.next_place() } else { self.place };
        place.enter(name)
    }

    #[inline]
    fn finish(self) -> Result<u64, Error> {
        self.place.leaf(8, &self.sum.to_le_bytes())
    }
}

macro_rules! compounds {
    ($($trait:ident::$method:ident($parts:ident $(, $name:ident)?) => $place:expr;)*) => {$(
        impl<const LAYOUT: bool> ser::$trait for Parts<LAYOUT> {
            type Ok = u64;
            type Error = Error;

            #[inline]
            fn $method<T: Serialize + ?Sized>(&mut self, $($name: &str,)? value: &T) -> Result<(), Error> {
                let $parts = &*self;
                self.add($place, value)
            }

            fn end(self) -> Result<u64, Error> {
                self.finish()
            }
        }
    )*};
}

compounds! {
    SerializeSeq::serialize_element(parts) => parts.place;
    SerializeTuple::serialize_element(parts) => parts.next_place();
    SerializeTupleStruct::serialize_field(parts) => parts.next_place();
    SerializeTupleVariant::serialize_field(parts) => parts.next_place();
    SerializeStruct::serialize_field(parts, name) => parts.field_place(name);
    SerializeStructVariant::serialize_field(parts, name) => parts.field_place(name);
}

impl<const LAYOUT: bool> ser::SerializeMap for Parts<LAYOUT> {
    type Ok = u64;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        self.key = Place(key.serialize(self.place)?);
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.add(self.key, value)
    }

    fn end(self) -> Result<u64, Error> {
        self.finish()
    }
}
