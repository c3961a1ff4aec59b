//! The adaptive encoding, which sagas use for their values: CBOR if it can represent the value and is not
//! much longer than postcard, and otherwise postcard with a checksum.
//!
//! Postcard stores no field names, so after a change of the type it would silently read `{ account, cents }`
//! as `{ cents, account }`. To prevent that, the checksum covers each item of the value together with the
//! names and positions of the fields and variants that lead to it. Such a value then fails to decode.
//!
//! The first bytes of an encoded value tell how much longer it is than plain postcard. Size limits do not
//! count these extra bytes, so a value that fits as postcard fits in every form.
//!
//! | first byte | then |
//! |---|---|
//! | [`cbor::MARK`] | CBOR that is no longer than postcard, or that postcard cannot hold |
//! | [`NAMED`] | the number of extra bytes, and CBOR |
//! | [`CHECKED`] | the checksum, and postcard without its version |

use alloc::vec::Vec;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{DecodeError, EncodeError, Encoding, VERSION, cbor, fingerprint};

const CHECKED: u8 = 0xCC;
const NAMED: u8 = 0xCD;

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
            return Ok(with_header(NAMED, &extra.to_le_bytes(), &named));
        }
    }
    let checksum = fingerprint::of_layout(value).ok_or(EncodeError::Unsupported)?;
    Ok(with_header(CHECKED, &checksum.to_le_bytes(), &compact))
}

/// Replaces the first byte of `encoded`, which names its format, with `mark` and `header`.
fn with_header(mark: u8, header: &[u8], encoded: &[u8]) -> Vec<u8> {
    [&[mark], header, encoded.get(1..).unwrap_or_default()].concat()
}

/// Decodes the `NAMED` and `CHECKED` forms. `None` if `bytes` starts with neither mark.
pub(super) fn decode<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Option<Result<T, DecodeError>> {
    match bytes.split_first()? {
        (&NAMED, rest) => {
            Some(rest.get(size_of::<u16>()..).ok_or(DecodeError::Truncated).and_then(cbor::decode))
        }
        (&CHECKED, rest) => Some(decode_checked(rest)),
        _ => None,
    }
}

fn decode_checked<T: Serialize + DeserializeOwned>(stored: &[u8]) -> Result<T, DecodeError> {
    let (checksum, body) = stored.split_first_chunk().ok_or(DecodeError::Truncated)?;
    let (value, _) = super::decode_in_any_form::<T>(&[&[VERSION], body].concat())?;
    let is_intact = fingerprint::of_layout(&value) == Some(u64::from_le_bytes(*checksum));
    if is_intact { Ok(value) } else { Err(DecodeError::Lossy) }
}

/// How much longer `encoded` is than plain postcard, because of its field names or its checksum. Size limits
/// exclude these bytes.
#[cfg(feature = "saga")]
pub(crate) fn extra_bytes(encoded: &[u8]) -> usize {
    match *encoded {
        [NAMED, low, high, ..] => u16::from_le_bytes([low, high]).into(),
        [CHECKED, ..] => size_of::<u64>(),
        _ => 0,
    }
}
