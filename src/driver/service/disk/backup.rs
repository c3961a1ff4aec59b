//! Backups, restores and recoveries of a state on disk. The core's `backup/disk.rs` decides the format and
//! the order of steps, and this file does the I/O.

use std::io::{self, Read, Seek, Write};
use std::path::Path;
use std::sync::Arc;

use super::erased::{Kind, StateError, kind_of};
use super::files::Packer;
use super::home::{HOME, Home, OpenState, current_in};
use super::runner::JobRunner;
use super::start::{lacks_database, refuse_simulation};
use super::workers::Workers;
use super::{DiskStateMachine, Fallible};
use crate::config::ConfigError;
use crate::driver::runtime::directory::{HEAD, Permissions};
use crate::driver::runtime::{files, lock, random, tree};
use crate::driver::service::backup::{BUFFER_BYTES, Reporter, read_some};
use crate::driver::service::node::Node;
use crate::driver::service::tenancy::Tenancy;
use crate::driver::service::{BackupError, BackupInfo, Progress, RecoveryPlan, Restored, Setup, Stage};
use crate::driver::store::directory::{create_directory, open_directory};
use crate::driver::store::wal_store::{StoreReader, WalStore};
use crate::driver::store::{Store, StoreError};
use crate::durable::{Identity, Image, Record};
use crate::internal::replicated::disk::{CopyWriter, Database, EncodedBatch, FilePart, Rebuild, last_entry};
use crate::internal::replicated::{begin_rebuild, progress_of};
use crate::raft::{Cell, Entry, Index, Position, StoreId};
use crate::replicated::backup::{BackupPermit, NewCluster};
use crate::replicated::{Member, Operation};

type Stored = Entry<Operation>;
/// Makes records durable in a store of the application.
type WriteRecords<'a> = &'a mut dyn FnMut(&[Record<Cell, Stored>]) -> Fallible;

impl Node {
    /// Writes a backup from a checkpoint.
    pub(in crate::driver::service) fn back_up_database(
        &self,
        workers: &Arc<Workers>,
        output: &mut dyn Write,
        progress: Reporter<'_>,
    ) -> Result<BackupInfo, BackupError> {
        let diverged = || lock(&self.state.health).status.diverged;
        let permit = self.request_backup().typed::<BackupPermit>().wait();
        // If we are overruled, the read has failed too, but this error says more.
        refuse_diverged(diverged())?;
        let permit = permit.map_err(BackupError::Request)?;
        let health = self.health();
        let source = Identity { cluster: health.cluster, node: health.node };
        workers.runner.back_up(source, &permit, &diverged, output, progress)
    }
}

/// Fails if the replica has diverged, because a restore cannot tell a wrong state from a right one.
fn refuse_diverged(since: Option<Index>) -> Result<(), BackupError> {
    since.map_or(Ok(()), |since| Err(BackupError::Diverged { since }))
}

impl JobRunner {
    /// Writes a backup from a checkpoint. `diverged` returns the replica's present status of that name. We ask
    /// again at the end, since a divergence may be found while we write.
    pub(super) fn back_up(
        &self,
        source: Identity,
        permit: &BackupPermit,
        diverged: &dyn Fn() -> Option<Index>,
        output: &mut dyn Write,
        progress: Reporter<'_>,
    ) -> Result<BackupInfo, BackupError> {
        refuse_diverged(diverged())?;
        let mut copy = self.checkpoint_for_backup()?;
        let mut writer = CopyWriter::new(source, self.kind.application(), copy.stamp.as_deref(), permit)?;
        let mut written = 0;
        while let Some(part) = copy.next_part()? {
            let bytes = writer.add(part)?;
            output.write_all(&bytes)?;
            written += bytes.len() as u64;
            progress(Stage::Writing, progress_of(written, None));
        }
        refuse_diverged(diverged())?;
        let (bytes, summary) = writer.finish()?;
        output.write_all(&bytes)?;
        output.flush()?;
        Ok(summary.into())
    }
}

