//! The adaptive encoding, which sagas use for their values: CBOR if it can represent the value and is not
//! much longer than postcard, and otherwise postcard with a checksum (see `checked.rs`).
//!
//! The first bytes of an encoded value tell how much longer it is than plain postcard. Size limits do not
//! count these extra bytes, so a value that fits as postcard fits in every form.
//!
//! | first byte | then |
//! |---|---|
//! | [`cbor::MARK`] | CBOR that is no longer than postcard, or that postcard cannot hold |
//! | [`NAMED`] | the number of extra bytes, and CBOR |
//! | [`checked::MARK`] | the checksum, and postcard without its version |

use alloc::vec::Vec;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{DecodeError, EncodeError, Encoding, cbor, checked};

pub(super) const NAMED: u8 = 0xCD;

/// Encodes `value` in CBOR. Falls back to postcard with a checksum if CBOR fails, or is more than
/// `slack_bytes` longer than postcard.
#[cfg_attr(not(feature = "std"), allow(dead_code, reason = "only the driver writes this encoding"))]
pub(crate) fn encode<T: Serialize + DeserializeOwned>(
    value: &T,
    slack_bytes: usize,
) -> Result<Vec<u8>, EncodeError> {
    let named = Encoding::SelfDescribing.encode(value);
    let Ok(compact) = Encoding::Postcard.encode(value) else { return named };
    if let Ok(named) = named {
        if named.len() <= compact.len() {
            return Ok(named);
        }
        let extra_bytes = named.len().saturating_sub(compact.len()).saturating_add(size_of::<u16>());
        if let Ok(extra) = u16::try_from(extra_bytes)
            && extra_bytes <= slack_bytes
        {
            return Ok([&[NAMED][..], &extra.to_le_bytes(), named.get(1..).unwrap_or_default()].concat());
        }
    }
    checked::encode(value)
}

/// Decodes the bytes that follow [`NAMED`].
pub(super) fn decode<T: Serialize + DeserializeOwned>(stored: &[u8]) -> Result<T, DecodeError> {
    stored.get(size_of::<u16>()..).ok_or(DecodeError::Truncated).and_then(cbor::decode)
}

/// How much longer `encoded` is than plain postcard, because of its field names or its checksum. Size limits
/// exclude these bytes.
#[cfg(feature = "saga")]
pub(crate) fn extra_bytes(encoded: &[u8]) -> usize {
    match *encoded {
        [NAMED, low, high, ..] => u16::from_le_bytes([low, high]).into(),
        _ => encoded.len().saturating_sub(checked::len_without_checksum(encoded)),
    }
}
