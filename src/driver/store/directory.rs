//! Opens and creates the directory of a store, and converts I/O errors to `StoreError`.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use super::StoreError;
use crate::driver::runtime::directory::{Claim, DirectoryHandle, Permissions};

/// Opens the directory of an existing store. If it is missing, the error names the file `expected` in it.
pub(in crate::driver) fn open_directory(path: &Path, expected: &str) -> Result<DirectoryHandle, StoreError> {
    DirectoryHandle::open(path).map_err(|error| match error.kind() {
        ErrorKind::NotFound => StoreError::Missing { path: path.join(expected) },
        _ => failed("opening the store")(error),
    })
}

/// Opens the directory for a new store, and creates it if it is missing.
pub(in crate::driver) fn create_directory(
    path: &Path,
    inherited: Option<Permissions>,
) -> Result<DirectoryHandle, StoreError> {
    DirectoryHandle::create(path, inherited).map_err(failed("creating the store"))
}

/// Fails if the claimed path no longer leads to the file that the store has open. Call this before each
/// write: an operator may have moved our files away and put another store into the directory, and we would
/// then modify that store.
pub(in crate::driver) fn check_claim(claim: &Claim) -> Result<(), StoreError> {
    claim.lost_path().map_or(Ok(()), |path| Err(StoreError::LostDirectory { path: path.to_owned() }))
}

/// Converts an I/O error of the operation `doing`.
pub(in crate::driver) fn failed(doing: &'static str) -> impl Fn(io::Error) -> StoreError {
    move |error| StoreError::Io { doing, cause: Arc::new(error) }
}