/// New clusters from the old data of a state on disk. These calls block. There is no `salvage`.
impl Setup {
    /// As [`restore`](Self::restore), from a backup of a [`DiskService`](super::DiskService). Then call
    /// [`start_on_disk`](Self::start_on_disk).
    ///
    /// # Errors
    /// As for `restore`, and for the backup of a service in memory. A call that fails deletes the store that it has begun, if the disk
    /// allows that, so it can be repeated. After a crash, empty `directory`.
    pub fn restore_on_disk<D: DiskStateMachine>(
        &self,
        backup: impl AsRef<Path>,
        directory: impl AsRef<Path>,
        options: D::Options,
        mut progress: impl FnMut(Stage, Progress),
    ) -> Result<Restored, BackupError> {
        let cluster = self.new_cluster_on_disk(D::VERSION)?;
        let target = Target::new(self.log_store(), directory.as_ref(), kind_of::<D>(options), &mut progress);
        target.restore(cluster, backup.as_ref()).map_err(|error| error.at(backup.as_ref()))
    }

    /// As [`recover`](Self::recover), from the directory of a stopped [`DiskService`](super::DiskService), which is only read. Its
    /// database is copied, and the rest of its log is applied to that copy.
    ///
    /// # Errors
    /// As for `recover`, and if that database is older than its log. A failure leaves what that of
    /// [`restore_on_disk`](Self::restore_on_disk) does.
    pub fn recover_on_disk<D: DiskStateMachine>(
        &self,
        survivor: impl AsRef<Path>,
        directory: impl AsRef<Path>,
        options: D::Options,
        mut progress: impl FnMut(Stage, Progress),
    ) -> Result<Restored, BackupError> {
        let cluster = self.new_cluster_on_disk(D::VERSION)?;
        Target::new(self.log_store(), directory.as_ref(), kind_of::<D>(options), &mut progress)
            .recover(cluster, survivor.as_ref())
    }

    /// As [`plan_recovery`](Self::plan_recovery), for a state on disk. A stopped node counts with the last entry of its log. No
    /// database is opened.
    ///
    /// # Errors
    /// [`BackupError`], if the chosen source is unusable.
    pub fn plan_recovery_on_disk<D: DiskStateMachine>(
        &self,
        chosen: impl AsRef<Path>,
        others: &[impl AsRef<Path>],
    ) -> Result<RecoveryPlan, BackupError> {
        let others: Vec<_> = others.iter().map(AsRef::as_ref).collect();
        self.plan_sources(None, D::APPLICATION, chosen.as_ref(), &others)
    }

    const fn log_store<'a>(&self) -> NewStore<'a> {
        NewStore::Log(self.options.identity)
    }

    fn new_cluster_on_disk(&self, version: u32) -> Result<NewCluster, BackupError> {
        refuse_simulation().and_then(|()| self.validate()).map_err(BackupError::Setup)?;
        let mut config = self.config.clone();
        config.max_version = config.max_version.min(version);
        let founder = Member { me: self.options.identity.node, config: config.into() };
        // Pass no limit, so that the configured chunk sizes are not lowered. The driver checks them against
        // its message size when the node starts.
        let max_message_bytes = usize::MAX;
        let unix_time = self.options.runtime.wall_time();
        Ok(NewCluster::new(founder, &Image::default(), StoreId(random()), unix_time, max_message_bytes)?)
    }
}

/// The identity of the stopped node in `directory`, and the position of its last log entry.
pub(in crate::driver::service) fn read_survivor(
    directory: &Path,
    application: &'static str,
) -> Result<(Identity, Position), BackupError> {
    Ok(last_entry(&open_survivor(directory, application)?)?)
}

fn open_survivor(
    directory: &Path,
    application: &'static str,
) -> Result<StoreReader<Cell, Stored>, BackupError> {
    let store = StoreReader::open(directory).map_err(BackupError::Store)?;
    if !tree::exists(&directory.join(HOME)) {
        return Err(BackupError::Setup(lacks_database(directory)));
    }
    Tenancy::check(directory, application).map_err(BackupError::Store)?;
    // A stopping node closes its Raft store before the database has finished its last batch, so check the
    // database's lock as well. Copying files that still change would give a torn copy.
    if Home::is_locked(directory) {
        return Err(BackupError::Store(StoreError::Locked { path: directory.join(HOME) }));
    }
    Ok(store)
}

