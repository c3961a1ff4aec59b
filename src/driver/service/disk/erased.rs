//! Type erasure: the node calls every database through these traits, so it is compiled only once. `call`
//! catches the panics of a database, and says in the error which method has failed.

use core::any::{Any, type_name};
use core::fmt;
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::sync::Arc;

use super::{Batch, DiskStateMachine, Fallible};
use crate::driver::runtime::catch_unwind;
use crate::driver::service::erased::ChangedType;
use crate::driver::service::reply::Value;
use crate::internal::replicated::disk::{EncodedBatch, Response};
use crate::internal::replicated::{ResponseHash, encode_with, encoding_at};
use crate::replicated::{Data, Error, Halt};

pub(super) type AnyReader = Arc<dyn Any + Send + Sync>;

/// A failure of a [database](DiskStateMachine), or of its files. It names the call that has failed, and its `source` is the error
/// of that call.
#[derive(Clone, Debug)]
pub struct StateError {
    doing: String,
    cause: Arc<dyn core::error::Error + Send + Sync>,
}

impl StateError {
    pub(super) fn new(
        doing: impl Into<String>,
        cause: impl Into<Box<dyn core::error::Error + Send + Sync>>,
    ) -> Self {
        Self { doing: doing.into(), cause: cause.into().into() }
    }
}

impl fmt::Display for StateError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} has failed: {}", self.doing, self.cause)
    }
}

impl core::error::Error for StateError {
    fn source(&self) -> Option<&(dyn core::error::Error + 'static)> {
        Some(self.cause.as_ref())
    }
}

/// Runs application code, and turns its error or panic into a `StateError`. `doing` describes the call for
/// that error.
pub(super) fn call<T>(
    doing: impl FnOnce() -> String,
    work: impl FnOnce() -> Fallible<T>,
) -> Result<T, StateError> {
    let result = catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
        let text =
            panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
        Err(format!("it panicked: {}", text.unwrap_or("without a text")).into())
    });
    result.map_err(|cause| StateError::new(doing(), cause))
}

/// A type of database, with its options.
pub(super) trait Kind: Send + Sync {
    fn application(&self) -> &'static str;
    fn open(&self, directory: &Path) -> Fallible<Opened>;
    fn checkpoint(&self, reader: &AnyReader, directory: &Path) -> Fallible;
}

/// The result of [`DiskStateMachine::open`].
pub(super) struct Opened {
    pub(super) database: Box<dyn AnyDatabase>,
    pub(super) reader: AnyReader,
    pub(super) stamp: Option<Vec<u8>>,
}

/// An open database of any type.
pub(super) trait AnyDatabase: Send {
    fn apply(&mut self, batch: &EncodedBatch) -> Fallible<Vec<(Response, ResponseHash)>>;
    fn sync(&mut self) -> Fallible;
    fn digest(&mut self) -> Fallible<Option<u64>>;
    fn reusable_bytes(&self) -> Fallible<u64>;
}

struct KindOf<D: DiskStateMachine>(D::Options);

pub(super) fn kind_of<D: DiskStateMachine>(options: D::Options) -> Arc<dyn Kind> {
    Arc::new(KindOf::<D>(options))
}

impl<D: DiskStateMachine> Kind for KindOf<D> {
    fn application(&self) -> &'static str {
        D::APPLICATION
    }

    fn open(&self, directory: &Path) -> Fallible<Opened> {
        let (database, reader, stamp) = D::open(directory, &self.0)?;
        Ok(Opened { database: Box::new(database), reader: Arc::new(reader), stamp })
    }

    fn checkpoint(&self, reader: &AnyReader, directory: &Path) -> Fallible {
        D::checkpoint((**reader).downcast_ref().ok_or("the reader has another type")?, directory)
    }
}

impl<D: DiskStateMachine> AnyDatabase for D {
    fn apply(&mut self, batch: &EncodedBatch) -> Fallible<Vec<(Response, ResponseHash)>> {
        if batch.version < D::MIN_VERSION && !batch.commands.is_empty() {
            return Err(Halt::RetiredVersion(batch.version).into());
        }
        let decoded = batch.commands.iter().map(|(index, command)| {
            let unreadable =
                || ChangedType { name: type_name::<D::Command>(), halt: Halt::UnreadableCommand(*index) };
            command.decode().map(|command| (*index, command)).ok_or_else(unreadable)
        });
        let commands = decoded.collect::<Result<_, _>>()?;
        let EncodedBatch { version, level, stamp, .. } = *batch;
        let responses =
            DiskStateMachine::apply(self, Batch { commands, stamp: stamp.encode(), version, level })?;
        let found = responses.len();
        let expected = batch.commands.len();
        if found != expected {
            return Err(format!(
                "it has returned {found} responses for {expected} commands: return one for each"
            )
            .into());
        }
        let encoding = encoding_at(D::ENCODING, level);
        Ok(responses.iter().map(|it| (Response(encode_with(encoding, it)), ResponseHash::of(it))).collect())
    }

    fn sync(&mut self) -> Fallible {
        DiskStateMachine::sync(self)
    }

    fn digest(&mut self) -> Fallible<Option<u64>> {
        DiskStateMachine::digest(self)
    }

    fn reusable_bytes(&self) -> Fallible<u64> {
        DiskStateMachine::reusable_bytes(self)
    }
}

/// Decodes the response to a write. This runs on the caller's thread, not in the event loop.
pub(super) fn decode_response<R: Data>(value: Value) -> Option<Result<R, Error>> {
    Some(value.downcast::<Response>()?.decode())
}
