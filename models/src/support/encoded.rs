//! Reads a disk with other types than those that wrote it.

use quorate::durable::{DurableState, Image, RecoverError};
use quorate::id::{CellId, LogId};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A disk that any type reads from its bytes.
pub(crate) struct Encoded<'a, V, E>(pub(crate) &'a Image<V, E>);

impl<V: Serialize, E: Serialize, X: DeserializeOwned, F: DeserializeOwned> DurableState<X, F>
    for Encoded<'_, V, E>
{
    fn cell(&self, cell: CellId) -> Result<Option<X>, RecoverError> {
        Ok(self.0.get(cell).map(convert))
    }

    fn entries(
        &self,
        log: LogId,
        from: u64,
        visit: &mut dyn FnMut(u64, F) -> bool,
    ) -> Result<(), RecoverError> {
        _ = self
            .0
            .log(log)
            .filter(|(index, _)| *index >= from)
            .all(|(index, entry)| visit(index, convert(entry)));
        Ok(())
    }
}

pub(crate) fn convert<T: DeserializeOwned>(value: &impl Serialize) -> T {
    let bytes = postcard::to_vec(value).expect("it encodes");
    postcard::from_bytes(&bytes).expect("it decodes")
}
