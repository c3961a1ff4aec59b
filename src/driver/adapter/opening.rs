//! The difference between `start` and `open`.

use crate::driver::store::StoreError;

/// What a node does if its directory has no store.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::driver) enum IfMissing {
    Refuse,
    Create,
}

impl IfMissing {
    /// Opens a store. One that is damaged or incomplete is never created again.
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
