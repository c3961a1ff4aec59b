//! An open database, and the code that carries out its jobs. It has no thread: the driver calls it from its two
//! workers, and an application's own event loop through `DiskJob::run`.

use core::mem::replace;
use core::time::Duration;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use super::erased::{Kind, StateError, call};
use super::files::Packer;
use super::home::{BACKUP, Current, HOME, Home, OUTGOING, OpenState};
use crate::config::ConfigError;
use crate::driver::event_loop::error::StartError;
use crate::driver::runtime::monitor::{Monitor, block_on};
use crate::driver::runtime::{Moment, Stopwatch, lock, tree};
use crate::driver::service::tenancy::Tenancy;
use crate::driver::store::StoreError;
use crate::driver::store::directory::create_directory;
use crate::durable::DurableState;
use crate::internal::replicated::disk::{DatabaseSize, FilePart, Finished, Job, JobResult, Opening, Stamp};
use crate::raft::{Cell, Entry, LOG, SNAPSHOT};
use crate::replicated::Operation;

/// While batches are applied, the size of the database is measured this often.
const MEASURE_INTERVAL: Duration = Duration::from_millis(100);
/// Measuring the size visits each file, which can be slow. So the pause before the next measurement is at
/// least this multiple of the time that the last one took.
const MEASURE_PAUSE_FACTOR: u32 = 20;

/// Counts the databases that this process has opened. A result never leaves its process, so that count tells
/// runs apart (see the core's `disk/machine.rs`).
static RUNS: AtomicU64 = AtomicU64::new(0);

/// The names of the checkpoints on the disk.
type Checkpoints = Monitor<BTreeSet<&'static str>>;

/// The database of one run of a node. Its directory stays locked for as long as this value exists, unless both
/// `close_database` and `delete_copy` were called.
pub(in crate::driver::service) struct JobRunner {
    pub(super) kind: Arc<dyn Kind>,
    run: u64,
    /// The stamp and the size of the database when it was opened.
    first: (Option<Vec<u8>>, DatabaseSize),
    /// `None` once the database is closed.
    writer: Mutex<Option<Writer>>,
    /// The checkpoint for a follower.
    copy: Mutex<Option<Checkpoint>>,
    /// When the call that makes that checkpoint began, while it lasts.
    copying_since: Mutex<Option<Moment>>,
    /// `None` once the database is closed.
    current: Mutex<Option<Current>>,
    /// The index of the last entry that the database in `current` has applied.
    stamped: AtomicU64,
    checkpoints: Arc<Checkpoints>,
    is_closed: AtomicBool,
}

/// What the jobs that change the database work on.
struct Writer {
    state: OpenState,
    /// The time since the last measurement, and the least pause before the next one.
    measured: Stopwatch,
    pause: Duration,
}

impl JobRunner {
    /// Opens the database of the node whose log is in `stored`. The caller records the tenancy once the node has
    /// recovered. `lacks_database` describes a `directory` without a database, for a log that needs one.
    pub(super) fn open(
        directory: &Path,
        kind: Arc<dyn Kind>,
        stored: &(impl DurableState<Cell, Entry<Operation>> + ?Sized),
        lacks_database: fn(&Path) -> ConfigError,
    ) -> Result<(Self, Tenancy), StartError> {
        // Check this before anything is created. Otherwise a second attempt would find an empty database.
        if !tree::exists(&directory.join(HOME))
            && (stored.last_entry(LOG)?.is_some() || stored.cell(SNAPSHOT)?.is_some())
        {
            return Err(StartError::Options(lacks_database(directory)));
        }
        Self::open_directory(directory, kind)
    }

    fn open_directory(directory: &Path, kind: Arc<dyn Kind>) -> Result<(Self, Tenancy), StartError> {
        if !tree::exists(directory) {
            create_directory(directory, None).map_err(StartError::Store)?;
        }
        // Check the name before the database is opened, because opening it may already change it.
        let tenancy = Tenancy::check(directory, kind.application()).map_err(StartError::Store)?;
        let home = Home::lock(directory)?;
        let home =
            home.ok_or_else(|| StartError::Store(StoreError::Locked { path: directory.join(HOME) }))?;
        let (state, stamp) =
            OpenState::open(Arc::clone(&kind), home).map_err(|error| StartError::State(Arc::new(error)))?;
        let runner = Self {
            kind,
            run: RUNS.fetch_add(1, Ordering::Relaxed),
            stamped: AtomicU64::new(index_of(stamp.as_deref())),
            first: (stamp, state.size()),
            current: Mutex::new(Some(state.current.clone())),
            writer: Mutex::new(Some(Writer { state, measured: Stopwatch::start(), pause: MEASURE_INTERVAL })),
            copy: Mutex::default(),
            copying_since: Mutex::default(),
            checkpoints: Arc::default(),
            is_closed: AtomicBool::new(false),
        };
        Ok((runner, tenancy))
    }

