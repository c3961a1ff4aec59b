//! Hashes everything that a value's `Serialize` shows: types, names of fields and variants, and content. We
//! compare these hashes to check that a value reads back as it was written.
//!
//! Comparing the encoded bytes instead would miss errors. If serialization skips a field, the bytes of the
//! next field may be decoded as the skipped one, and that wrong value encodes to the same bytes. It would
//! also report false errors, because a `HashMap` or `HashSet` changes its order when it is decoded. So the
//! hash ignores the order within sequences and maps, which no decoder gets wrong.

use alloc::boxed::Box;
use core::fmt::Error;

use serde::ser::{self, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed as hash;

/// A hash of `value`. `None` if its `Serialize` fails.
pub(super) fn of<T: Serialize + ?Sized>(value: &T) -> Option<u64> {
    value.serialize(Place::<false>::at(0)).ok()
}

/// Like [`of`], but for checking that two releases read the same value from the same postcard bytes. This
/// hash also covers the positions of fields and variants, and ignores the names of types and the widths of
/// integers. It is stored on disk, so the algorithm must never change.
pub(super) fn of_layout<T: Serialize + ?Sized>(value: &T) -> Option<u64> {
    value.serialize(Place::<true>::at(0)).ok()
}

/// From this length on, a sequence computes its [`ByteHashes`].
const LONG_SEQUENCE: usize = 512;

/// The hash of each `u8` as an element of one sequence. Serde passes a `Vec<u8>` byte by byte, and hashing
/// each byte would take longer than decoding it.
type ByteHashes = [u64; 256];

/// A serializer that returns a hash. `LAYOUT` selects the rules of `of_layout`.
#[derive(Clone, Copy)]
struct Place<'a, const LAYOUT: bool> {
    /// The hash of the path from the outermost value to the value being serialized.
    path: u64,
    /// Set for the elements of a long sequence.
    bytes: Option<&'a ByteHashes>,
}

