//! Creates the store of a new cluster from a backup file, or from the directory of a surviving node. The
//! core's [`Restoration`] produces the records, and this file does the I/O.

use core::fmt;
use core::mem::take;
use std::io::{Read, Seek};
use std::path::Path;

use super::{BUFFER_BYTES, BackupError, BackupInfo, Reporter, read_some};
use crate::driver::runtime::directory::{HEAD, Permissions};
use crate::driver::runtime::{files, random};
use crate::driver::service::disk::refuse_database;
use crate::driver::service::erased::Erased;
use crate::driver::service::launch::EmptyState;
use crate::driver::service::tenancy::Tenancy;
use crate::driver::service::{Progress, Restored, Served, Setup, Stage};
use crate::driver::store::directory::{create_directory, open_directory};
use crate::driver::store::wal_store::{Remains, StoreReader, WalStore};
use crate::driver::store::{Store, StoreError};
use crate::durable::{DurableState, Image, Record};
#[cfg(doc)]
use crate::id::ClusterId;
use crate::internal::replicated::Hooks;
use crate::raft::{Cell, Entry, StoreId};
use crate::replicated::backup::{NewCluster, Restoration, RestorationStep};
use crate::replicated::{Halt, Member, Operation};

type Stored = Entry<Operation>;

/// The result of [`Setup::salvage`]. `Display` gives the report for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[must_use = "it says what is lost"]
pub struct Salvaged {
    /// The new cluster. Its [`last`](Restored::last) entry is the one before the damage.
    pub restored: Restored,
    /// The entries that are known to have followed.
    pub lost_entries: u64,
    /// The unreadable batches after those. Each may have held any number of entries.
    pub lost_batches: u64,
}

impl fmt::Display for Salvaged {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let last = self.restored.last.index.0;
        if self.lost_entries > 0 {
            let end = last.saturating_add(self.lost_entries);
            writeln!(f, "The log is damaged: the entries {} to {end} are lost.", last.saturating_add(1))?;
        }
        if self.lost_batches > 0 {
            writeln!(
                f,
                "The last {} batches are unreadable: all writes after index {last} are lost.",
                self.lost_batches
            )?;
        }
        self.restored.fmt(f)
    }
}

/// Whether a recovery fails or continues if corruption makes it lose entries.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OnLoss {
    Refuse,
    Accept,
}

/// New clusters from old data. These calls block, and hold the state in memory.
impl Setup {
    /// Creates a store in the empty `directory` from the file of a [backup](crate::driver::service::Service::backup). Then
    /// [`start`](Self::start) the node, and add [joining](Self::joining) nodes.
    ///
    /// The store founds a **new cluster**. So this setup must have another [`ClusterId`] than the old cluster, and name no node
    /// but itself. The new cluster rejects all old nodes and sessions. Stop the old nodes: a majority of them could still serve
    /// clients.
    ///
    /// On Unix, only its owner can read the store. If root restores, that is the user who owns `directory`, or else the backup.
    /// If that is root too, a new directory belongs to the user who owns its parent, unless everyone may write there.
    ///
    /// **Indices jump** to the Unix time in microseconds: see [`NewCluster`].
    ///
    /// # Errors
    /// [`BackupError`]. Nothing is created before the whole file is verified. After a later failure or a crash, the store refuses
    /// to start: empty `directory`, and repeat the call.
    pub fn restore<S: Served>(
        &self,
        backup: impl AsRef<Path>,
        directory: impl AsRef<Path>,
        mut progress: impl FnMut(Stage, Progress),
    ) -> Result<Restored, BackupError> {
        self.restore_file(backup.as_ref(), directory.as_ref(), Self::erased_state::<S>, &mut progress)
    }

    /// As [`restore`](Self::restore), from any reader into any store without records, for [`start_with`](Self::start_with).
    ///
    /// # Errors
    /// [`BackupError`]. After a failure or a crash, no node starts on the store, unless the setup itself was rejected.
    pub fn restore_with<S: Served>(
        &self,
        mut backup: impl Read,
        store: &mut impl Store<Cell, Entry<Operation>>,
        mut progress: impl FnMut(Stage, Progress),
    ) -> Result<Restored, BackupError> {
        self.restore_into(&mut backup, store, Self::erased_state::<S>, &mut progress)
    }

