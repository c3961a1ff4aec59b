//! The encodings of an application's values, and the round trip that each value passes before it is stored.

use alloc::vec::Vec;
use core::mem::discriminant;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{DecodeError, EncodeError, checked, fingerprint};

/// The format of an application's values. The first byte of a value names its format, so one log can contain several.
///
/// | change of the type | `Checked`, the default | `SelfDescribing` | `Postcard` |
/// |---|---|---|---|
/// | a variant at the end | works | works | works |
/// | a variant elsewhere; reordered variants or named fields | an error | works | **may read another value** |
/// | a new field that is an `Option` or has a default | an error | works | **may read another value** |
/// | another type of integer | the same number, or an error | works if the number fits, else an error | **may read another value** |
/// | a renamed field or variant | an error | an error | works |
/// | a removed field, or another type | an error | an error, unless the stored value is retained | **may read another value** |
///
/// To rename a field or a variant, keep its stored name with `#[serde(rename)]`, not `alias`. `testing::assert_pinned` finds
/// these errors in a test.
///
/// No format can detect what `Serialize` does not show: a `#[serde(skip)]` field returns as its default, swapped tuple elements
/// of one shape stay swapped, and inside a value, the first of two `untagged` variants of one type wins. Two kinds of values are
/// always plain postcard: those that a release before 0.2 wrote by default, and the keys of leaderless registers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Encoding {
    /// [`Checked`](Self::Checked) without its checksum. It saves eight bytes, but a changed type may misread old values.
    Postcard,
    /// CBOR (RFC 8949), with the names of fields and variants. Values nest at most 256 levels deep. Needs the feature `cbor`
    /// on every node that reads them.
    ///
    /// It refuses `Some` around a null: `Some(None)`, `Some(())`, `Some(Value::Null)`. Inside `tag` and `flatten`, it also
    /// refuses 128-bit numbers, and types with a compact form such as `IpAddr`.
    #[cfg(feature = "cbor")]
    SelfDescribing,
    /// For `driver::sagas`: `SelfDescribing`, unless that refuses the value or takes much more room than `Postcard`. Such a value is
    /// stored as postcard with a checksum of its names: after a change of its type it reads the same, or is an error.
    ///
    /// Everywhere else, and in [`encode`](Self::encode), it equals `SelfDescribing`: an older replica could not read the other form.
    #[cfg(feature = "cbor")]
    Adaptive,
    /// Postcard, which is compact and fast, with a checksum of the names and positions of the value's fields and variants.
    /// It cannot read `serde_json::Value`, `flatten`, `tag` or `untagged`.
    ///
    /// A service writes the checksum from level 3 on, because an older replica may be unable to read it.
    #[default]
    Checked,
}

impl Encoding {
    /// Encodes `value`, and checks that it reads back as written.
    ///
    /// # Errors
    /// [`EncodeError::Unsupported`] or [`EncodeError::Unreadable`].
    pub fn encode<T: Serialize + DeserializeOwned>(self, value: &T) -> Result<Vec<u8>, EncodeError> {
        if self == Self::Checked {
            // Decoding compares the checksums of both values, so the round trip needs no other comparison.
            let bytes = checked::encode(value)?;
            return Self::decode::<T>(&bytes).map_or(Err(EncodeError::Unreadable), |_| Ok(bytes));
        }
        let mut bytes = Vec::with_capacity(128);
        match self {
            #[cfg(feature = "cbor")]
            Self::SelfDescribing | Self::Adaptive => super::cbor::encode(value, &mut bytes)?,
            Self::Postcard | Self::Checked => super::encode(value, usize::MAX, &mut bytes)?,
        }
        let read = Self::decode(&bytes);
        // `compare` cannot notice if an `untagged` enum reads back as a different variant, because its
        // `Serialize` does not show the variant. So compare the discriminants too. Postcard cannot read such
        // enums at all, and needs no check.
        if self != Self::Postcard && read.as_ref().is_ok_and(|read| discriminant(read) != discriminant(value))
        {
            return Err(EncodeError::Unreadable);
        }
        compare(value, read).map(|()| bytes)
    }

