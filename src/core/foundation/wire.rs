//! Serialisation of records and messages: a versioned binary format, checksums for stored values, and the frames in
//! which messages travel between peers.
//!
//! - [`encode`] and [`decode`]: one version byte, then the value in [postcard](https://postcard.jamesmunns.com)
//!   format.
//! - [`encode_with_checksum`] and [`decode_with_checksum`]: the same, followed by a CRC-32, for stored values. The
//!   checksum also covers the place of the value (its key or index), so it detects both damaged and misplaced values.
//! - [`check`] and [`encode_for_storage`]: a round trip, because serde can write a value that reads back as another one.
//! - [`Encoding`]: the formats of an application's values, and which changes of a type each one allows.
//! - [`frame`]: a fixed header with magic, version, length, checksum and identities, and a decoder for byte streams
//!   of any transport.
//!
//! # Promises
//! - Decoding arbitrary bytes returns a value or a typed error; it never panics.
//! - The encoding is canonical: each value has exactly one. Any other encoding of a value is rejected
//!   ([`DecodeError::NotCanonical`]). Only frames and [`decode_from_storage`] accept sets and maps in any order.
//! - Sequences allocate memory as their elements arrive, never by a length that the bytes only claim.
//!
//! The second and the third promise depend on the value's own `Deserialize`. Do not use these types in a message or
//! record: sequences of zero-sized elements (a few bytes can claim 2^64 of them), and types that nest without limit (a
//! few bytes for each level).

#[cfg(feature = "cbor")]
pub(crate) mod adaptive;
#[cfg(feature = "raft")]
pub(crate) mod bounded;
#[cfg(feature = "cbor")]
mod cbor;
pub(crate) mod checked;
mod encoding;
mod fingerprint;
pub mod frame;
#[cfg(feature = "cbor")]
mod self_describing;

use alloc::vec::Vec;
use core::convert::Infallible;

use postcard::ser_flavors::Flavor;
use postcard::{BufferFull, DeserializerError, SerializerError};
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use encoding::{Encoding, check, encode_for_storage};
#[cfg(feature = "cbor")]
pub use self_describing::SelfDescribing;

/// The version that [`encode`] writes and [`decode`] accepts.
pub const VERSION: u8 = 1;

/// The length of the checksum that [`encode_with_checksum`] appends, in bytes.
const CHECKSUM_LEN: usize = 4;

/// Why a value could not be encoded. The output buffer is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum EncodeError {
    /// The encoding would be longer than the limit.
    #[error("the value takes more than {limit} bytes")]
    TooLong {
        /// The limit, in bytes.
        limit: usize,
    },
    /// The value's `Serialize` uses a feature that the format does not have, such as a sequence of unknown length.
    #[error("the value cannot be expressed in the format")]
    Unsupported,
    /// The bytes would not decode, or would decode to another value.
    #[error(
        "the value does not read back as written: check its serde attributes, or use the self-describing \
         encoding"
    )]
    Unreadable,
}

/// Why bytes could not be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// The bytes have another format version.
    #[error("the bytes have format version {found}, this release reads version {VERSION}")]
    UnknownVersion {
        /// The version found.
        found: u8,
    },
    /// The bytes end before the value does.
    #[error("the bytes end before the value does")]
    Truncated,
    /// More bytes follow the value.
    #[error("{count} bytes follow the value")]
    TrailingBytes {
        /// The number of bytes after the value.
        count: usize,
    },
    /// The bytes do not follow the format, or the type has no such value.
    #[error("the bytes do not follow the format")]
    Malformed,
    /// The bytes decode to a value whose canonical encoding is different.
    #[error("the bytes are not the canonical encoding of the value")]
    NotCanonical,
    /// The checksum does not match: the bytes are damaged, or belong to another place.
    #[error("the checksum does not match: damaged or misplaced bytes")]
    Checksum,
    /// The type has changed, and would lose or misread a part of the value. See [`Encoding`].
    #[error("the type has changed since the value was written: restore its fields and variants")]
    Lossy,
    /// A CRDT was saved with another type, and would be misread.
    #[error("{}", crate::durable::RecoverError::ChangedType(field))]
    ChangedType {
        /// The innermost field of a `Document` that has the difference. Empty if the difference is outside any `Document`.
        field: &'static str,
    },
}

