//! Backups, and new clusters from a backup or from one surviving disk.
//!
//! | file | concern |
//! |---|---|
//! | `backup/file.rs` | the format of a backup |
//! | `backup/pages.rs` | the archive is copied to a backup, and to a new store |
//! | `backup/restore.rs` | a state founds a new cluster |
//! | `backup/survivor.rs` | the state on the disk of a stopped node |
//! | `backup/error.rs` | errors |

mod error;
mod file;
mod pages;
mod restore;
mod survivor;

use core::fmt;
use core::time::Duration;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::TryLockError;
use std::time::SystemTime;

use super::{Progress, Served, Service};
use crate::Run;
use crate::driver::runtime::Rng;
use crate::durable::Identity;
use crate::internal::replicated::Asked;
use crate::raft::Position;
use crate::replicated::{Request, Status};
use file::{BLOCK_BYTES, Header, Reader, Writer};

pub use error::BackupError;
pub use restore::Restored;

/// The description of a complete backup.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackupInfo {
    /// The node that wrote it.
    pub source: Identity,
    /// The [name](crate::replicated::StateMachine::APPLICATION) of its state machine.
    pub application: String,
    /// The last entry that it contains.
    pub last: Position,
    /// The active [version](crate::replicated::StateMachine::set_version) of the state machine.
    pub version: u32,
    /// When it began, by the clock of its node.
    pub unix_seconds: u64,
    /// The size of the file.
    pub bytes: u64,
    /// The checksum of the file. It detects damage, not attacks.
    pub checksum: u64,
}

/// What a backup, a restore or a recovery is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Stage {
    /// It reads a backup or a snapshot. Progress is in bytes.
    Reading,
    /// It applies the log of a surviving disk. Progress is in entries.
    Replaying,
    /// It writes a backup or a new store. Progress is in bytes.
    Writing,
}

/// The state of a replica at one entry.
pub(super) struct Capture {
    pub(super) status: Status,
    /// The number of pages that it has sealed.
    pub(super) pages: u64,
    pub(super) next_chunk: Box<NextChunk>,
}

/// Encodes up to this many bytes. Returns them and whether they are the last ones, or `None` if a part cannot be encoded.
type NextChunk = dyn FnMut(usize) -> Option<(Run<u8>, bool)> + Send;

/// Backups. These calls block: on tokio, use `spawn_blocking`.
impl<S: Served> Service<S> {
    /// Writes a backup to the new file `path`, at any node. It contains every write that was acknowledged before the call,
    /// and the whole [archive](crate::replicated#the-archive).
    /// Writes go on meanwhile, except while [`snapshot`](crate::replicated::StateMachine::snapshot) runs.
    ///
    /// The file appears once it is complete and durable. See [`Setup::restore`](super::Setup::restore).
    ///
    /// # Errors
    /// [`BackupError`], also if `path` exists.
    pub fn backup(
        &self,
        path: impl AsRef<Path>,
        progress: impl FnMut(Stage, Progress),
    ) -> Result<BackupInfo, BackupError> {
        let path = path.as_ref();
        let refuse_existing = || match path.symlink_metadata() {
            Ok(_) => Err(BackupError::Exists { path: path.to_owned() }),
            Err(_) => Ok(()),
        };
        refuse_existing()?;
        let mut temporary = path.as_os_str().to_owned();
        temporary.push(format!(".{:08x}.partial", Rng::new().next_u32()));
        let mut file =
            create_private(temporary.as_ref()).map_err(|error| BackupError::from(error).at(path))?;
        let result = self.backup_to(&mut file, progress).and_then(|info| {
            file.sync_all()?;
            refuse_existing()?;
            fs::rename(&temporary, path)?;
            sync_parent(path)?;
            Ok(info)
        });
        if result.is_err() {
            let _ = fs::remove_file(temporary);
        }
        result.map_err(|error| error.at(path))
    }

    /// As [`backup`](Self::backup), to any writer. The caller makes the bytes durable.
    ///
    /// # Errors
    /// [`BackupError`]. What was written until then is no valid backup.
    pub fn backup_to(
        &self,
        output: impl Write,
        mut progress: impl FnMut(Stage, Progress),
    ) -> Result<BackupInfo, BackupError> {
        let _only_backup = match self.node().state.backup.try_lock() {
            Ok(guard) => guard,
            Err(TryLockError::Poisoned(guard)) => guard.into_inner(),
            Err(TryLockError::WouldBlock) => return Err(BackupError::InProgress),
        };
        let (health, unix_seconds) = (self.health(), unix_time().as_secs());
        // A linearizable read comes first, so a node that lags or is cut off writes no old state.
        let capture = self.node().submit(Asked::Read, None, |id| Request::Read { id, query: None }).typed();
        let Capture { status, pages, mut next_chunk } = capture.wait().map_err(BackupError::Request)?;
        // A restore cannot tell a wrong state from a right one, so the file must not exist.
        if let Some(since) = status.diverged {
            return Err(BackupError::Diverged { since });
        }
        let header = Header {
            source: Identity { cluster: health.cluster, node: health.node },
            application: S::APPLICATION.to_owned(),
            last: status.applied,
            version: status.version,
            unix_seconds,
        };
        let mut writer = Writer::begin(output, header, pages > 0)?;
        loop {
            let (chunk, is_last) = next_chunk(BLOCK_BYTES).ok_or(BackupError::NotEncodable)?;
            writer.write(&chunk)?;
            progress(Stage::Writing, Progress { done: writer.bytes(), total: None });
            if is_last {
                break;
            }
        }
        if pages > 0 {
            writer.write(&[])?;
            pages::read_all(pages, &|page| self.read_page(page), &mut |page| {
                writer.write_page(&page)?;
                progress(Stage::Writing, Progress { done: writer.bytes(), total: None });
                Ok(())
            })?;
        }
        // A large backup takes long, and digests are compared only from time to time.
        match self.health().status.diverged {
            Some(since) => Err(BackupError::Diverged { since }),
            None => Ok(writer.finish()?),
        }
    }
}

impl BackupInfo {
    /// Reads a backup to its end, and checks that it is complete and intact. This needs no state machine.
    ///
    /// # Errors
    /// [`BackupError`].
    pub fn verify(input: impl Read) -> Result<Self, BackupError> {
        let mut reader = Reader::begin(input)?;
        while reader.next_chunk()?.is_some() {}
        while reader.next_page()?.is_some() {}
        Ok(reader.info())
    }
}

/// A backup contains all data of the service, so only its owner may read it.
fn create_private(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.write(true).create_new(true).open(path)
}

fn sync_parent(path: &Path) -> io::Result<()> {
    match std::path::absolute(path)?.parent() {
        Some(parent) if cfg!(unix) => File::open(parent)?.sync_all(),
        _ => Ok(()),
    }
}

fn unix_time() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

impl fmt::Display for BackupInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { source: Identity { cluster, node }, last, bytes, checksum, .. } = self;
        let index = last.index.0;
        write!(
            f,
            "a backup of {cluster} up to index {index}, from {node}: {bytes} bytes, checksum {checksum:016x}"
        )
    }
}

impl fmt::Display for Stage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Reading => "bytes read",
            Self::Replaying => "entries applied",
            Self::Writing => "bytes written",
        })
    }
}