    /// After the loss of a majority: as [`restore`](Self::restore), from the store of one stopped node in `survivor`, which is
    /// only read. The new store gets its owner and its modes.
    ///
    /// The node's whole log is applied. Acknowledged writes that had not reached it are lost, and writes that were never
    /// acknowledged may take effect. First [compare](Self::plan_recovery) it with the other survivors and the latest backup.
    ///
    /// # Errors
    /// [`BackupError`], as for a restore. [`NotAService`](BackupError::NotAService) for a coordinator or an orchestrator.
    pub fn recover<S: Served>(
        &self,
        survivor: impl AsRef<Path>,
        directory: impl AsRef<Path>,
        mut progress: impl FnMut(Stage, Progress),
    ) -> Result<Restored, BackupError> {
        let empty = Self::erased_state::<S>;
        let recovered = self.recover_from(
            survivor.as_ref(),
            Some(directory.as_ref()),
            OnLoss::Refuse,
            empty,
            &mut progress,
        );
        recovered.map(|whole| whole.restored)
    }

    /// As [`recover`](Self::recover), but accepts a damaged log, and applies it up to the damage. **All later writes are lost**, also
    /// acknowledged ones. Use it when no sound disk and no newer backup is left.
    ///
    /// The file `quorate.wal` must be readable.
    ///
    /// # Errors
    /// As for a recovery. Nothing is salvaged without the snapshot, or without a page of the archive that it covers.
    pub fn salvage<S: Served>(
        &self,
        survivor: impl AsRef<Path>,
        directory: impl AsRef<Path>,
        mut progress: impl FnMut(Stage, Progress),
    ) -> Result<Salvaged, BackupError> {
        self.recover_from(
            survivor.as_ref(),
            Some(directory.as_ref()),
            OnLoss::Accept,
            Self::erased_state::<S>,
            &mut progress,
        )
    }

    fn restore_file(
        &self,
        path: &Path,
        directory: &Path,
        empty: EmptyState,
        progress: Reporter<'_>,
    ) -> Result<Restored, BackupError> {
        let restored = files::open(path).map_err(BackupError::from).and_then(|mut file| {
            let (cluster, empty) = self.new_cluster(&Image::default(), empty)?;
            // Verify the whole file before we create anything. A pipe or a device has no length and can be
            // read only once, so it is verified only while it is restored.
            let length = file.length()?;
            if length.is_some() {
                BackupInfo::verify_all(&mut file)?;
                file.rewind()?;
            }
            let application = empty.constants().name;
            let restoration = Restoration::from_backup(cluster, empty, length);
            let mut write = self.new_store(directory, file.private_permissions()?, application);
            carry_out(restoration, &mut file, &mut write, progress)
        });
        restored.map_err(|error| error.at(path))
    }

    fn restore_into(
        &self,
        backup: &mut dyn Read,
        store: &mut dyn Store<Cell, Stored>,
        empty: EmptyState,
        progress: Reporter<'_>,
    ) -> Result<Restored, BackupError> {
        let (cluster, empty) = self.new_cluster(store, empty)?;
        carry_out(
            Restoration::from_backup(cluster, empty, None),
            backup,
            &mut |records| store.write(records),
            progress,
        )
    }

    /// Recovers the store in `survivor` into `directory`. Without a `directory`, this is a dry run that
    /// writes nothing.
    pub(super) fn recover_from(
        &self,
        survivor: &Path,
        directory: Option<&Path>,
        on_loss: OnLoss,
        empty: EmptyState,
        progress: Reporter<'_>,
    ) -> Result<Salvaged, BackupError> {
        use StoreError::{Damaged, Incomplete, Io, LostBatch};

        refuse_database(survivor).map_err(BackupError::Setup)?;
        let damage = match StoreReader::open(survivor) {
            Ok(store) => {
                let restored = self.found(&store, survivor, directory, empty, progress)?;
                return Ok(Salvaged { restored, lost_entries: 0, lost_batches: 0 });
            }
            Err(damage @ (Damaged { .. } | Incomplete { .. } | LostBatch { .. } | Io { .. })) => damage,
            Err(error) => return Err(BackupError::Store(error)),
        };
        let Ok(mut remains) = Remains::open(survivor) else { return Err(BackupError::Store(damage)) };
        let damaged_page = remains.damaged_page();
        let lost_entries = remains.cut().map_err(BackupError::Store)?;
        let lost_batches = remains.lost_batches;
        if on_loss == OnLoss::Refuse && (lost_entries > 0 || lost_batches > 0 || damaged_page.is_some()) {
            return Err(BackupError::Store(damage));
        }
        match self.found(&remains.view(), survivor, directory, empty, progress) {
            Ok(restored) => Ok(Salvaged { restored, lost_entries, lost_batches }),
            // A damaged archive page is fatal only if the snapshot covers it, since replaying the log
            // rebuilds later pages. That shows as this mismatch, so report the damaged page as its cause.
            Err(error @ BackupError::Incompatible(Halt::ArchiveMismatch(_))) => {
                Err(damaged_page.map_or(error, BackupError::Store))
            }
            // The log is damaged from its first entry on. Report that damage, which is more useful than
            // "empty".
            Err(BackupError::Empty) => Err(BackupError::Store(damage)),
            Err(error) => Err(error),
        }
    }

