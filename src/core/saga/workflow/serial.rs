//! Serializes inputs and results as byte strings.
//!
//! By default, serde treats an `Arc<[u8]>` as a sequence and visits each byte. Every record is encoded and
//! checked several times, so a burst of large values could stall a leader for longer than its timeouts.
//! Postcard and JSON encode a byte string and a sequence of bytes identically, so this does not change the
//! stored format.

use alloc::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::saga::SagaState;

/// Serializes a field that contains an input, a result or a signal. Use it as `#[serde(with = "serial")]`.
pub(super) fn serialize<T: HasValue, S: Serializer>(field: &T, out: S) -> Result<S::Ok, S::Error> {
    field.clone().wrap().serialize(out)
}

pub(super) fn deserialize<'de, T: HasValue, D: Deserializer<'de>>(source: D) -> Result<T, D::Error> {
    T::Wrapped::deserialize(source).map(T::unwrap)
}

/// A type that contains an input, a result or a signal as an `Arc<[u8]>`.
pub(super) trait HasValue: Clone {
    /// The same type, with the `Arc<[u8]>` wrapped in a [`ByteString`].
    type Wrapped: Serialize + for<'de> Deserialize<'de>;

    fn wrap(self) -> Self::Wrapped;

    fn unwrap(wrapped: Self::Wrapped) -> Self;
}

impl HasValue for Arc<[u8]> {
    type Wrapped = ByteString;

    fn wrap(self) -> ByteString {
        ByteString(self)
    }

    fn unwrap(wrapped: ByteString) -> Self {
        wrapped.0
    }
}

impl HasValue for Option<Arc<[u8]>> {
    type Wrapped = Option<ByteString>;

    fn wrap(self) -> Self::Wrapped {
        self.map(ByteString)
    }

    fn unwrap(wrapped: Self::Wrapped) -> Self {
        wrapped.map(|bytes| bytes.0)
    }
}

impl HasValue for SagaState<Arc<[u8]>> {
    type Wrapped = SagaState<ByteString>;

    fn wrap(self) -> Self::Wrapped {
        map_input(self, ByteString)
    }

    fn unwrap(wrapped: Self::Wrapped) -> Self {
        map_input(wrapped, |bytes| bytes.0)
    }
}

fn map_input<A, B>(state: SagaState<A>, map: impl FnOnce(A) -> B) -> SagaState<B> {
    SagaState {
        definition: state.definition,
        version: state.version,
        fingerprint: state.fingerprint,
        input: map(state.input),
        cause: state.cause,
        done: state.done,
        refused: state.refused,
        undone: state.undone,
        stuck: state.stuck,
        failed_attempts: state.failed_attempts,
    }
}

/// Bytes that serde handles as one byte string, and not one byte at a time.
#[derive(Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct ByteString(#[serde(with = "crate::serial::bytes")] Arc<[u8]>);