    /// What the machine of this run starts from.
    pub(in crate::driver::service) fn opening(&self) -> Opening<'_> {
        let (stamp, size) = &self.first;
        Opening { run: self.run, stamp: stamp.as_deref(), size: *size }
    }

    /// Carries out a job, and blocks meanwhile. If it fails, the error says why.
    pub(super) fn run(&self, job: Job) -> (Finished, Option<StateError>) {
        let (outcome, failure) = if job.is_copying() {
            (self.copy(&job).map(|result| (result, None)), JobResult::CopyFailed)
        } else {
            (self.change(job), JobResult::Failed)
        };
        match outcome {
            Ok((result, size)) => (Finished { run: self.run, result, size }, None),
            Err(error) => (Finished { run: self.run, result: failure, size: None }, Some(error)),
        }
    }

    /// Lets no further job or backup begin. Those that have begun finish.
    pub(super) fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
        // Wake a backup that waits in `checkpoint_for_backup`, so that it sees `is_closed`.
        self.checkpoints.change(|_| ());
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    /// Drops the database and its reader.
    pub(super) fn close_database(&self) {
        let writer = lock(&self.writer).take();
        self.publish(None);
        drop(writer);
    }

    /// Deletes the checkpoint for a follower, if there is one.
    pub(super) fn delete_copy(&self) {
        *lock(&self.copy) = None;
    }

    pub(super) fn current(&self) -> Option<Current> {
        lock(&self.current).clone()
    }

    /// Whether the files of a checkpoint for a backup are on the disk.
    pub(super) fn is_backing_up(&self) -> bool {
        self.checkpoints.read(|on_disk| on_disk.contains(BACKUP))
    }

    /// The directories of replaced databases that are still on disk because a reader holds them.
    pub(in crate::driver::service) fn retained_directories(&self) -> Vec<PathBuf> {
        // Borrow `current` under the lock instead of cloning it. A clone could end up as the last reference,
        // and our caller, a health check, would then delete a directory.
        lock(&self.current).as_ref().map(|current| current.home().retired_directories()).unwrap_or_default()
    }

    /// For how long the checkpoint for a follower has lasted, while one is being made.
    pub(in crate::driver::service) fn checkpoint_busy_for(&self) -> Option<Duration> {
        lock(&self.copying_since).as_ref().map(|since| since.elapsed())
    }

    /// Carries out a job that changes the database, and measures the database if that is due.
    fn change(&self, job: Job) -> Result<(JobResult, Option<DatabaseSize>), StateError> {
        let mut writer = lock(&self.writer);
        let writer = writer.as_mut().filter(|_| !self.is_closed()).ok_or_else(|| stopped("a job"))?;
        let is_frequent = matches!(job, Job::Apply(_) | Job::Measure);
        // Installing a copy drops the old database, and its destructor is application code too. So catch
        // panics around the whole job.
        let result = call(|| "a job".into(), || Ok(self.carry_out(&mut writer.state, job)))??;
        if is_frequent && writer.measured.elapsed() < writer.pause {
            return Ok((result, None));
        }
        let stopwatch = Stopwatch::start();
        let size = writer.state.size();
        writer.pause = stopwatch.elapsed().saturating_mul(MEASURE_PAUSE_FACTOR).max(MEASURE_INTERVAL);
        writer.measured = Stopwatch::start();
        Ok((result, Some(size)))
    }

    fn carry_out(&self, state: &mut OpenState, job: Job) -> Result<JobResult, StateError> {
        match job {
            Job::Apply(batch) => {
                let applied = state.apply(&batch)?;
                self.stamped.store(batch.stamp.last.index.0, Ordering::SeqCst);
                Ok(applied)
            }
            Job::Sync => state.sync().map(|()| JobResult::Synced),
            Job::Unpack { is_first, parts } => state.unpack(is_first, parts).map(|()| JobResult::Unpacked),
            Job::Install => {
                let stamp = state.install()?;
                // Publish the new reader before we report the result. Otherwise the replica could answer a
                // read whose caller then gets the old database.
                self.publish(Some(state.current.clone()));
                self.stamped.store(index_of(stamp.as_deref()), Ordering::SeqCst);
                Ok(JobResult::Installed(stamp))
            }
            Job::Measure => Ok(JobResult::Measured),
            Job::Checkpoint | Job::ReadCopy | Job::DeleteCopy | Job::ReportNoRoom { .. } => {
                Ok(JobResult::Failed)
            }
        }
    }

    /// Replaces the current reader. Dropping the old one may delete its directory, so we do that outside of
    /// the lock.
    fn publish(&self, current: Option<Current>) {
        let old = replace(&mut *lock(&self.current), current);
        drop(old);
    }

    /// Carries out a job that copies the database for a follower.
    fn copy(&self, job: &Job) -> Result<JobResult, StateError> {
        let mut copy = lock(&self.copy);
        match (job, &mut *copy) {
            (Job::Checkpoint, None) => {
                *lock(&self.copying_since) = Some(Moment::now());
                let made = self.checkpoint(OUTGOING);
                *lock(&self.copying_since) = None;
                made.map(|made| JobResult::Copied(copy.insert(made).stamp.clone()))
            }
            (Job::ReadCopy, Some(copy)) => copy.next_part().map(JobResult::CopyPart),
            _ => {
                *copy = None;
                Ok(JobResult::CopyDeleted)
            }
        }
    }

    /// Copies the database for a backup, after waiting until no checkpoint for a follower is on the disk. The
    /// caller must make only one backup at a time.
    ///
    /// The reverse does not hold: a follower never waits for a backup, because the reader of the backup
    /// may stall. The core checks that the disk has space for the follower's copy.
    pub(super) fn checkpoint_for_backup(&self) -> Result<Checkpoint, StateError> {
        block_on(
            self.checkpoints.until(|on_disk| (self.is_closed() || !on_disk.contains(OUTGOING)).then_some(())),
        );
        self.checkpoint(BACKUP)
    }

    /// Copies the database into the directory `name`. The copy has every batch that had returned before this call.
    fn checkpoint(&self, name: &'static str) -> Result<Checkpoint, StateError> {
        // Read `stamped` before `current`, because an installation updates them in the opposite order.
        // Otherwise we could demand the new database's stamp from a copy of the old one.
        let least = self.stamped.load(Ordering::SeqCst);
        let current = self.current().filter(|_| !self.is_closed());
        let current = current.ok_or_else(|| stopped("a copy"))?;
        self.checkpoints.change(|on_disk| on_disk.insert(name));
        let directory = CheckpointDirectory {
            checkpoints: Arc::clone(&self.checkpoints),
            home: Arc::clone(current.home()),
            name,
        };
        let path = directory.home.join(name);
        let failed = |error| StateError::new("a copy", error);
        tree::remove(&path).and_then(|()| tree::create_directory(&path)).map_err(failed)?;
        call(|| "`checkpoint`".into(), || self.kind.checkpoint(&current.reader, &path))?;

        // Open the copy only to read its stamp. It is closed again before `Packer` lists its files, so they
        // no longer change.
        let stamp = call(|| "`open` of a checkpoint".into(), || Ok(self.kind.open(&path)?.stamp))?;
        if stamp.is_none() || index_of(stamp.as_deref()) < least {
            let problem =
                "its stamp is missing, or older than a batch that had returned: copy the latest data";
            return Err(StateError::new("`checkpoint`", problem));
        }
        Ok(Checkpoint { stamp, packer: Packer::new(&path).map_err(failed)?, _directory: directory })
    }
}

