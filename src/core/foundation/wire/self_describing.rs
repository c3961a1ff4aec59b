//! A value in the self-describing encoding, inside a message or record.

use alloc::sync::Arc;
use core::cmp::Ordering;
use core::fmt;
use core::hash::{Hash, Hasher};
use core::ops::Deref;

use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_bytes::ByteBuf;

use super::{EncodeError, Encoding};
use crate::Payload;

/// An immutable value that is stored and sent as [`Encoding::SelfDescribing`]: a payload of Raft, of a saga or of a
/// transaction, or a value in a CRDT. Use it for types that will change, and for those that postcard cannot read.
///
/// Clones share the value. Values compare and hash by the bytes with which they were created: a NaN equals itself, but
/// two hashed containers with equal content may differ, and so may values from before and after a change of the type.
/// A store that was written with a plain `T` cannot be opened with this type.
///
/// ```
/// use quorate::wire::{self, SelfDescribing};
///
/// let order = serde_json::json!({ "item": "lamp", "count": 2 });
/// assert!(wire::check(&order).is_err());
/// let order = SelfDescribing::new(order)?;
/// wire::check(&order)?;
/// assert_eq!(order["count"], 2);
/// # Ok::<(), wire::EncodeError>(())
/// ```
pub struct SelfDescribing<T>(Arc<Decoded<T>>);

struct Decoded<T> {
    value: T,
    /// The bytes that `value` was created with or decoded from. We serialize these instead of encoding
    /// `value` again. So a release whose `T` has more fields forwards exactly the bytes that it received, and
    /// the enclosing message stays canonical.
    bytes: ByteBuf,
}

impl<T: Serialize + DeserializeOwned> SelfDescribing<T> {
    /// Encodes `value`.
    ///
    /// # Errors
    /// [`EncodeError`], if the value does not read back as written.
    pub fn new(value: T) -> Result<Self, EncodeError> {
        let mut bytes = Encoding::SelfDescribing.encode(&value)?;
        bytes.shrink_to_fit();
        Ok(Self(Arc::new(Decoded { value, bytes: ByteBuf::from(bytes) })))
    }
}

impl<T> Deref for SelfDescribing<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0.value
    }
}

impl<T> Payload for SelfDescribing<T> {
    fn size_bytes(&self) -> usize {
        self.0.bytes.len()
    }
}

impl<T> Serialize for SelfDescribing<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.bytes.serialize(serializer)
    }
}

impl<'de, T: Serialize + DeserializeOwned> Deserialize<'de> for SelfDescribing<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = ByteBuf::deserialize(deserializer)?;
        let body = bytes.strip_prefix(&[super::cbor::MARK]);
        let body =
            body.ok_or_else(|| D::Error::custom("the value is not in the self-describing encoding"))?;
        let value = super::cbor::decode(body).map_err(D::Error::custom)?;
        Ok(Self(Arc::new(Decoded { value, bytes })))
    }
}

impl<T> Clone for SelfDescribing<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T: fmt::Debug> fmt::Debug for SelfDescribing<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.value.fmt(f)
    }
}

impl<T> PartialEq for SelfDescribing<T> {
    fn eq(&self, other: &Self) -> bool {
        self.0.bytes == other.0.bytes
    }
}

impl<T> Eq for SelfDescribing<T> {}

impl<T> PartialOrd for SelfDescribing<T> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<T> Ord for SelfDescribing<T> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.bytes.cmp(&other.0.bytes)
    }
}

impl<T> Hash for SelfDescribing<T> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.bytes.hash(state);
    }
}
