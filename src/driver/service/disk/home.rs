//! Manages `quorate.state`, the directory inside a node's directory that holds its database.
//!
//! | in `quorate.state` | content |
//! |---|---|
//! | the highest number | the current database |
//! | a lower number | a database that was replaced by a copy from the leader. It is deleted when its last reader is dropped |
//! | `incoming` | a copy that is being unpacked. A single rename gives it the next number |
//! | `outgoing`, `backup` | a checkpoint for a follower, and one for a backup |
//! | `lock` | locked until the last call of the database has returned, which may be after the store is closed |
//!
//! At startup we delete the temporary directories. We delete lower numbers only with the first batch, which
//! the core sends once it has checked that the database matches the log. So if someone leaves a foreign
//! directory with a high number here, the node stops, but loses no data.

use core::fmt;
use core::ops::Deref;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use super::erased::{AnyDatabase, AnyReader, Kind, Opened, StateError, call};
use super::files::Unpacker;
use crate::driver::runtime::lock;
use crate::driver::runtime::tree::{self, Lock};
use crate::internal::replicated::disk::{DatabaseSize, EncodedBatch, FilePart, JobResult};

/// The name of the database's directory. If it exists, the node's state is on disk.
pub(super) const HOME: &str = "quorate.state";
const LOCK: &str = "lock";
const INCOMING: &str = "incoming";
pub(super) const OUTGOING: &str = "outgoing";
pub(super) const BACKUP: &str = "backup";

/// The directory [`HOME`], while it is locked.
pub(super) struct Home {
    path: PathBuf,
    /// The numbers of the databases that a copy has replaced, and that still have a reader.
    retired: Mutex<BTreeSet<u64>>,
    _lock: Lock,
}

impl Home {
    /// Opens or creates `quorate.state` in the `directory` of a node, and locks it. Returns `None` if it is
    /// already locked.
    pub(super) fn lock(directory: &Path) -> io::Result<Option<Self>> {
        // Use an absolute path, because the process may change its working directory later.
        let path = std::path::absolute(directory.join(HOME))?;
        if !tree::exists(&path) {
            tree::create_directory(&path)?;
        }
        tree::sync_directory(directory)?;
        Ok(Lock::take(&path.join(LOCK))?.map(|lock| Self { path, retired: Mutex::default(), _lock: lock }))
    }

    /// Whether a call or a reader of the node in `directory` still uses its database.
    pub(super) fn is_locked(directory: &Path) -> bool {
        tree::is_locked(&directory.join(HOME).join(LOCK))
    }

    pub(super) fn join(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    pub(super) fn retired_directories(&self) -> Vec<PathBuf> {
        lock(&self.retired).iter().map(|number| self.numbered(*number)).collect()
    }

    /// Deletes temporary directories that were left behind before this start. Returns the number of the
    /// current database, and the directories of older ones.
    fn tidy(&self) -> io::Result<(u64, Vec<PathBuf>)> {
        let numbers = numbers_in(&self.path)?;
        let current = numbers.iter().max().copied().unwrap_or(1);
        if numbers.is_empty() {
            tree::create_directory(&self.numbered(current))?;
        }
        // The previous process may have crashed between renaming a new database into place and the fsync.
        // Make that rename durable before we delete the older databases.
        tree::sync_directory(&self.path)?;
        let older =
            numbers.into_iter().filter(|number| *number < current).map(|number| self.numbered(number));
        // If one of these is still in use and cannot be removed now, it is removed before we next use it.
        for name in [INCOMING, OUTGOING, BACKUP] {
            tree::remove_unless_in_use(&self.join(name))?;
        }
        Ok((current, older.collect()))
    }

    fn numbered(&self, number: u64) -> PathBuf {
        self.path.join(number.to_string())
    }
}

/// The current database of the stopped node in `directory`, if it has one.
pub(super) fn current_in(directory: &Path) -> io::Result<Option<PathBuf>> {
    let home = directory.join(HOME);
    Ok(numbers_in(&home)?.into_iter().max().map(|number| home.join(number.to_string())))
}

fn numbers_in(home: &Path) -> io::Result<Vec<u64>> {
    let directories = tree::list(home)?.into_iter().filter(|entry| entry.is_directory);
    Ok(directories
        .filter_map(|entry| entry.name.parse().ok().filter(|it: &u64| it.to_string() == entry.name))
        .collect())
}

/// A reference to one numbered database directory. If a copy has replaced that database, dropping the last
/// reference deletes it.
pub(super) struct Directory {
    number: u64,
    home: Arc<Home>,
}

impl Drop for Directory {
    fn drop(&mut self) {
        let is_retired = lock(&self.home.retired).remove(&self.number);
        if is_retired {
            // Ignore errors: the next start deletes the directory.
            let _ = tree::remove(&self.home.numbered(self.number));
        }
    }
}

/// The reader of the current database. `reader` is declared first, so that it is closed before `directory`
/// may be deleted.
#[derive(Clone)]
pub(super) struct Current {
    pub(super) reader: AnyReader,
    directory: Arc<Directory>,
}

impl Current {
    pub(super) fn home(&self) -> &Arc<Home> {
        &self.directory.home
    }
}

/// The [reader](super::DiskStateMachine::Reader) of a node's data, for one read.
///
/// When the node installs a copy from its leader, the data of an older guard stop changing, and stay on the disk until that guard is
/// dropped. So ask for a new guard for each read. The [health](crate::driver::service::Health::retained_directories) names such data.
pub struct ReadGuard<R> {
    reader: Arc<R>,
    _directory: Arc<Directory>,
}

impl<R: Send + Sync + 'static> ReadGuard<R> {
    pub(super) fn new(Current { reader, directory }: Current) -> Option<Self> {
        Some(Self { reader: reader.downcast().ok()?, _directory: directory })
    }
}