/// The files of a copy, which are deleted with this value.
pub(super) struct Checkpoint {
    pub(super) stamp: Option<Vec<u8>>,
    packer: Packer,
    _directory: CheckpointDirectory,
}

impl Checkpoint {
    pub(super) fn next_part(&mut self) -> Result<Option<FilePart>, StateError> {
        self.packer.next_part().map_err(|error| StateError::new("reading a copy", error))
    }
}

/// The directory of a checkpoint, while it is in use.
struct CheckpointDirectory {
    checkpoints: Arc<Checkpoints>,
    home: Arc<Home>,
    name: &'static str,
}

impl Drop for CheckpointDirectory {
    fn drop(&mut self) {
        // Ignore errors: the next checkpoint or start deletes the directory.
        let _ = tree::remove(&self.home.join(self.name));
        self.checkpoints.change(|on_disk| on_disk.remove(self.name));
    }
}

/// The index in an encoded stamp, or 0 if the stamp is missing or invalid.
fn index_of(stamp: Option<&[u8]>) -> u64 {
    stamp.and_then(|bytes| Stamp::decode(bytes).ok()).map_or(0, |stamp| stamp.last.index.0)
}

fn stopped(doing: &str) -> StateError {
    StateError::new(doing, "the node has stopped")
}

/// The error for a `Job::ReportNoRoom`.
pub(super) fn no_room(needed_bytes: u64, free_bytes: u64) -> StateError {
    let problem =
        format!("it needs {needed_bytes} bytes, and {free_bytes} are free: enlarge the disk, or delete data");
    StateError::new("a copy for a follower", problem)
}
