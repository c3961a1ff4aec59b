//! The self-describing encoding: CBOR, with a decoder that never drops stored data.
//!
//! serde ignores an unknown field, and fills a missing `Option` with `None`. So after a field is renamed, its
//! stored value would be lost without an error. To detect that, we encode the decoded value again, and check
//! that the result contains everything that was stored.
//!
//! `UnknownFields::Ignore` relaxes this for messages from other programs, which we only read and never store
//! again. The type may then lack whole fields, but must keep the values of the fields that it has.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use ciborium::Value;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{DecodeError, EncodeError, fingerprint};

/// The first byte of a CBOR value. A postcard value starts with [`VERSION`](super::VERSION) instead, so the
/// two must never be equal.
pub(super) const MARK: u8 = 0xCB;

pub(super) fn encode<T: Serialize>(value: &T, out: &mut Vec<u8>) -> Result<(), EncodeError> {
    out.push(MARK);
    ciborium::into_writer(value, out).map_err(|_| EncodeError::Unsupported)
}

/// Decodes the bytes after [`MARK`].
pub(super) fn decode<T: Serialize + DeserializeOwned>(stored: &[u8]) -> Result<T, DecodeError> {
    decode_with(stored, UnknownFields::Refuse)
}

/// What a decoder does with a field that its type lacks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum UnknownFields {
    Refuse,
    Ignore,
}

/// As [`decode`], with a choice for unknown fields.
pub(super) fn decode_with<T: Serialize + DeserializeOwned>(
    stored: &[u8],
    unknown: UnknownFields,
) -> Result<T, DecodeError> {
    let value = read(stored)?;
    let mut again = Vec::with_capacity(stored.len());
    ciborium::into_writer(&value, &mut again).map_err(|_| DecodeError::Malformed)?;
    if again != stored {
        check_retained(stored, &again, unknown)?;
    }
    Ok(value)
}

/// Checks that decoding has lost nothing: `again`, the re-encoded value, must contain all items of `stored`.
/// This function is not generic, so that it is compiled once and not for every value type.
fn check_retained(stored: &[u8], again: &[u8], unknown: UnknownFields) -> Result<(), DecodeError> {
    let mut retained = sorted_items(again, |_| true)?.into_iter();
    let required = match unknown {
        UnknownFields::Refuse => sorted_items(stored, |_| true)?,
        UnknownFields::Ignore => {
            // Only require the fields that survived decoding as often as they were sent. We count instead of
            // just checking for presence, because all elements of an array have the same path but may have
            // different types, and only some of those types may know the field.
            let known = count_fields(again)?;
            let sent = count_fields(stored)?;
            sorted_items(stored, |field| known.get(&field) >= sent.get(&field))?
        }
    };
    let is_retained = required.into_iter().all(|item| retained.any(|other| other == item));
    if is_retained { Ok(()) } else { Err(DecodeError::Lossy) }
}

/// Counts how often each field occurs in `bytes`. A field is identified by the hash of its path, the field
/// names that lead to it.
fn count_fields(bytes: &[u8]) -> Result<BTreeMap<Option<u64>, usize>, DecodeError> {
    let mut counts = BTreeMap::new();
    sorted_items(bytes, |field| {
        let count: &mut usize = counts.entry(field).or_default();
        *count = count.saturating_add(1);
        true
    })?;
    Ok(counts)
}

fn read<T: DeserializeOwned>(mut bytes: &[u8]) -> Result<T, DecodeError> {
    // ciborium reads a string that the type only borrows, such as a key or a URL, into this buffer. Make it
    // as large as the input, so that any string fits.
    let mut scratch = alloc::vec![0; bytes.len().max(16)];
    match ciborium::de::from_reader_with_buffer(&mut bytes, &mut scratch) {
        Ok(value) if bytes.is_empty() => Ok(value),
        Ok(_) => Err(DecodeError::TrailingBytes { count: bytes.len() }),
        Err(ciborium::de::Error::Io(_)) => Err(DecodeError::Truncated),
        Err(_) => Err(DecodeError::Malformed),
    }
}

/// Returns a sorted list with one hash for each leaf value and map key in `bytes`. The hash also covers the
/// item's path, the field names that lead to it. It does not cover positions in arrays, because a set may be
/// re-encoded in a different order.
///
/// `includes` is called with the hash of each field's path, and the field is skipped if it returns false.
fn sorted_items(
    bytes: &[u8],
    mut includes: impl FnMut(Option<u64>) -> bool,
) -> Result<Vec<Option<u64>>, DecodeError> {
    let mut items = Vec::new();
    let mut unvisited = Vec::from([(None, read::<Value>(bytes)?)]);
    while let Some((path, value)) = unvisited.pop() {
        match value {
            Value::Array(elements) => unvisited.extend(elements.into_iter().map(|element| (path, element))),
            Value::Map(entries) => {
                for (key, value) in entries {
                    let field = fingerprint::of(&(path, key.as_text()));
                    if includes(field) && !is_empty(&value) {
                        unvisited.extend([(field, value), (path, key)]);
                    }
                }
            }
            item => items.push(fingerprint::of(&(path, item))),
        }
    }
    items.sort_unstable();
    Ok(items)
}

/// Whether a field holds no data, so that a type may omit it.
fn is_empty(value: &Value) -> bool {
    value.is_null()
        || value.as_array().is_some_and(Vec::is_empty)
        || value.as_map().is_some_and(Vec::is_empty)
}
