//! Keeps a program away from the data of another one, by recording its
//! [`APPLICATION`](crate::replicated::StateMachine::APPLICATION) in a label beside the store (see `store/label.rs`).
//!
//! We check the name before the program sees any data, but record it only once the store has been recovered.
//! Otherwise a start that is refused would claim a directory without a name, and lock the right program out. A wrong
//! program that starts, and halts only at an entry, does claim it. The error then says which file to delete.

use std::path::Path;

use crate::driver::store::StoreError;
use crate::driver::store::label::Label;
use crate::id::GroupId;

const LABEL: &str = "application";

/// The proof that a store, or one group in it, does not belong to another application.
pub(in crate::driver) struct Tenancy {
    label: Label,
    application: &'static str,
}

impl Tenancy {
    /// Fails if the store in `directory` has a name other than `application`. Writes nothing.
    pub(in crate::driver) fn check(directory: &Path, application: &'static str) -> Result<Self, StoreError> {
        Self::check_label(Label::open(directory, LABEL)?, application)
    }

    /// As `check`, for one group of a host. The groups of a host may run different state machines, so each has
    /// its own label. Only a node of shards has one name for its whole directory.
    pub(super) fn check_group(
        directory: &Path,
        group: GroupId,
        application: &'static str,
    ) -> Result<Self, StoreError> {
        Self::check(directory, application)?;
        Self::check_label(group_label(directory, group)?, application)
    }

    fn check_label(label: Label, application: &'static str) -> Result<Self, StoreError> {
        let other = label.read()?.filter(|found| found != application);
        let tenancy = Self { label, application };
        tenancy.refuse(other)?;
        Ok(tenancy)
    }

    /// Records the name, unless it is empty. A program without a name must stay free to choose one later.
    pub(in crate::driver) fn record(&self) -> Result<(), StoreError> {
        if self.application.is_empty() {
            return Ok(());
        }
        self.refuse(self.label.record(self.application)?)
    }

    fn refuse(&self, other: Option<String>) -> Result<(), StoreError> {
        let Some(found) = other else { return Ok(()) };
        Err(StoreError::OtherApplication { path: self.label.path(), found, expected: self.application })
    }
}

pub(super) fn group_label(directory: &Path, group: GroupId) -> Result<Label, StoreError> {
    Label::open(directory, &format!("{LABEL}.{}", group.0))
}