impl<R> Deref for ReadGuard<R> {
    type Target = R;

    fn deref(&self) -> &R {
        &self.reader
    }
}

impl<R> fmt::Debug for ReadGuard<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReadGuard").finish_non_exhaustive()
    }
}

/// The open database, and the copy that is being unpacked to replace it. `database` is declared first, so
/// that it is closed before its directory may be deleted.
pub(super) struct OpenState {
    database: Box<dyn AnyDatabase>,
    unpacker: Option<Unpacker>,
    /// Older databases that we found at startup. They are deleted with the first batch (see the module
    /// header).
    leftovers: Vec<PathBuf>,
    pub(super) current: Current,
    pub(super) kind: Arc<dyn Kind>,
}

impl OpenState {
    /// Opens the current database in `home`, and returns it with its stamp.
    pub(super) fn open(kind: Arc<dyn Kind>, home: Home) -> Result<(Self, Option<Vec<u8>>), StateError> {
        let (number, leftovers) = home.tidy().map_err(|error| StateError::new("opening the state", error))?;
        let (state, stamp) = Self::open_numbered(kind, Arc::new(home), number)?;
        Ok((Self { leftovers, ..state }, stamp))
    }

    fn open_numbered(
        kind: Arc<dyn Kind>,
        home: Arc<Home>,
        number: u64,
    ) -> Result<(Self, Option<Vec<u8>>), StateError> {
        let path = home.numbered(number);
        let Opened { database, reader, stamp } =
            call(|| format!("`open` of {}", path.display()), || kind.open(&path))?;
        // If the database has just created its files, it may not have fsynced the directory. Do that, or a
        // crash could lose them.
        tree::sync_directory(&path).map_err(|error| StateError::new("opening the state", error))?;
        let directory = Arc::new(Directory { number, home });
        let current = Current { reader, directory };
        Ok((Self { database, unpacker: None, leftovers: Vec::new(), current, kind }, stamp))
    }

    pub(super) fn apply(&mut self, batch: &EncodedBatch) -> Result<JobResult, StateError> {
        for path in self.leftovers.drain(..) {
            // Ignore errors: the next start finds the directory again.
            let _ = tree::remove(&path);
        }
        let last = batch.stamp.last.index;
        let first = batch.commands.first().map_or(last, |(index, _)| *index);
        let doing = || format!("`apply` of the entries {} to {}", first.0, last.0);
        let responses = call(doing, || self.database.apply(batch))?;
        let digest =
            if batch.wants_digest { call(|| "`digest`".into(), || self.database.digest())? } else { None };
        Ok(JobResult::Applied { responses, digest })
    }

    pub(super) fn sync(&mut self) -> Result<(), StateError> {
        call(|| "`sync`".into(), || self.database.sync())
    }

    pub(super) fn unpack(&mut self, is_first: bool, parts: Vec<FilePart>) -> Result<(), StateError> {
        let failed = |error| StateError::new("unpacking a copy", error);
        let mut unpacker = match self.unpacker.take().filter(|_| !is_first) {
            Some(unpacker) => unpacker,
            None => Unpacker::new(self.current.home().join(INCOMING)).map_err(failed)?,
        };
        parts.into_iter().try_for_each(|part| unpacker.add(part)).map_err(failed)?;
        self.unpacker = Some(unpacker);
        Ok(())
    }

    /// Replaces the database by the unpacked copy, and returns the copy's stamp.
    pub(super) fn install(&mut self) -> Result<Option<Vec<u8>>, StateError> {
        let failed = |error| StateError::new("installing a copy", error);
        let unpacker = self.unpacker.take().ok_or_else(|| failed(io::Error::other("nothing is unpacked")))?;
        let home = Arc::clone(self.current.home());
        let number = self.current.directory.number.saturating_add(1);
        // This rename is the commit point, because a restart opens the directory with the highest number.
        let renamed = unpacker.finish().and_then(|unpacked| tree::rename(&unpacked, &home.numbered(number)));
        renamed.and_then(|()| tree::sync_directory(&home.path)).map_err(failed)?;
        let (installed, stamp) = Self::open_numbered(Arc::clone(&self.kind), home, number)?;
        lock(&self.current.home().retired).insert(self.current.directory.number);
        *self = Self { leftovers: core::mem::take(&mut self.leftovers), ..installed };
        Ok(stamp)
    }

    /// The size of the current database.
    pub(super) fn size(&self) -> DatabaseSize {
        let reusable = call(|| "`reusable_bytes`".into(), || self.database.reusable_bytes());
        let file_bytes = tree::size(&self.current.home().numbered(self.current.directory.number));
        DatabaseSize { file_bytes, reusable_bytes: reusable.unwrap_or(0) }
    }
}