impl<const LAYOUT: bool> Place<'_, LAYOUT> {
    #[inline]
    const fn at(path: u64) -> Self {
        Self { path, bytes: None }
    }

    #[inline]
    fn enter_type(self, name: &str) -> Self {
        if LAYOUT { self } else { self.enter(name) }
    }

    #[inline]
    fn enter_variant(self, name: &str, index: u32, variant: &str) -> Self {
        let place = if LAYOUT { Self::at(hash(&index.to_le_bytes(), self.path)) } else { self.enter(name) };
        place.enter(variant)
    }

    #[inline]
    fn enter(self, name: &str) -> Self {
        Self::at(hash(name.as_bytes(), self.path))
    }

    #[inline]
    fn leaf(self, kind: u64, bytes: &[u8]) -> Result<u64, Error> {
        Ok(hash(bytes, self.path ^ kind))
    }

    #[inline]
    const fn parts(self) -> Result<Parts<LAYOUT>, Error> {
        Ok(Parts { place: Place::at(self.path), key: Place::at(self.path), sum: 0 })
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

impl<const LAYOUT: bool> ser::Serializer for Place<'_, LAYOUT> {
    type Ok = u64;
    type Error = Error;
    type SerializeSeq = Elements<LAYOUT>;
    type SerializeTuple = Parts<LAYOUT>;
    type SerializeTupleStruct = Parts<LAYOUT>;
    type SerializeTupleVariant = Parts<LAYOUT>;
    type SerializeMap = Parts<LAYOUT>;
    type SerializeStruct = Parts<LAYOUT>;
    type SerializeStructVariant = Parts<LAYOUT>;

    numbers!(1, u128: serialize_u16 u16, serialize_u32 u32, serialize_u64 u64, serialize_u128 u128);
    numbers!(2, i128: serialize_i8 i8, serialize_i16 i16, serialize_i32 i32, serialize_i64 i64, serialize_i128 i128);
    numbers!(3, f32: serialize_f32 f32);
    numbers!(3, f64: serialize_f64 f64);

    fn is_human_readable(&self) -> bool {
        false
    }

    #[inline]
    fn serialize_u8(self, byte: u8) -> Result<u64, Error> {
        match self.bytes.and_then(|hashes| hashes.get(usize::from(byte))) {
            Some(hash) => Ok(*hash),
            None if LAYOUT => self.serialize_u128(byte.into()),
            None => self.leaf(1, &[byte]),
        }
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
        Ok(self.enter("None").path)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<u64, Error> {
        value.serialize(self.enter("Some"))
    }

    fn serialize_unit(self) -> Result<u64, Error> {
        Ok(self.enter("()").path)
    }

    fn serialize_unit_struct(self, name: &str) -> Result<u64, Error> {
        Ok(self.enter_type(name).path)
    }

    fn serialize_unit_variant(self, name: &str, index: u32, variant: &str) -> Result<u64, Error> {
        Ok(self.enter_variant(name, index, variant).path)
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

    fn serialize_seq(self, length: Option<usize>) -> Result<Elements<LAYOUT>, Error> {
        let parts = self.enter("[]").parts()?;
        let bytes = if length >= Some(LONG_SEQUENCE) { Some(parts.byte_hashes()?) } else { None };
        Ok(Elements { parts, bytes })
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
    place: Place<'static, LAYOUT>,
    /// The path for the next value of a map, which is derived from the key before it.
    key: Place<'static, LAYOUT>,
    sum: u64,
}

impl<const LAYOUT: bool> Parts<LAYOUT> {
    #[inline]
    fn add<T: Serialize + ?Sized>(&mut self, place: Place<'_, LAYOUT>, value: &T) -> Result<(), Error> {
        self.sum = self.sum.wrapping_add(value.serialize(place)?);
        Ok(())
    }

    /// The path for the next part, if order matters, as in a tuple. It mixes in the hashes of the earlier
    /// parts, so that swapping two parts changes the result.
    #[inline]
    const fn next_place(&self) -> Place<'static, LAYOUT> {
        Place::at(self.place.path ^ self.sum)
    }

    #[inline]
    fn field_place(&self, name: &str) -> Place<'static, LAYOUT> {
        let place = if LAYOUT { self.next_place() } else { self.place };
        place.enter(name)
    }

    fn byte_hashes(&self) -> Result<Box<ByteHashes>, Error> {
        let mut hashes = Box::new([0; 256]);
        for (hash, byte) in hashes.iter_mut().zip(0..=u8::MAX) {
            *hash = byte.serialize(self.place)?;
        }
        Ok(hashes)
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
    SerializeTuple::serialize_element(parts) => parts.next_place();
    SerializeTupleStruct::serialize_field(parts) => parts.next_place();
    SerializeTupleVariant::serialize_field(parts) => parts.next_place();
    SerializeStruct::serialize_field(parts, name) => parts.field_place(name);
    SerializeStructVariant::serialize_field(parts, name) => parts.field_place(name);
}

/// The parts of a sequence, which all have the same path.
struct Elements<const LAYOUT: bool> {
    parts: Parts<LAYOUT>,
    bytes: Option<Box<ByteHashes>>,
}

impl<const LAYOUT: bool> ser::SerializeSeq for Elements<LAYOUT> {
    type Ok = u64;
    type Error = Error;

    #[inline]
    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.parts.add(Place { path: self.parts.place.path, bytes: self.bytes.as_deref() }, value)
    }

    fn end(self) -> Result<u64, Error> {
        self.parts.finish()
    }
}

impl<const LAYOUT: bool> ser::SerializeMap for Parts<LAYOUT> {
    type Ok = u64;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        self.key = Place::at(key.serialize(self.place)?);
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.add(self.key, value)
    }

    fn end(self) -> Result<u64, Error> {
        self.finish()
    }
}
