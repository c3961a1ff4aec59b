//! Opens a store for an adapter. If the store is missing, an adapter's `start` fails, whereas its `open`
//! creates one.

use crate::driver::store::StoreError;

/// What a node does if its directory has no store.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::driver) enum IfMissing {
    Refuse,
    Create,
}

impl IfMissing {
    /// Opens a store, and creates it first if it is missing and `self` allows that. A store that is corrupt
    /// or incomplete is an error, and is never replaced by a new one.
    pub(in crate::driver) fn open<T>(
        self,
        open: impl Fn() -> Result<T, StoreError>,
        create: impl FnOnce() -> Result<(), StoreError>,
    ) -> Result<T, StoreError> {
        match open() {
            Err(StoreError::Missing { .. }) if self == Self::Create => {
                create()?;
                open()
            }
            opened => opened,
        }
    }
}
