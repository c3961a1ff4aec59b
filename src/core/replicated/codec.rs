//! Encodes commands and snapshots.
//!
//! We decode each value once as a test before we store it. Otherwise one command that cannot be decoded would
//! halt every replica, and one such snapshot would replace the only readable copy of the state.
//!
//! The log holds commands as opaque bytes. So a release can replicate a command that it cannot apply, and the
//! application's types need not report their size or be cheap to clone.

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::hash::{Hash, Hasher};

use serde::{Deserialize, Serialize};

use super::Data;
use crate::versions::CHECKS_LEVEL;
use crate::wire::{EncodeError, Encoding, checked};
use crate::{Payload, Run};

/// An encoded command. Clones share the bytes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub struct Encoded(#[serde(with = "crate::serial::bytes")] pub(crate) Arc<[u8]>);

impl Encoded {
    /// Encodes `command`. `None` if it cannot be encoded, or does not read back as written.
    pub fn new<C: Data>(command: &C) -> Option<Self> {
        Self::with(Encoding::Postcard, command)
    }

    pub(crate) fn with<T: Data>(encoding: Encoding, value: &T) -> Option<Self> {
        encoding.encode(value).ok().map(|bytes| Self(bytes.into()))
    }

    /// The command. `None` if the bytes are not a `C`.
    #[must_use]
    pub fn decode<C: Data>(&self) -> Option<C> {
        Encoding::decode(&self.0).ok()
    }

    /// This command as it may enter a log at `level`. Callers encode their commands without knowing the
    /// level, so we remove the checksum afterwards (see [`encoding_at`]).
    pub(super) fn at_level(&self, level: u32) -> Self {
        let plain = (level < CHECKS_LEVEL).then(|| checked::without_checksum(&self.0)).flatten();
        plain.map_or_else(|| self.clone(), |bytes| Self(bytes.into()))
    }
}

/// The checksum of [`Encoding::Checked`] does not count. Raft's allowance for each entry covers it.
impl Payload for Encoded {
    fn size_bytes(&self) -> usize {
        checked::len_without_checksum(&self.0)
    }
}

/// The encoding in which a group at `level` writes the values of a state machine that asks for `wanted`.
///
/// Below `CHECKS_LEVEL`, a replica may run a release that cannot read a checksum. Its values would also be
/// shorter than ours, so it would evict other responses than we do.
#[must_use]
pub const fn encoding_at(wanted: Encoding, level: u32) -> Encoding {
    match wanted {
        Encoding::Checked if level < CHECKS_LEVEL => Encoding::Postcard,
        wanted => wanted,
    }
}

/// The size of `value`, measured without a copy where possible. `u32::MAX` if it cannot be encoded.
pub(super) fn measure<T: Data>(encoding: Encoding, value: &T) -> u32 {
    let size = postcard::serialized_size(value).ok();
    let size = size.or_else(|| Some(encoding.encode(value).ok()?.len()));
    size.and_then(|size| u32::try_from(size).ok()).unwrap_or(u32::MAX)
}

/// The parts of a snapshot, which are encoded one at a time.
pub trait PartSource {
    /// The next part, or `None` after the last one.
    fn next_part(&mut self, encoding: Encoding) -> Option<Result<Vec<u8>, EncodeError>>;
}

impl<I: Iterator<Item: Data>> PartSource for I {
    fn next_part(&mut self, encoding: Encoding) -> Option<Result<Vec<u8>, EncodeError>> {
        self.next().map(|part| encoding.encode(&part))
    }
}

/// Cuts the parts of a snapshot into chunks. Each part is prefixed with its length, and may span chunks.
///
/// All encoders compare equal and hash alike. That is sound for the model checker, because an encoder's
/// content follows from the log, the snapshot's index and the number of the next chunk, which are compared
/// elsewhere.
#[derive(Clone)]
#[allow(unreachable_pub, reason = "the default of a public type parameter")]
pub struct Encoder<I> {
    /// `None` after the last part.
    parts: Option<I>,
    encoding: Encoding,
    /// Encoded, but not in a chunk yet.
    bytes: VecDeque<u8>,
}

impl<I: PartSource> Encoder<I> {
    pub(crate) const fn new(parts: I, encoding: Encoding) -> Self {
        Self { parts: Some(parts), encoding, bytes: VecDeque::new() }
    }

    /// Encodes parts until more than `max_bytes` are buffered or the parts run out. Returns whether more than
    /// `max_bytes` are buffered, or `None` if a part cannot be encoded.
    pub(super) fn fill(&mut self, max_bytes: usize) -> Option<bool> {
        while self.bytes.len() <= max_bytes
            && let Some(parts) = &mut self.parts
        {
            let Some(part) = parts.next_part(self.encoding) else {
                self.parts = None;
                break;
            };
            self.push_bytes(&part.ok()?)?;
        }
        Some(self.bytes.len() > max_bytes)
    }

    /// Appends an extra part. Call this only after [`fill`](Self::fill) has exhausted the source, to keep the
    /// parts in order.
    pub(super) fn push(&mut self, part: &impl Data) -> Option<()> {
        self.push_bytes(&self.encoding.encode(part).ok()?)
    }

    fn push_bytes(&mut self, part: &[u8]) -> Option<()> {
        self.bytes.extend(u32::try_from(part.len()).ok()?.to_le_bytes());
        self.bytes.extend(part);
        Some(())
    }

    /// The next chunk, and whether it is the last one. `None` if a part cannot be encoded.
    pub(crate) fn next_chunk(&mut self, max_bytes: usize) -> Option<(Run<u8>, bool)> {
        self.fill(max_bytes)?;
        let length = max_bytes.min(self.bytes.len());
        let (front, back) = self.bytes.as_slices();
        let front = front.get(..length).unwrap_or(front);
        let chunk = [front, back.get(..length - front.len())?].concat();
        self.bytes.drain(..length);
        Some((chunk.into(), self.bytes.is_empty()))
    }
}

/// Passes each complete part in `bytes` to `restore`, and removes it. Returns false as soon as `restore` does.
pub(crate) fn take_parts(bytes: &mut Vec<u8>, mut restore: impl FnMut(&[u8]) -> bool) -> bool {
    let mut rest = bytes.as_slice();
    while let Some((length, after)) = rest.split_first_chunk()
        && let Some((part, after)) = after.split_at_checked(u32::from_le_bytes(*length) as usize)
    {
        if !restore(part) {
            return false;
        }
        rest = after;
    }
    bytes.drain(..bytes.len() - rest.len());
    true
}

impl<I> PartialEq for Encoder<I> {
    fn eq(&self, _other: &Self) -> bool {
        true
    }
}

impl<I> Eq for Encoder<I> {}

impl<I> Hash for Encoder<I> {
    fn hash<H: Hasher>(&self, _state: &mut H) {}
}

impl<I> fmt::Debug for Encoder<I> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Encoder").finish_non_exhaustive()
    }
}