/// The size of `value` inside a message or record. `usize::MAX` if it cannot be encoded.
pub(crate) fn encoded_bytes(value: &impl Serialize) -> usize {
    postcard::serialized_size(value).unwrap_or(usize::MAX)
}

/// Appends the version byte and the encoding of `value` to `out`: at most `limit` bytes.
///
/// # Errors
/// [`EncodeError`]; `out` is then unchanged.
pub fn encode<T: Serialize + ?Sized>(value: &T, limit: usize, out: &mut Vec<u8>) -> Result<(), EncodeError> {
    let start = out.len();
    let result = encode_unguarded(value, limit, out);
    if result.is_err() {
        out.truncate(start);
    }
    result
}

/// As [`encode`], but after an error `out` keeps the bytes written so far.
fn encode_unguarded<T: Serialize + ?Sized>(
    value: &T,
    limit: usize,
    out: &mut Vec<u8>,
) -> Result<(), EncodeError> {
    let mut writer = Writer { out, left: limit };
    writer.try_push(VERSION).map_err(|_| EncodeError::TooLong { limit })?;
    postcard::serialize_with_flavor(value, writer).map_err(|error| match error {
        SerializerError::PushError(BufferFull) => EncodeError::TooLong { limit },
        _ => EncodeError::Unsupported,
    })
}

/// Decodes the value that [`encode`] wrote as `bytes`. All of `bytes` must belong to it.
///
/// # Errors
/// [`DecodeError`].
pub fn decode<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    let (value, body) = decode_in_any_form(bytes)?;
    if is_canonical(&value, body) { Ok(value) } else { Err(DecodeError::NotCanonical) }
}

/// Like [`decode`], but also accepts a reordering of the canonical bytes. A `HashMap` or `HashSet` iterates
/// in a different order after it is decoded, so it would otherwise be rejected as not canonical.
pub(crate) fn decode_in_any_order<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    let (value, body) = decode_in_any_form(bytes)?;
    let sorted = |mut bytes: Vec<u8>| {
        bytes.sort_unstable();
        bytes
    };
    let is_reordered = || postcard::to_vec(&value).is_ok_and(|again| sorted(again) == sorted(body.into()));
    if is_canonical(&value, body) || is_reordered() { Ok(value) } else { Err(DecodeError::NotCanonical) }
}

fn is_canonical<T: Serialize>(value: &T, body: &[u8]) -> bool {
    postcard::serialize_with_flavor(value, Comparer { expected: body }).is_ok()
}

/// Decodes a value without checking that its encoding is canonical. Also returns the bytes after the version
/// byte, so that the caller can check.
fn decode_in_any_form<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, &[u8]), DecodeError> {
    let (&found, body) = bytes.split_first().ok_or(DecodeError::Truncated)?;
    if found != VERSION {
        return Err(DecodeError::UnknownVersion { found });
    }
    Ok((decode_body(body)?, body))
}

/// Decodes postcard that has no version byte.
fn decode_body<T: DeserializeOwned>(body: &[u8]) -> Result<T, DecodeError> {
    let (value, rest) = postcard::take_from_bytes::<T>(body).map_err(|error| match error {
        DeserializerError::Decode(postcard::DecodeError::Pop(_)) => DecodeError::Truncated,
        _ => DecodeError::Malformed,
    })?;
    if !rest.is_empty() {
        return Err(DecodeError::TrailingBytes { count: rest.len() });
    }
    Ok(value)
}

