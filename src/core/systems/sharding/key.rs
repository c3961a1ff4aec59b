//! Keys, ranges of keys, and hash slots.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::ops::RangeInclusive;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The number of hash slots, as in Redis Cluster.
pub const SLOTS: u16 = 16_384;

/// The hash slot of `name`, as in Redis Cluster. If the name has a *hash tag*, only the tag is hashed: `{ann}.cart` and
/// `{ann}.orders` share a slot, so one command may use both.
#[must_use]
pub fn slot_of(name: &[u8]) -> u16 {
    let tag = name.iter().position(|&byte| byte == b'{').and_then(|open| {
        let rest = &name[open + 1..];
        rest.iter().position(|&byte| byte == b'}').filter(|&len| len > 0).map(|len| &rest[..len])
    });
    crc16::State::<crc16::XMODEM>::calculate(tag.unwrap_or(name)) % SLOTS
}

/// Reference-counted bytes, which serde encodes as one byte string instead of a sequence of `u8`.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub(super) struct Bytes(pub(super) Arc<[u8]>);

impl From<Vec<u8>> for Bytes {
    fn from(bytes: Vec<u8>) -> Self {
        Self(bytes.into())
    }
}

impl Serialize for Bytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Bytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        serde_bytes::deserialize::<Vec<u8>, D>(deserializer).map(Self::from)
    }
}

impl fmt::Debug for Bytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.0.escape_ascii())
    }
}

/// A place in the key space: bytes in lexicographic order. The default is the lowest key. Clones share the bytes.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[serde(transparent)]
pub struct Key(Bytes);

impl Key {
    /// A key for [`Partitioning::Slots`]: the two bytes of the [slot](slot_of) of `name`, and then `name`.
    #[must_use]
    pub fn slot(name: impl AsRef<[u8]>) -> Self {
        let name = name.as_ref();
        Self(Bytes(slot_of(name).to_be_bytes().iter().chain(name).copied().collect()))
    }

    /// A key for [`Partitioning::Order`]: exactly these bytes.
    #[must_use]
    pub fn ordered(bytes: impl AsRef<[u8]>) -> Self {
        Self(Bytes(bytes.as_ref().into()))
    }

    /// The lowest key of a slot.
    #[must_use]
    pub fn slot_start(slot: u16) -> Self {
        if slot == 0 { Self::default() } else { Self::ordered(slot.to_be_bytes()) }
    }

    /// All bytes of the key.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0.0
    }

    /// The slot and the name of a key from [`Key::slot`] or [`Key::slot_start`].
    #[must_use]
    pub fn slot_parts(&self) -> (u16, &[u8]) {
        self.as_bytes().split_first_chunk().map_or((0, &[]), |(slot, name)| (u16::from_be_bytes(*slot), name))
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The keys from `start` up to `end`.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_structs, reason = "a range has two ends")]
pub struct KeyRange {
    /// The lowest key of the range.
    pub start: Key,
    /// The lowest key above the range. `None` if the range has no end.
    pub end: Option<Key>,
}

impl KeyRange {
    /// The whole key space.
    #[must_use]
    pub fn all() -> Self {
        Self { start: Key::default(), end: None }
    }

    /// The range that contains only `key`.
    pub(super) fn only(key: Key) -> Self {
        Self { end: Some(Key::ordered([key.as_bytes(), &[0]].concat())), start: key }
    }

    /// The keys that begin with `prefix`.
    pub(super) fn with_prefix(prefix: &[u8]) -> Self {
        let raised = prefix.iter().rposition(|byte| *byte < u8::MAX);
        let end = raised.map(|at| Key::ordered([&prefix[..at], &[prefix[at] + 1]].concat()));
        Self { start: Key::ordered(prefix), end }
    }

    /// The keys that are in both ranges, or `None` if the ranges do not overlap.
    pub(super) fn intersection(&self, other: &Self) -> Option<Self> {
        let start = self.start.clone().max(other.start.clone());
        let end = self.end.iter().chain(&other.end).min().cloned();
        Some(Self { start, end }).filter(|both| both.ends_after(&both.start))
    }

    /// Whether `key` is in the range.
    #[must_use]
    pub fn contains(&self, key: &Key) -> bool {
        self.start <= *key && self.ends_after(key)
    }

    /// The highest key of the range among those of at most `max_len` bytes. A scan to the end of a shard
    /// [declares](super::Keyed::query_keys) it as its last key, and continues at [`end`](Self::end).
    #[must_use]
    pub fn last(&self, max_len: usize) -> Option<Key> {
        let last = match self.end.as_ref().map(Key::as_bytes) {
            None => alloc::vec![u8::MAX; max_len],
            Some(end) if end.len() > max_len => end[..max_len].to_vec(),
            Some([]) => return None,
            Some([prefix @ .., 0]) => prefix.to_vec(),
            Some([prefix @ .., byte]) => prefix
                .iter()
                .copied()
                .chain([byte - 1])
                .chain(core::iter::repeat(u8::MAX))
                .take(max_len)
                .collect(),
        };
        Some(Key::ordered(last)).filter(|last| self.start <= *last)
    }

    /// The hash slots of a shard under [`Partitioning::Slots`].
    #[must_use]
    pub fn slots(&self) -> RangeInclusive<u16> {
        let end = self.end.as_ref().map_or(SLOTS, |end| end.slot_parts().0);
        self.start.slot_parts().0..=end.saturating_sub(1)
    }

    pub(super) fn ends_after(&self, key: &Key) -> bool {
        self.end.as_ref().is_none_or(|end| key < end)
    }

    pub(super) fn covers(&self, other: &Self) -> bool {
        let reaches = |end| other.end.as_ref().is_some_and(|other| other <= end);
        self.contains(&other.start) && self.end.as_ref().is_none_or(reaches)
    }
}

impl fmt::Debug for KeyRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}..", self.start)?;
        self.end.as_ref().map_or(Ok(()), |end| end.fmt(f))
    }
}

/// The lowest and the highest key of a request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Span {
    pub(super) first: Key,
    pub(super) last: Key,
}

impl Span {
    pub(super) fn of(keys: &[Key]) -> Option<Self> {
        Some(Self { first: keys.iter().min()?.clone(), last: keys.iter().max()?.clone() })
    }

    pub(super) fn touches(&self, range: &KeyRange) -> bool {
        range.start <= self.last && range.ends_after(&self.first)
    }
}

/// Where the key space may be split.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Partitioning {
    /// Hash partitioning, for keys from [`Key::slot`]. Load spreads evenly, and a slot is never split.
    #[default]
    Slots,
    /// Range partitioning, for keys from [`Key::ordered`]. Adjacent keys stay together, and any key can be a boundary.
    Order,
}

impl Partitioning {
    /// The highest possible boundary at or below `key`.
    #[must_use]
    pub fn boundary(self, key: &Key) -> Key {
        match self {
            Self::Slots => Key::slot_start(key.slot_parts().0.min(SLOTS - 1)),
            Self::Order => key.clone(),
        }
    }

    /// The first key of shard `number`, if the key space is divided into `count` equal shards. `count` is at
    /// most [`SLOTS`].
    pub(super) fn even_start(self, number: usize, count: usize) -> Key {
        let prefixes = if self == Self::Slots { usize::from(SLOTS) } else { 1 << 16 };
        Key::slot_start(u16::try_from(number * prefixes / count).unwrap_or(u16::MAX))
    }
}
