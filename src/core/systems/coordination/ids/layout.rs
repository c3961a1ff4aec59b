//! The bit layout of an id, and how an id is written as text and in JSON.

use core::fmt;
use core::num::ParseIntError;
use core::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::config::{ConfigError, require};
use crate::coordination::UnixMillis;

/// The largest integer that survives a 64-bit float, and so every JSON parser.
const MAX_SAFE_INTEGER: u64 = (1 << 53) - 1;

/// An id. Minted ids are below 2^63, so they fit a signed column.
///
/// In JSON and other text formats it is a **string** of digits, because JavaScript rounds larger numbers. A number is read only up
/// to 2^53 − 1: a larger one may have been rounded already. With [`IdLayout::JSON_SAFE`], you may send the field `.0` as a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[allow(clippy::exhaustive_structs, reason = "a number with a meaning")]
pub struct Snowflake(pub u64);

/// The widths of an id's fields, from the highest bits to the lowest. It cannot change once ids exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct IdLayout {
    /// The time of id 0.
    pub epoch: UnixMillis,
    /// The milliseconds since the epoch. 41 bits last for 69 years.
    pub time_bits: u8,
    /// The datacenter.
    pub datacenter_bits: u8,
    /// The worker within its datacenter.
    pub worker_bits: u8,
    /// The number within one millisecond of one worker.
    pub sequence_bits: u8,
}

/// The fields of an id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct IdParts {
    /// Roughly when it was minted.
    pub time: UnixMillis,
    /// The datacenter.
    pub datacenter: u64,
    /// The worker.
    pub worker: u64,
    /// The number within the millisecond.
    pub sequence: u64,
}

impl IdLayout {
    /// 41 bits of time since 2025, 32 datacenters of 32 workers, and 4,096 ids in a millisecond.
    pub const SNOWFLAKE: Self = Self::new(UnixMillis(1_735_689_600_000), 41, 5, 5, 12);
    /// 53 bits, which a JSON number holds exactly: 41 of time since 2025, 32 workers, and 128 ids in a millisecond.
    pub const JSON_SAFE: Self = Self::new(Self::SNOWFLAKE.epoch, 41, 0, 5, 7);

    /// A layout with these numbers of bits, at most 63 together.
    #[must_use]
    pub const fn new(epoch: UnixMillis, time: u8, datacenter: u8, worker: u8, sequence: u8) -> Self {
        Self {
            epoch,
            time_bits: time,
            datacenter_bits: datacenter,
            worker_bits: worker,
            sequence_bits: sequence,
        }
    }

    /// Splits an id of this layout.
    #[must_use]
    pub fn parts(&self, id: Snowflake) -> IdParts {
        let mut rest = id.0;
        let [sequence, worker, datacenter] = [self.sequence_bits, self.worker_bits, self.datacenter_bits]
            .map(|bits| {
                let field = rest & !u64::MAX.unbounded_shl(bits.into());
                rest = rest.unbounded_shr(bits.into());
                field
            });
        IdParts { time: UnixMillis(self.epoch.0.saturating_add(rest)), datacenter, worker, sequence }
    }

    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        let widths = [self.time_bits, self.datacenter_bits, self.worker_bits, self.sequence_bits];
        let bits: u32 = widths.into_iter().map(u32::from).sum();
        require!(bits <= 63, "layout", "has {bits} bits: use at most 63");
        Ok(())
    }

    /// The first time that is too late for the layout's `time_bits`. The layout must be valid, or the shift
    /// can overflow.
    pub(super) const fn end(&self) -> UnixMillis {
        UnixMillis(self.epoch.0.saturating_add(1 << self.time_bits))
    }
}

impl fmt::Display for Snowflake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for Snowflake {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        text.parse().map(Self)
    }
}

impl Serialize for Snowflake {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.collect_str(self)
        } else {
            serializer.serialize_u64(self.0)
        }
    }
}

impl<'de> Deserialize<'de> for Snowflake {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            deserializer.deserialize_any(TextVisitor)
        } else {
            u64::deserialize(deserializer).map(Self)
        }
    }
}

struct TextVisitor;

impl de::Visitor<'_> for TextVisitor {
    type Value = Snowflake;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an id as a string of digits, or as an integer below 2^53")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Snowflake, E> {
        text.parse().map_err(|_| E::invalid_value(de::Unexpected::Str(text), &self))
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<Snowflake, E> {
        let is_exact = number <= MAX_SAFE_INTEGER;
        is_exact
            .then_some(Snowflake(number))
            .ok_or_else(|| E::invalid_value(de::Unexpected::Unsigned(number), &self))
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<Snowflake, E> {
        let invalid = |_| E::invalid_value(de::Unexpected::Signed(number), &Self);
        self.visit_u64(u64::try_from(number).map_err(invalid)?)
    }
}
