//! The value in a request. A replica may not know the format of its group yet, so it then prepares the request in both formats.

use core::any::type_name;
use std::sync::Arc;

use super::definition::{Catalog, Format};
use super::{Error, Value};
#[cfg(feature = "raft")]
pub(super) use crate::internal::gateway::Fallback;
use crate::internal::wire::encode_adaptive;
use crate::saga::workflow::Command;
use crate::wire::{EncodeError, Encoding};

#[cfg(not(feature = "raft"))]
#[allow(dead_code, reason = "only a group has levels")]
pub(super) enum Fallback {
    Same,
    Other(Box<Command>),
    Missing,
}

/// An input, a signal or a result.
pub(super) struct Encoded {
    pub(super) bytes: Arc<[u8]>,
    /// Set while the format is unknown.
    postcard: Option<Result<Vec<u8>, EncodeError>>,
}

impl Encoded {
    pub(super) fn new<T: Value>(catalog: &Catalog, value: &T) -> Result<Self, Error> {
        if catalog.format() != Format::Unknown {
            return Ok(Self { bytes: catalog.encode(value)?, postcard: None });
        }
        let adaptive = encode_adaptive(value, catalog.name_bytes);
        let bytes = adaptive.map_err(|cause| Error::Encode { found: type_name::<T>(), cause })?.into();
        Ok(Self { bytes, postcard: Some(Encoding::Postcard.encode(value)) })
    }

    /// The command with this value, and the one for a group at level 0.
    pub(super) fn commands(self, command: impl Fn(Arc<[u8]>) -> Command) -> (Command, Fallback) {
        let fallback = match self.postcard {
            None => Fallback::Same,
            Some(Ok(bytes)) => Fallback::Other(Box::new(command(bytes.into()))),
            Some(Err(_)) => Fallback::Missing,
        };
        (command(self.bytes), fallback)
    }
}
