//! Byte strings that serde copies as a whole. A derived implementation would visit each byte. Use it as `#[serde(with = "..")]`.
//!
//! Unlike `serde_bytes`, it fills an `Arc<[u8]>` with one copy, and adds no dependency to the feature `serde`.

use alloc::vec::Vec;
use core::fmt;
use core::marker::PhantomData;

use serde::de::{SeqAccess, Visitor};
use serde::{Deserializer, Serializer};

/// Writes `bytes` in one piece.
pub fn serialize<S: Serializer>(bytes: &[u8], sink: S) -> Result<S::Ok, S::Error> {
    sink.serialize_bytes(bytes)
}

/// Reads a byte string, or a sequence of numbers, which is its form in JSON.
pub fn deserialize<'de, T: for<'a> From<&'a [u8]>, D: Deserializer<'de>>(source: D) -> Result<T, D::Error> {
    source.deserialize_byte_buf(BytesVisitor(PhantomData))
}

struct BytesVisitor<T>(PhantomData<T>);

impl<'de, T: for<'a> From<&'a [u8]>> Visitor<'de> for BytesVisitor<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("bytes")
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<T, E> {
        Ok(T::from(bytes))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<T, A::Error> {
        let mut bytes = Vec::<u8>::new();
        while let Some(byte) = sequence.next_element()? {
            bytes.push(byte);
        }
        Ok(T::from(&bytes))
    }
}
