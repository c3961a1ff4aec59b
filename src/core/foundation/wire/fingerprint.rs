//! Hashes everything that a value's `Serialize` shows: types, names of fields and variants, and content. We
//! compare these hashes to check that a value reads back as it was written.
//!
//! Comparing the encoded bytes instead would miss errors. If serialization skips a field, the bytes of the
//! next field may be decoded as the skipped one, and that wrong value encodes to the same bytes. It would
//! also report false errors, because a `HashMap` or `HashSet` changes its order when it is decoded. So the
//! hash ignores the order within sequences and maps, which no decoder gets wrong.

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

/// From this length on, a collection computes its [`ByteHashes`].
const LONG_SEQUENCE: usize = 320;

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

    /// The sum of the hashes of a sequence's `elements`, which all have this path.
    #[inline]
    fn sum(self, mut elements: impl Iterator<Item: Serialize>) -> Result<u64, Error> {
        elements.try_fold(0_u64, |sum, element| Ok(sum.wrapping_add(element.serialize(self)?)))
    }

    /// As [`sum`](Self::sum), with [`ByteHashes`]. This is not inlined, so that the table takes no space on the
    /// stack at each level of a recursive value.
    #[inline(never)]
    fn sum_with_table(self, elements: impl Iterator<Item: Serialize>) -> Result<u64, Error> {
        let mut hashes = [0; 256];
        for (byte, hash) in hashes.iter_mut().enumerate() {
            *hash = byte.to_le_bytes()[0].serialize(Self::at(self.path))?;
        }
        Place::<LAYOUT> { path: self.path, bytes: Some(&hashes) }.sum(elements)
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
    type SerializeSeq = Parts<LAYOUT>;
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

    fn serialize_seq(self, _: Option<usize>) -> Result<Parts<LAYOUT>, Error> {
        self.enter("[]").parts()
    }

    // Slices and the standard collections call this. With the whole loop here, the sum stays in a register.
    #[inline]
    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, elements: I) -> Result<u64, Error> {
        let parts = self.serialize_seq(None)?;
        let elements = elements.into_iter();
        let is_long = elements.size_hint().0 >= LONG_SEQUENCE;
        let sum = if is_long { parts.place.sum_with_table(elements) } else { parts.place.sum(elements) }?;
        Parts { sum, ..parts }.finish()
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

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    /// The layout hash of a sequence of unsigned numbers, straight from its definition.
    fn plain_layout_hash(numbers: impl IntoIterator<Item = u128>) -> u64 {
        let path = hash(b"[]", 0);
        let hashes = numbers.into_iter().map(|number| hash(&number.to_le_bytes(), path ^ 1));
        hash(&hashes.fold(0, u64::wrapping_add).to_le_bytes(), path ^ 8)
    }

    /// Passes its elements to `serialize_seq` one by one, and so never uses a table.
    struct OneByOne<'a, T>(&'a [T]);

    impl<T: Serialize> Serialize for OneByOne<'_, T> {
        fn serialize<S: ser::Serializer>(&self, sink: S) -> Result<S::Ok, S::Error> {
            let mut sequence = sink.serialize_seq(None)?;
            self.0
                .iter()
                .try_for_each(|element| ser::SerializeSeq::serialize_element(&mut sequence, element))?;
            ser::SerializeSeq::end(sequence)
        }
    }

    proptest! {
        #[test]
        fn the_table_of_bytes_changes_no_hash(
            bytes in vec(any::<u8>(), 0..2 * LONG_SEQUENCE),
            key in any::<u64>(),
        ) {
            let plain = plain_layout_hash(bytes.iter().map(|byte| u128::from(*byte)));
            prop_assert_eq!(of_layout(&bytes), Some(plain));
            prop_assert_eq!(of_layout(&(key, &bytes)), of_layout(&(key, OneByOne(&bytes))));
            prop_assert_eq!(of(&(key, &bytes)), of(&(key, OneByOne(&bytes))));
            // A byte below an element has another path than the table was computed for.
            let nested: Vec<_> = bytes.iter().map(|byte| Some(*byte)).collect();
            prop_assert_eq!(of_layout(&nested), of_layout(&OneByOne(&nested)));
        }
    }
}
