//! The operations on keys, and their outcomes. The log and the snapshots contain these types.
//!
//! Add new variants at the end only: the encoding contains the position of the variant.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The largest list of operations in bytes: Raft's limit for an entry. Every single request fits.
pub(crate) const COMMAND_BYTES_MAX: usize = 1 << 20;
/// The most bytes of values that one entry of the log may read. Sessions retain the outcomes, so snapshots contain them.
pub(crate) const READ_BYTES_MAX: usize = 32 << 20;

/// An operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Op {
    /// Changes nothing.
    Read(Read),
    /// Writes values under their keys.
    Set(Vec<(Bytes, Bytes)>),
    /// Removes keys, and returns how many of them existed.
    Del(Vec<Bytes>),
    /// Adds to a decimal number. A missing key counts as 0.
    Incr { key: Bytes, by: i64 },
    /// Writes a value only if the key exists, or only if it is missing.
    SetIf { key: Bytes, value: Bytes, exists: bool },
}

impl Op {
    /// Whether the quota may refuse it.
    pub(crate) const fn may_grow(&self) -> bool {
        !matches!(self, Self::Read(_) | Self::Del(_))
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &Bytes> {
        let (keys, pairs): (&[_], &[_]) = match self {
            Self::Read(read) => (read.keys(), &[]),
            Self::Set(pairs) => (&[], pairs),
            Self::Del(keys) => (keys, &[]),
            Self::Incr { key, .. } | Self::SetIf { key, .. } => (std::slice::from_ref(key), &[]),
        };
        keys.iter().chain(pairs.iter().map(|(key, _)| key))
    }
}

/// An operation that changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Read {
    /// The value of a key.
    Get(Bytes),
    /// The values of several keys.
    GetMany(Vec<Bytes>),
    /// How many of these keys exist.
    Exists(Vec<Bytes>),
    /// The number of all keys.
    Count,
    /// A hash of all keys and values, to compare replicas. It does not protect against an adversary.
    Digest,
}

impl Read {
    pub(crate) fn keys(&self) -> &[Bytes] {
        match self {
            Self::Get(key) => std::slice::from_ref(key),
            Self::GetMany(keys) | Self::Exists(keys) => keys,
            Self::Count | Self::Digest => &[],
        }
    }
}

/// The operations as a query, if none of them writes.
pub(crate) fn only_reads(ops: Vec<Op>) -> Result<Vec<Read>, Vec<Op>> {
    if !ops.iter().all(|op| matches!(op, Op::Read(_))) {
        return Err(ops);
    }
    Ok(ops.into_iter().filter_map(|op| if let Op::Read(read) = op { Some(read) } else { None }).collect())
}

/// The result of an operation. The last three are errors, and change nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Outcome {
    Ok,
    Value(Option<Bytes>),
    Values(Vec<Option<Bytes>>),
    Integer(i64),
    NotAnInteger,
    Overflow,
    /// The read exceeds [`READ_BYTES_MAX`].
    TooLarge,
}

/// Parses a word, for example as a decimal number.
pub(crate) fn parse_word<T: std::str::FromStr>(word: &[u8]) -> Option<T> {
    std::str::from_utf8(word).ok()?.parse().ok()
}

/// Parses a decimal number as Redis does: `+5`, `007` and `-0` are not numbers.
pub(crate) fn parse_integer(word: &[u8]) -> Option<i64> {
    let is_canonical = matches!(word, b"0" | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..]);
    parse_word(word).filter(|_| is_canonical)
}
