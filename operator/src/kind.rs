//! Lets the commands `restore` and `recover` work the same way whether a service keeps its state in memory or
//! on disk.

use std::marker::PhantomData;
use std::path::{Path, PathBuf};

use quorate::driver::service::{BackupError, RecoveryPlan, Restored, Salvaged, Served, Setup};

use crate::Error;
use crate::restore::progress;

/// A function that recovers a damaged store: it reads the first directory as far as the log is intact, and
/// creates a new store in the second.
pub(crate) type Salvage = fn(&Setup, &Path, &Path) -> Result<Salvaged, BackupError>;

/// The kind of a service's state, in memory or on disk. Each method calls the matching function of [`Setup`]
/// for that kind.
pub(crate) trait Kind {
    fn plan(setup: &Setup, chosen: &Path, others: &[&PathBuf]) -> Result<RecoveryPlan, BackupError>;
    fn restore(self, setup: &Setup, backup: &Path, directory: &Path) -> Result<Restored, BackupError>;
    fn recover(self, setup: &Setup, survivor: &Path, directory: &Path) -> Result<Restored, BackupError>;
    /// The function that implements `--salvage`, or an error if this kind of state does not support that
    /// option.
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