    /// Decodes a value of any format. Unlike [`wire::decode`](super::decode), accepts hashed containers.
    ///
    /// # Errors
    /// [`DecodeError`].
    pub fn decode<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
        match bytes.split_first() {
            Some((&checked::MARK, rest)) => checked::decode(rest),
            #[cfg(feature = "cbor")]
            Some((&super::cbor::MARK, rest)) => super::cbor::decode(rest),
            #[cfg(feature = "cbor")]
            Some((&super::adaptive::NAMED, rest)) => super::adaptive::decode(rest),
            _ => super::decode_in_any_form(bytes).map(|(value, _)| value),
        }
    }

    /// As [`decode`](Self::decode), for a message of another program: ignores the fields of a self-describing value that `T` lacks.
    /// Do not use it for state that you store again, because those fields would be lost.
    ///
    /// # Errors
    /// [`DecodeError`].
    pub fn decode_message<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
        #[cfg(feature = "cbor")]
        if let Some(body) = bytes.strip_prefix(&[super::cbor::MARK]) {
            return super::cbor::decode_with(body, super::cbor::UnknownFields::Ignore);
        }
        Self::decode(bytes)
    }
}

/// Checks that `value` reads back as written, from a store or from a frame.
///
/// # Errors
/// [`EncodeError::Unsupported`] or [`EncodeError::Unreadable`].
pub fn check<T: Serialize + DeserializeOwned>(value: &T) -> Result<(), EncodeError> {
    let mut bytes = Vec::with_capacity(128);
    super::encode(value, usize::MAX, &mut bytes)?;
    compare(value, super::decode_in_any_order(&bytes))
}

/// As [`encode_with_checksum`](super::encode_with_checksum), but refuses a value that fails [`check`].
///
/// The simplest durable store saves its whole image before each batch completes. It suits small states, and has no lock against a
/// second process:
///
#[cfg_attr(feature = "raft", doc = "```")]
#[cfg_attr(not(feature = "raft"), doc = "```ignore")]
/// use std::{error::Error, fs, io::Write, path::Path};
/// use quorate::{durable::Image, raft, wire};
///
/// type Disk = Image<raft::Cell, raft::Entry<u64>>;
///
/// fn save(dir: &Path, disk: &Disk) -> Result<(), Box<dyn Error>> {
///     let (mut bytes, mut file) = (Vec::new(), fs::File::create(dir.join("next"))?);
///     wire::encode_for_storage(disk, b"image", usize::MAX, &mut bytes)?;
///     file.write_all(&bytes)?;
///     file.sync_all()?;
///     fs::rename(dir.join("next"), dir.join("image"))?;
///     // On Windows, `File::open` refuses a directory.
///     if cfg!(unix) {
///         fs::File::open(dir)?.sync_all()?;
///     }
///     Ok(())
/// }
///
/// fn open(dir: &Path) -> Result<Disk, Box<dyn Error>> {
///     Ok(wire::decode_from_storage(&fs::read(dir.join("image"))?, b"image")?)
/// }
/// ```
///
/// # Errors
/// [`EncodeError`]; `out` is then unchanged.
pub fn encode_for_storage<T: Serialize + DeserializeOwned>(
    value: &T,
    place: &[u8],
    limit: usize,
    out: &mut Vec<u8>,
) -> Result<(), EncodeError> {
    let start = out.len();
    super::encode_with_checksum(value, place, limit, out)?;
    let encoded = out.get(start..out.len().saturating_sub(super::CHECKSUM_LEN)).unwrap_or_default();
    compare(value, super::decode_in_any_order(encoded)).inspect_err(|_| out.truncate(start))
}

fn compare<T: Serialize>(written: &T, read: Result<T, DecodeError>) -> Result<(), EncodeError> {
    let read = read.ok().as_ref().and_then(fingerprint::of);
    if read.is_some() && read == fingerprint::of(written) { Ok(()) } else { Err(EncodeError::Unreadable) }
}
