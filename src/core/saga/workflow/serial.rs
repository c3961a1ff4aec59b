//! Serializes inputs and results as byte strings.
//!
//! serde would visit each byte of an `Arc<[u8]>`, and every record is encoded and checked several times. A burst of large values
//! would then outlast the timeouts of a leader. Postcard and JSON write both forms alike.

use alloc::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::saga::SagaState;

/// Serializes a field that contains a value. Use it as `#[serde(with = "serial")]`.
pub(super) fn serialize<T: HasValue, S: Serializer>(field: &T, out: S) -> Result<S::Ok, S::Error> {
    field.clone().wrap().serialize(out)
}

pub(super) fn deserialize<'de, T: HasValue, D: Deserializer<'de>>(source: D) -> Result<T, D::Error> {
    T::Wrapped::deserialize(source).map(T::unwrap)
}

/// A type that contains a value.
pub(super) trait HasValue: Clone {
    /// The same type with a [`ByteString`].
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

/// A value that serde handles in one piece.
#[derive(Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct ByteString(#[serde(with = "crate::serial::bytes")] Arc<[u8]>);
