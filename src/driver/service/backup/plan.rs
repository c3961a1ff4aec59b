//! Reads the backups and stores from which a cluster could be recovered, so that the core can
//! [compare](RecoveryPlan) them.

use core::time::Duration;
use std::path::Path;

use super::restore::OnLoss;
use super::{BackupError, BackupInfo};
use crate::driver::runtime::files;
use crate::driver::service::disk::read_survivor;
use crate::driver::service::launch::EmptyState;
use crate::driver::service::{RecoveryPlan, RecoverySource, Served, Setup};
use crate::driver::store::wal_store::Remains;
use crate::internal::replicated::plan_service;

impl Setup {
    /// Compares the source that you have `chosen` for a [restore](Self::restore), a [recovery](Self::recover) or a
    /// [salvage](Self::salvage) with the `others`. Each is a backup, or the directory of a stopped node. Nothing is written.
    ///
    /// Each store is salvaged in memory, so this call blocks about as long as a recovery from each would.
    ///
    /// ```no_run
    /// # use quorate::driver::service::{Served, Setup};
    /// # fn recover<Shop: Served>(setup: Setup) -> Result<(), Box<dyn std::error::Error>> {
    /// let plan = setup.plan_recovery::<Shop>("data.old", &["/backups/monday", "/mnt/node-2"])?;
    /// println!("{plan}");
    /// plan.check()?;
    /// println!("{}", setup.recover::<Shop>("data.old", "data", |_, _| {})?);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`BackupError`], if the chosen source is unusable. Another unusable source appears in the plan, with the reason.
    pub fn plan_recovery<S: Served>(
        &self,
        chosen: impl AsRef<Path>,
        others: &[impl AsRef<Path>],
    ) -> Result<RecoveryPlan, BackupError> {
        let others: Vec<_> = others.iter().map(AsRef::as_ref).collect();
        self.plan_sources(Some(Self::erased_state::<S>), S::APPLICATION, chosen.as_ref(), &others)
    }

    pub(in crate::driver::service) fn plan_sources(
        &self,
        empty: Option<EmptyState>,
        application: &'static str,
        chosen: &Path,
        others: &[&Path],
    ) -> Result<RecoveryPlan, BackupError> {
        let unix_time = self.options.runtime.wall_time();
        Reader { setup: self, empty, application, unix_time }.plan(chosen, others)
    }
}

struct Reader<'a> {
    setup: &'a Setup,
    /// Creates the empty state into which we replay a store. `None` for a state on disk, whose log we only
    /// inspect.
    empty: Option<EmptyState>,
    application: &'static str,
    unix_time: Duration,
}

impl Reader<'_> {
    fn plan(&self, chosen: &Path, others: &[&Path]) -> Result<RecoveryPlan, BackupError> {
        let mut first = RecoverySource::default();
        self.read(chosen, &mut first)?;
        let mut sources = vec![RecoverySource::default(); others.len()];
        for (path, source) in others.iter().zip(&mut sources) {
            match self.read(path, source) {
                Ok(()) => {}
                Err(error @ BackupError::Setup(_)) => return Err(error),
                Err(error) => source.remark = Some(error.to_string()),
            }
        }
        Ok(plan_service(first, sources, self.unix_time))
    }

    fn read(&self, path: &Path, source: &mut RecoverySource) -> Result<(), BackupError> {
        source.name = path.display().to_string();
        source.is_backup = !files::is_directory(path);
        if source.is_backup {
            self.read_backup(path, source).map_err(|error| error.at(path))
        } else {
            self.read_store(path, source)
        }
    }

    fn read_backup(&self, path: &Path, source: &mut RecoverySource) -> Result<(), BackupError> {
        let backup = BackupInfo::verify_all(&mut files::open(path)?)?;
        if !backup.application.is_empty() && backup.application != self.application {
            return Err(BackupError::OtherApplication { found: backup.application });
        }
        source.cluster = Some(backup.source.cluster);
        source.last = Some(backup.last);
        source.age = Some(self.unix_time.saturating_sub(Duration::from_secs(backup.unix_seconds)));
        Ok(())
    }

    fn read_store(&self, path: &Path, source: &mut RecoverySource) -> Result<(), BackupError> {
        let (owner, last) = match self.empty {
            Some(empty) => {
                let salvaged = self.setup.recover_from(path, None, OnLoss::Accept, empty, &mut |_, _| {})?;
                if salvaged.lost_entries > 0 || salvaged.lost_batches > 0 {
                    source.remark =
                        Some("its log is damaged after this entry, so it needs a salvage".to_owned());
                }
                (salvaged.restored.source, salvaged.restored.last)
            }
            None => read_survivor(path, self.application)?,
        };
        let changed = Remains::open(path).ok().and_then(|store| store.unchanged_since());
        source.cluster = Some(owner.cluster);
        source.last = Some(last);
        source.age = changed.map(|time| self.unix_time.saturating_sub(time));
        Ok(())
    }
}
