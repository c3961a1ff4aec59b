//! An encoded key or value.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::Payload;
use crate::internal::wire::len_without_checksum;

/// Reference-counted bytes. They are serialized as one byte string, because serde would otherwise handle each
/// byte separately.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Bytes(#[serde(with = "crate::internal::bytes")] pub(super) Arc<[u8]>);

/// The checksum of a value does not count against the limits.
impl Payload for Bytes {
    fn size_bytes(&self) -> usize {
        len_without_checksum(&self.0)
    }
}
