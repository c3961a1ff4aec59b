//! Serializes a `u64` as a string of digits in text formats, and as a number in binary ones.

use core::fmt;

use serde::de::{self, Unexpected};
use serde::{Deserialize, Deserializer, Serializer};

pub(super) fn serialize<S: Serializer>(number: &u64, sink: S) -> Result<S::Ok, S::Error> {
    if sink.is_human_readable() { sink.collect_str(number) } else { sink.serialize_u64(*number) }
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(source: D) -> Result<u64, D::Error> {
    if source.is_human_readable() { source.deserialize_any(Digits) } else { u64::deserialize(source) }
}

/// Also accepts a number of any size, because applications have stored JSON in which release 0.1.4 wrote one.
/// And serde calls a binary format human-readable once it has buffered a value, as for an untagged enum.
struct Digits;

impl de::Visitor<'_> for Digits {
    type Value = u64;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a position, as a string of digits or as an integer that is not negative")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<u64, E> {
        text.parse().map_err(|_| E::invalid_value(Unexpected::Str(text), &self))
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<u64, E> {
        Ok(number)
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<u64, E> {
        u64::try_from(number).map_err(|_| E::invalid_value(Unexpected::Signed(number), &self))
    }
}
