//! A node opens its store and its database, and starts.

use core::marker::PhantomData;
use std::path::Path;
use std::sync::Arc;

use super::erased::{Kind, kind_of};
use super::home::HOME;
use super::runner::JobRunner;
use super::workers::Workers;
use super::{DiskService, DiskStateMachine};
use crate::config::ConfigError;
use crate::driver::event_loop::error::StartError;
use crate::driver::runtime::monitor::block_on;
use crate::driver::runtime::tree;
use crate::driver::service::node::SharedNode;
use crate::driver::service::storage::name_damage;
use crate::driver::service::{Service, Setup};
use crate::internal::replicated::disk::Echo;
use crate::internal::replicated::supported_version;
use crate::internal::require;

/// A service whose state is a database.
impl Setup {
    /// As [`start`](Self::start), for a state [on disk](DiskStateMachine). [`create`](Self::create) is the same for both kinds.
    ///
    /// The database lives in `quorate.state`, inside `directory`. Move and delete the two only together. A start reads the log, and
    /// not the data.
    ///
    /// # Errors
    /// [`StartError`], also for the store of a service in memory, and inside a simulation. [`State`](StartError::State), if the
    /// database does not open, or is that of another cluster. A database that turns out to be older than the log stops the node soon
    /// after its start, before any read.
    pub fn start_on_disk<D: DiskStateMachine>(
        mut self,
        directory: impl AsRef<Path>,
        options: D::Options,
    ) -> Result<DiskService<D>, StartError> {
        self.config.max_version =
            supported_version(&self.config, D::MIN_VERSION, D::VERSION).map_err(StartError::Options)?;
        let (node, workers) = self.start_with_database(directory.as_ref(), kind_of::<D>(options))?;
        Ok(DiskService { service: Service::new(node), workers, state_machine: PhantomData })
    }

    fn start_with_database(
        self,
        directory: &Path,
        kind: Arc<dyn Kind>,
    ) -> Result<(SharedNode, Arc<Workers>), StartError> {
        refuse_simulation().map_err(StartError::Options)?;
        let identity = self.options.identity;
        let store = self.open_store(directory)?;
        let explain = |error| name_damage(error, directory, identity);
        let (runner, tenancy) = JobRunner::open(directory, kind, &store, lacks_database).map_err(explain)?;

        let workers = Workers::start(identity.node, runner)?;
        let launched = self.launch_prepared(store, Self::erased_state::<Echo>, &mut |driven| {
            let driven = driven.attach(&workers).map_err(|halt| StartError::State(Arc::new(halt)))?;
            tenancy.record().map_err(StartError::Store)?;
            Ok(driven)
        });
        if launched.is_err() {
            // Wait until the database is closed and unlocked, because the caller may try to start again
            // immediately.
            workers.close();
            block_on(workers.ended());
        }
        Ok((launched.map_err(explain)?, workers))
    }
}

/// Fails inside a simulation. A database writes real files, which a simulated power cut would not affect.
pub(super) fn refuse_simulation() -> Result<(), ConfigError> {
    require!(
        tree::admits_databases(),
        "directory",
        "is simulated, but a database needs real files: test it outside of a simulation"
    );
    Ok(())
}

/// Fails if `directory` belongs to a state on disk. Replaying its log into a state in memory would silently
/// lose the older data, which only the database has.
pub(in crate::driver::service) fn refuse_database(directory: &Path) -> Result<(), ConfigError> {
    let shown = directory.display();
    require!(
        !tree::exists(&directory.join(HOME)),
        "directory",
        "{shown} has a state on disk: use `start_on_disk` or `recover_on_disk`. A service cannot be converted"
    );
    Ok(())
}

pub(super) fn lacks_database(directory: &Path) -> ConfigError {
    let problem = format!(
        "{} has a log, but no {HOME}. If its state is in memory, use the functions without `on_disk`: a service cannot be converted. \
         If {HOME} was deleted, replace this node",
        directory.display()
    );
    ConfigError { field: "directory", problem }
}