/// Appends the encoding of `value` to `out`, and a CRC-32 over `place` and the encoding.
///
/// `place` identifies where the value is stored, such as its key or index. It is not written.
///
/// # Errors
/// [`EncodeError`]; `out` is then unchanged. `limit` includes the checksum.
pub fn encode_with_checksum<T: Serialize + ?Sized>(
    value: &T,
    place: &[u8],
    limit: usize,
    out: &mut Vec<u8>,
) -> Result<(), EncodeError> {
    let start = out.len();
    let room = limit.checked_sub(CHECKSUM_LEN).ok_or(EncodeError::TooLong { limit })?;
    encode(value, room, out).map_err(|error| match error {
        EncodeError::TooLong { .. } => EncodeError::TooLong { limit },
        other => other,
    })?;
    let checksum = checksum(&[place, out.get(start..).unwrap_or_default()]);
    out.extend_from_slice(&checksum.to_le_bytes());
    Ok(())
}

/// Decodes the value that [`encode_with_checksum`] wrote as `bytes` with the same `place`.
///
/// # Errors
/// [`DecodeError`]. The version is checked first, then the checksum, then the rest.
pub fn decode_with_checksum<T: Serialize + DeserializeOwned>(
    bytes: &[u8],
    place: &[u8],
) -> Result<T, DecodeError> {
    decode(without_checksum(bytes, place)?)
}

/// As [`decode_with_checksum`], but the elements of a set or map may have any order, as those of a hashed container do.
///
/// # Errors
/// [`DecodeError`].
pub fn decode_from_storage<T: Serialize + DeserializeOwned>(
    bytes: &[u8],
    place: &[u8],
) -> Result<T, DecodeError> {
    decode_in_any_order(without_checksum(bytes, place)?)
}

/// Checks version and checksum, and returns the bytes before the checksum.
pub(crate) fn without_checksum<'a>(bytes: &'a [u8], place: &[u8]) -> Result<&'a [u8], DecodeError> {
    let (encoded, found) = bytes.split_last_chunk::<CHECKSUM_LEN>().ok_or(DecodeError::Truncated)?;
    match encoded.first() {
        Some(&VERSION) => {}
        Some(&found) => return Err(DecodeError::UnknownVersion { found }),
        None => return Err(DecodeError::Truncated),
    }
    if u32::from_le_bytes(*found) != checksum(&[place, encoded]) {
        return Err(DecodeError::Checksum);
    }
    Ok(encoded)
}

/// CRC-32 (ISO-HDLC) over the concatenation of `parts`.
pub(crate) fn checksum(parts: &[&[u8]]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    for part in parts {
        hasher.update(part);
    }
    hasher.finalize()
}

/// Writes to a vector, at most `left` bytes.
struct Writer<'a> {
    out: &'a mut Vec<u8>,
    left: usize,
}

impl Flavor for Writer<'_> {
    type Output = ();
    type PushError = BufferFull;
    type FinalizeError = Infallible;

    #[inline]
    fn try_extend(&mut self, data: &[u8]) -> Result<(), BufferFull> {
        self.left = self.left.checked_sub(data.len()).ok_or(BufferFull)?;
        self.out.extend_from_slice(data);
        Ok(())
    }

    #[inline]
    fn try_push(&mut self, data: u8) -> Result<(), BufferFull> {
        self.left = self.left.checked_sub(1).ok_or(BufferFull)?;
        self.out.push(data);
        Ok(())
    }

    fn finalize(self) -> Result<(), Infallible> {
        Ok(())
    }
}

/// Compares the written bytes with the expected ones, without storing them.
struct Comparer<'a> {
    expected: &'a [u8],
}