    /// Creates the new cluster's store in `directory` from `store`, which was opened from the directory
    /// `survivor`.
    fn found(
        &self,
        store: &dyn DurableState<Cell, Stored>,
        survivor: &Path,
        directory: Option<&Path>,
        empty: EmptyState,
        progress: Reporter<'_>,
    ) -> Result<Restored, BackupError> {
        let (cluster, empty) = self.new_cluster(&Image::default(), empty)?;
        let application = empty.constants().name;
        Tenancy::check(survivor, application).map_err(BackupError::Store)?;
        let restoration = Restoration::from_survivor(cluster, empty, store);
        let Some(directory) = directory else {
            return carry_out(restoration, &mut std::io::empty(), &mut |_| Ok(()), progress);
        };
        let old = open_directory(survivor, HEAD).map_err(BackupError::Store)?;
        let mut write = self.new_store(directory, old.permissions(), application);
        carry_out(restoration, &mut std::io::empty(), &mut write, progress)
    }

    fn new_cluster(
        &self,
        store: &dyn DurableState<Cell, Stored>,
        empty: EmptyState,
    ) -> Result<(NewCluster, Erased), BackupError> {
        self.validate().map_err(BackupError::Setup)?;
        let founder = Member { me: self.options.identity.node, config: self.config.clone().into() };
        // Pass no limit, so that the configured chunk sizes are not lowered. The driver checks them against
        // its message size when the node starts.
        let max_message_bytes = usize::MAX;
        let unix_time = self.options.runtime.wall_time();
        let cluster = NewCluster::new(founder, store, StoreId(random()), unix_time, max_message_bytes)?;
        let state = empty(self).map_err(BackupError::Setup)?;
        Ok((cluster, Erased::new(state, self.options.runtime.clone())))
    }

    /// Returns a function that writes records to a store in `directory`. Its second call creates the store,
    /// and records the name of the `application`.
    ///
    /// The first call has only the mark of an unfinished store, which the second one repeats. No node starts in a
    /// directory without a store, so we skip that call, and an unusable source leaves nothing behind.
    fn new_store(
        &self,
        directory: &Path,
        permissions: Option<Permissions>,
        application: &'static str,
    ) -> impl FnMut(&[Record<Cell, Stored>]) -> Result<(), StoreError> {
        let mut created = None::<WalStore<Cell, Stored>>;
        let mut is_first = true;
        move |records| {
            if take(&mut is_first) {
                return Ok(());
            }
            if let Some(store) = &mut created {
                return store.write(records);
            }
            WalStore::create_in(create_directory(directory, permissions)?, self.options.identity, records)?;
            created = Some(WalStore::open(directory, self.options.identity)?);
            Tenancy::check(directory, application)?.record()
        }
    }
}

fn carry_out(
    mut restoration: Restoration<'_, Erased, impl DurableState<Cell, Stored> + ?Sized>,
    backup: &mut dyn Read,
    write: &mut impl FnMut(&[Record<Cell, Stored>]) -> Result<(), StoreError>,
    progress: Reporter<'_>,
) -> Result<Restored, BackupError> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        match restoration.next_step()? {
            RestorationStep::Read => restoration.feed(read_some(backup, &mut buffer)?),
            RestorationStep::Write(records) => write(&records).map_err(BackupError::Store)?,
            RestorationStep::Report(stage, done) => progress(stage, done),
            RestorationStep::Done(restored) => return Ok(restored),
        }
    }
}