/// Restores `backup` into the database in `directory`, and into a store of the application. The database supports
/// no later version than `version`.
pub(super) fn restore_beside(
    mut cluster: NewCluster,
    backup: &mut dyn Read,
    directory: &Path,
    (kind, version): (Arc<dyn Kind>, u32),
    write: WriteRecords<'_>,
) -> Result<Restored, BackupError> {
    write(&[begin_rebuild(&mut cluster, version)]).map_err(io::Error::other)?;
    let home = directory.join(HOME);
    if tree::exists(&home) {
        let problem = format!("{} exists: restore into a directory without a database", home.display());
        return Err(BackupError::Setup(ConfigError { field: "directory", problem }));
    }
    let application = kind.application();
    if !tree::exists(directory) {
        create_directory(directory, None).map_err(BackupError::Store)?;
    }
    let tenancy = Tenancy::check(directory, application).map_err(BackupError::Store)?;
    let restored =
        Target::new(NewStore::Own(write), directory, kind, &mut |_, _| {}).rebuild(cluster, backup);
    if restored.is_ok() {
        tenancy.record().map_err(BackupError::Store)?;
    } else {
        // Ignore a failure, because the original error is the one to report.
        let _ = tree::remove(&home);
    }
    restored
}

/// Where the records of a new cluster go.
enum NewStore<'a> {
    /// Into a log store with this owner, beside the database.
    Log(Identity),
    Own(WriteRecords<'a>),
}

/// The directory of a new cluster's first node, into which a restore or a recovery writes.
struct Target<'a> {
    new_store: NewStore<'a>,
    directory: &'a Path,
    permissions: Option<Permissions>,
    kind: Arc<dyn Kind>,
    survivor: Option<&'a Path>,
    /// The Raft store and the database. Both are `None` until the first call of `write` creates them.
    store: Option<WalStore<Cell, Stored>>,
    state: Option<OpenState>,
    progress: Reporter<'a>,
    unpacked_bytes: u64,
    replayed_commands: u64,
}

impl<'a> Target<'a> {
    fn new(
        new_store: NewStore<'a>,
        directory: &'a Path,
        kind: Arc<dyn Kind>,
        progress: Reporter<'a>,
    ) -> Self {
        Self {
            new_store,
            directory,
            permissions: None,
            kind,
            survivor: None,
            store: None,
            state: None,
            progress,
            unpacked_bytes: 0,
            replayed_commands: 0,
        }
    }

    fn restore(mut self, cluster: NewCluster, backup: &Path) -> Result<Restored, BackupError> {
        let mut file = files::open(backup)?;
        // Verify the whole file before we create anything. A pipe or a device has no length and can be read
        // only once, so it is verified only while it is restored.
        if file.length()?.is_some() {
            BackupInfo::verify(&mut file as &mut dyn Read)?;
            file.rewind()?;
        }
        self.permissions = file.private_permissions()?;
        let restored = self.rebuild(cluster, &mut file);
        self.close(restored)
    }

    fn rebuild(&mut self, cluster: NewCluster, backup: &mut dyn Read) -> Result<Restored, BackupError> {
        let application = self.kind.application();
        let mut buffer = vec![0; BUFFER_BYTES];
        let read = || Ok(read_some(backup, &mut buffer)?.to_vec());
        Rebuild::new(cluster, self).restore(application, read)
    }

    fn recover(mut self, cluster: NewCluster, survivor: &'a Path) -> Result<Restored, BackupError> {
        let store = open_survivor(survivor, self.kind.application())?;
        self.permissions = open_directory(survivor, HEAD).map_err(BackupError::Store)?.permissions();
        self.survivor = Some(survivor);
        let restored = Rebuild::new(cluster, &mut self).recover(&store);
        self.close(restored)
    }