impl Flavor for Comparer<'_> {
    type Output = ();
    type PushError = BufferFull;
    type FinalizeError = BufferFull;

    #[inline]
    fn try_extend(&mut self, data: &[u8]) -> Result<(), BufferFull> {
        self.expected = self.expected.strip_prefix(data).ok_or(BufferFull)?;
        Ok(())
    }

    #[inline]
    fn try_push(&mut self, data: u8) -> Result<(), BufferFull> {
        self.try_extend(&[data])
    }

    fn finalize(self) -> Result<(), BufferFull> {
        if self.expected.is_empty() { Ok(()) } else { Err(BufferFull) }
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;
    use alloc::string::String;
    use alloc::vec;

    use super::*;
    use crate::durable::Record;
    use crate::id::{CellId, LogId};

    type Rec = Record<String, Vec<u8>>;

    fn records() -> Vec<Rec> {
        vec![
            Record::Put { cell: CellId(1), value: "x".into() },
            Record::Remove { cell: CellId(2) },
            Record::append(LogId(3), 300, vec![0, 1, 255]),
            Record::Truncate { log: LogId(3), from: u64::MAX },
            Record::Discard { log: LogId(3), upto: 0 },
        ]
    }

    fn bytes_of(record: &Rec) -> Vec<u8> {
        let mut bytes = Vec::new();
        encode(record, usize::MAX, &mut bytes).unwrap();
        bytes
    }

    #[test]
    fn values_round_trip_and_every_prefix_is_truncated() {
        for record in records() {
            let bytes = bytes_of(&record);
            assert_eq!(decode::<Rec>(&bytes), Ok(record));
            for end in 0..bytes.len() {
                assert_eq!(decode::<Rec>(&bytes[..end]), Err(DecodeError::Truncated));
            }
            let longer = [&bytes[..], &[0, 0]].concat();
            assert_eq!(decode::<Rec>(&longer), Err(DecodeError::TrailingBytes { count: 2 }));
        }
    }

    #[test]
    fn a_flipped_bit_never_decodes_to_the_same_value() {
        for record in records() {
            let bytes = bytes_of(&record);
            for bit in 0..bytes.len() * 8 {
                let mut bad = bytes.clone();
                bad[bit / 8] ^= 1 << (bit % 8);
                if let Ok(other) = decode::<Rec>(&bad) {
                    assert_ne!(other, record);
                    assert_eq!(bytes_of(&other), bad);
                }
            }
        }
    }

    #[test]
    fn a_second_encoding_of_a_value_is_refused() {
        assert_eq!(decode::<u64>(&[VERSION, 0x80, 0x00]), Err(DecodeError::NotCanonical));
        assert_eq!(decode::<BTreeSet<u8>>(&[VERSION, 2, 7, 7]), Err(DecodeError::NotCanonical));
        assert_eq!(decode::<BTreeSet<u8>>(&[VERSION, 2, 7, 6]), Err(DecodeError::NotCanonical));
        assert_eq!(decode::<bool>(&[VERSION, 2]), Err(DecodeError::Malformed));
        assert_eq!(decode::<bool>(&[9, 1]), Err(DecodeError::UnknownVersion { found: 9 }));
    }

    #[test]
    fn a_claimed_length_allocates_nothing() {
        let claim = [VERSION, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f];
        assert_eq!(decode::<Vec<u64>>(&claim), Err(DecodeError::Truncated));
    }

    #[test]
    fn the_limit_is_exact_and_a_failure_leaves_the_output_alone() {
        let record = &records()[2];
        let length = bytes_of(record).len();
        let mut out = vec![42];
        assert_eq!(encode(record, length - 1, &mut out), Err(EncodeError::TooLong { limit: length - 1 }));
        assert_eq!(encode(record, 0, &mut out), Err(EncodeError::TooLong { limit: 0 }));
        assert_eq!(out, [42]);
        assert_eq!(encode(record, length, &mut out), Ok(()));
        assert_eq!(out.len(), 1 + length);
    }

    #[test]
    fn a_checksum_detects_damage_and_misplacement() {
        let mut bytes = Vec::new();
        encode_with_checksum(&records()[2], b"here", usize::MAX, &mut bytes).unwrap();
        assert_eq!(decode_with_checksum::<Rec>(&bytes, b"here").as_ref(), Ok(&records()[2]));
        assert_eq!(decode_with_checksum::<Rec>(&bytes, b"there"), Err(DecodeError::Checksum));
        for bit in 0..bytes.len() * 8 {
            let mut bad = bytes.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(decode_with_checksum::<Rec>(&bad, b"here").is_err());
        }
        let limit = bytes.len() - 1;
        let mut out = vec![1];
        let refused = encode_with_checksum(&records()[2], b"here", limit, &mut out);
        assert_eq!((refused, out), (Err(EncodeError::TooLong { limit }), vec![1]));
    }
}
