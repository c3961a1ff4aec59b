//! The commands for a service whose state is a database on disk.

use std::path::{Path, PathBuf};

use quorate::driver::service::{BackupError, DiskService, DiskStateMachine, RecoveryPlan, Restored, Setup};

use crate::kind::{Kind, Salvage};
use crate::restore::progress;
use crate::signals::stop_service_on_signals;
use crate::{Command, Error, Mounted, NodeOptions, Recover, Restore, Run, exit_on_early_signals};

impl<N: NodeOptions> Command<N> {
    /// As [`run`](Self::run), for a state on disk. `restore` and `recover` open the database with `options`.
    ///
    /// # Errors
    /// Those of the command.
    pub fn run_on_disk<D: DiskStateMachine>(&self, options: D::Options) -> Result<(), Error> {
        self.run_for(OnDisk::<D>(options))
    }
}

impl<N: NodeOptions> Restore<N> {
    /// As [`run`](Self::run), for a state on disk.
    ///
    /// # Errors
    /// As for `run`, and for the backup of a service in memory.
    pub fn run_on_disk<D: DiskStateMachine>(&self, options: D::Options) -> Result<(), Error> {
        self.run_for(OnDisk::<D>(options))
    }
}

impl<N: NodeOptions> Recover<N> {
    /// As [`run`](Self::run), for a state on disk.
    ///
    /// # Errors
    /// As for `run`, and for the option `--salvage`.
    pub fn run_on_disk<D: DiskStateMachine>(&self, options: D::Options) -> Result<(), Error> {
        self.run_for(OnDisk::<D>(options))
    }
}

impl<N: NodeOptions> Run<N> {
    /// As [`start`](Self::start), for a state on disk. Serve your clients through [`Mounted::node`] on other threads, and call
    /// [`Mounted::join`].
    ///
    /// # Errors
    /// As for `start`, and if the database does not open or belongs to another cluster.
    pub fn start_on_disk<D: DiskStateMachine>(
        &self,
        options: D::Options,
    ) -> Result<Mounted<DiskService<D>>, Error> {
        exit_on_early_signals()?;
        let mounted = self.start_on_disk_without_signals::<D>(options)?;
        stop_service_on_signals(mounted.node().clone())?;
        Ok(mounted)
    }

    /// As [`start_without_signals`](Self::start_without_signals), for a state on disk.
    ///
    /// # Errors
    /// As [`start_on_disk`](Self::start_on_disk).
    pub fn start_on_disk_without_signals<D: DiskStateMachine>(
        &self,
        options: D::Options,
    ) -> Result<Mounted<DiskService<D>>, Error> {
        let service = self.open(|setup, directory| setup.start_on_disk::<D>(directory, options))?;
        Mounted::new(&service, self.node.directory(), &self.monitoring)
    }
}

struct OnDisk<D: DiskStateMachine>(D::Options);

impl<D: DiskStateMachine> Kind for OnDisk<D> {
    fn plan(setup: &Setup, chosen: &Path, others: &[&PathBuf]) -> Result<RecoveryPlan, BackupError> {
        setup.plan_recovery_on_disk::<D>(chosen, others)
    }

    fn restore(self, setup: &Setup, backup: &Path, directory: &Path) -> Result<Restored, BackupError> {
        setup.restore_on_disk::<D>(backup, directory, self.0, progress())
    }

    fn recover(self, setup: &Setup, survivor: &Path, directory: &Path) -> Result<Restored, BackupError> {
        setup.recover_on_disk::<D>(survivor, directory, self.0, progress())
    }

    fn salvage() -> Result<Salvage, Error> {
        let problem = "--salvage does not work for a state on disk: recover from a node with an intact log, or restore a backup";
        Err(Error::Invalid(problem.to_owned()))
    }
}
