//! Postcard with a checksum of the value's layout: the format of [`Encoding::Checked`](super::Encoding).
//!
//! Postcard stores no field names, so after a change of the type it would silently read `{ account, cents }`
//! as `{ cents, account }`. To prevent that, the checksum covers each item of the value together with the
//! names and positions of the fields and variants that lead to it. Such a value then fails to decode.
//!
//! The bytes are [`MARK`], the checksum, and postcard without its version byte.

use alloc::vec::Vec;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{DecodeError, EncodeError, fingerprint};

pub(super) const MARK: u8 = 0xCC;
const CHECKSUM_BYTES: usize = size_of::<u64>();

/// Encodes `value`, without checking that it reads back.
pub(crate) fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, EncodeError> {
    let mut bytes = Vec::with_capacity(128);
    // Postcard begins with its version byte. Together with this padding, it leaves space for the header.
    bytes.extend([MARK; CHECKSUM_BYTES]);
    super::encode(value, usize::MAX, &mut bytes)?;
    let checksum = fingerprint::of_layout(value).ok_or(EncodeError::Unsupported)?;
    bytes.iter_mut().skip(1).zip(checksum.to_le_bytes()).for_each(|(byte, new)| *byte = new);
    Ok(bytes)
}

/// Decodes the bytes that follow [`MARK`].
pub(super) fn decode<T: Serialize + DeserializeOwned>(stored: &[u8]) -> Result<T, DecodeError> {
    decode_with(stored, super::decode_body)
}

/// As [`decode`], with another decoder for the postcard.
pub(super) fn decode_with<T: Serialize>(
    stored: &[u8],
    decode_body: impl FnOnce(&[u8]) -> Result<T, DecodeError>,
) -> Result<T, DecodeError> {
    let (checksum, body) = stored.split_first_chunk().ok_or(DecodeError::Truncated)?;
    let value = decode_body(body)?;
    let is_intact = fingerprint::of_layout(&value) == Some(u64::from_le_bytes(*checksum));
    if is_intact { Ok(value) } else { Err(DecodeError::Lossy) }
}

/// The length of `encoded` without its checksum, if it has one. Size limits count this length, so that a
/// value that fits as plain postcard also fits with a checksum.
#[cfg(any(feature = "raft", feature = "std", all(feature = "saga", feature = "cbor")))]
pub(crate) fn len_without_checksum(encoded: &[u8]) -> usize {
    postcard_in(encoded).map_or(encoded.len(), |body| body.len().saturating_add(1))
}

/// `encoded` as plain postcard. `None` if it has no checksum to remove.
#[cfg(feature = "raft")]
pub(crate) fn without_checksum(encoded: &[u8]) -> Option<Vec<u8>> {
    postcard_in(encoded).map(|body| [&[super::VERSION], body].concat())
}

#[cfg(any(feature = "raft", feature = "std", all(feature = "saga", feature = "cbor")))]
fn postcard_in(encoded: &[u8]) -> Option<&[u8]> {
    encoded.strip_prefix(&[MARK])?.get(CHECKSUM_BYTES..)
}