    /// Closes the database. On success, gives its files the same owner as the store, and records the name of the
    /// application. On failure, deletes both, so that the call can be retried.
    fn close(mut self, result: Result<Restored, BackupError>) -> Result<Restored, BackupError> {
        self.state = None;
        let home = self.directory.join(HOME);
        if result.is_ok() {
            tree::adopt_owner(&home, &self.directory.join(HEAD))?;
            let tenancy = Tenancy::check(self.directory, self.kind.application());
            tenancy.and_then(|tenancy| tenancy.record()).map_err(BackupError::Store)?;
        } else if self.store.take().is_some_and(|store| store.delete().is_ok()) {
            // We create a store only in an empty directory, so everything here is ours to delete. Ignore a
            // failure to do so, because the original error is the one to report.
            let _ = tree::remove(&home);
        }
        result
    }

    fn create_store(
        &mut self,
        identity: Identity,
        records: &[Record<Cell, Stored>],
    ) -> Result<(), StoreError> {
        WalStore::create_in(create_directory(self.directory, self.permissions)?, identity, records)?;
        self.store = Some(WalStore::open(self.directory, identity)?);
        Ok(())
    }

    fn create_database(&mut self) -> Result<(), BackupError> {
        let locked = || BackupError::Store(StoreError::Locked { path: self.directory.join(HOME) });
        let (state, _) =
            OpenState::open(Arc::clone(&self.kind), Home::lock(self.directory)?.ok_or_else(locked)?)?;
        self.state = Some(state);
        Ok(())
    }

    fn state(&mut self) -> Result<&mut OpenState, StateError> {
        self.state.as_mut().ok_or_else(|| StateError::new("the restore", "the store is not created"))
    }
}

impl Database for Target<'_> {
    type Error = BackupError;

    fn write(&mut self, records: &[Record<Cell, Stored>]) -> Result<(), BackupError> {
        match (&mut self.new_store, &mut self.store) {
            (NewStore::Own(write), _) => write(records).map_err(io::Error::other)?,
            (NewStore::Log(_), Some(store)) => store.write(records).map_err(BackupError::Store)?,
            (&mut NewStore::Log(identity), None) => {
                self.create_store(identity, records).map_err(BackupError::Store)?;
            }
        }
        if self.state.is_none() { self.create_database() } else { Ok(()) }
    }

    fn adopt_survivor(&mut self) -> Result<Option<Vec<u8>>, BackupError> {
        let Some(current) = self.survivor.map(current_in).transpose()?.flatten() else { return Ok(None) };
        // Opening a database may write to it, and the survivor must stay untouched. So we copy its files, and
        // open the copy.
        let mut packer = Packer::new(&current)?;
        self.unpack(true, Vec::new())?;
        while let Some(part) = packer.next_part()? {
            self.unpack(false, vec![part])?;
        }
        self.install()
    }

    fn unpack(&mut self, is_first: bool, parts: Vec<FilePart>) -> Result<(), BackupError> {
        for part in &parts {
            if let FilePart::File { data, .. } = part {
                self.unpacked_bytes += data.len() as u64;
            }
        }
        self.state()?.unpack(is_first, parts)?;
        (self.progress)(Stage::Writing, progress_of(self.unpacked_bytes, None));
        Ok(())
    }

    fn install(&mut self) -> Result<Option<Vec<u8>>, BackupError> {
        Ok(self.state()?.install()?)
    }

    fn apply(&mut self, batch: EncodedBatch) -> Result<(), BackupError> {
        self.state()?.apply(&batch)?;
        if !batch.commands.is_empty() {
            self.replayed_commands += batch.commands.len() as u64;
            (self.progress)(Stage::Replaying, progress_of(self.replayed_commands, None));
        }
        Ok(())
    }

    fn sync(&mut self) -> Result<(), BackupError> {
        Ok(self.state()?.sync()?)
    }
}

impl From<StateError> for BackupError {
    fn from(error: StateError) -> Self {
        Self::State(Arc::new(error))
    }
}
