//! Encodes the value in a request. A replica that has just started may not know yet whether its group needs
//! postcard (feature level 0) or supports the adaptive encoding. It then prepares the request in both, and
//! the gateway picks one when it sends the request.

use core::any::type_name;
use std::sync::Arc;

use super::definition::{Catalog, Format};
use super::{Error, Value};
pub(super) use crate::internal::gateway::Fallback;
use crate::internal::wire::encode_adaptive;
use crate::saga::workflow::Command;
use crate::wire::{EncodeError, Encoding};

/// An encoded input, signal or result.
pub(super) struct Encoded {
    pub(super) bytes: Arc<[u8]>,
    /// The same value in postcard, as a fallback. Set only while we do not know which encoding the group
    /// needs.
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

    /// Builds the command that carries this value, and the fallback to send instead if the group turns out to
    /// need postcard.
    pub(super) fn commands(self, command: impl Fn(Arc<[u8]>) -> Command) -> (Command, Fallback) {
        let fallback = match self.postcard {
            None => Fallback::Same,
            Some(Ok(bytes)) => Fallback::Other(Box::new(command(bytes.into()))),
            Some(Err(_)) => Fallback::Missing,
        };
        (command(self.bytes), fallback)
    }
}
