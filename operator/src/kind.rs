//! What `restore` and `recover` need to know about the state of a service.

use std::marker::PhantomData;
use std::path::{Path, PathBuf};

use quorate::driver::service::{BackupError, RecoveryPlan, Restored, Salvaged, Served, Setup};

use crate::Error;
use crate::restore::progress;

/// Recovers from the first directory into the second, as far as the log is intact.
pub(crate) type Salvage = fn(&Setup, &Path, &Path) -> Result<Salvaged, BackupError>;

/// A state in memory or on disk, with the functions of [`Setup`] for it.
pub(crate) trait Kind {
    fn plan(setup: &Setup, chosen: &Path, others: &[&PathBuf]) -> Result<RecoveryPlan, BackupError>;
    fn restore(self, setup: &Setup, backup: &Path, directory: &Path) -> Result<Restored, BackupError>;
    fn recover(self, setup: &Setup, survivor: &Path, directory: &Path) -> Result<Restored, BackupError>;
    /// The function for `--salvage`, or the refusal of that option.
    fn salvage() -> Result<Salvage, Error>;
}

pub(crate) struct InMemory<S>(PhantomData<S>);

impl<S> InMemory<S> {
    pub(crate) const fn new() -> Self {
        Self(PhantomData)
    }
}

impl<S: Served> Kind for InMemory<S> {
    fn plan(setup: &Setup, chosen: &Path, others: &[&PathBuf]) -> Result<RecoveryPlan, BackupError> {
        setup.plan_recovery::<S>(chosen, others)
    }

    fn restore(self, setup: &Setup, backup: &Path, directory: &Path) -> Result<Restored, BackupError> {
        setup.restore::<S>(backup, directory, progress())
    }

    fn recover(self, setup: &Setup, survivor: &Path, directory: &Path) -> Result<Restored, BackupError> {
        setup.recover::<S>(survivor, directory, progress())
    }

    fn salvage() -> Result<Salvage, Error> {
        Ok(|setup, survivor, directory| setup.salvage::<S>(survivor, directory, progress()))
    }
}
