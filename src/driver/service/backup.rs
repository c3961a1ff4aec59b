//! Writes and verifies backup files. The [core](crate::replicated::backup) produces their bytes, and this
//! module does the I/O and the waiting.

mod error;
mod plan;
mod restore;

use core::fmt;
use core::time::Duration;
use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::TryLockError;

use super::erased::Erased;
use super::node::Node;
use super::{Progress, Reply, Served, Service, Stage};
use crate::Run;
use crate::driver::runtime::files::{self, Draft};
use crate::driver::runtime::{Moment, block_thread, lock};
use crate::durable::Identity;
use crate::internal::replicated::UtcTime;
use crate::internal::replicated::client::{Attempts, RetrySchedule, RetryTiming};
use crate::raft::Position;
use crate::replicated::backup::{BackupFault, BackupStep, BackupSummary, BackupVerifier, BackupWriter};
use crate::time::Time;

pub use error::BackupError;
pub use restore::Salvaged;

/// The size of the buffer for reading a backup.
pub(super) const BUFFER_BYTES: usize = 64 << 10;
/// How many archive pages a backup reads ahead.
const WINDOW: u64 = 16;
/// The retries of a page read, which a busy node may reject.
const PAGE_RETRIES: RetryTiming =
    RetryTiming::new(Duration::from_secs(5)).with_pauses(Duration::from_millis(2), Duration::from_millis(10));

/// A backup writer that holds the state of a replica as of one entry, or the reason why there is none.
pub(super) type Capture = Result<BackupWriter<Erased>, BackupFault>;
pub(super) type Reporter<'a> = &'a mut dyn FnMut(Stage, Progress);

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

/// Backups. These calls block: on tokio, use `spawn_blocking`.
impl<S: Served> Service<S> {
    /// Writes a backup to the new file `path`, at any node. It contains every write that was acknowledged before the call,
    /// and the whole [archive](crate::replicated#the-archive).
    /// Writes go on meanwhile, except while [`snapshot`](crate::replicated::StateMachine::snapshot) runs.
    ///
    /// The file appears once it is complete and durable. See [`Setup::restore`](super::Setup::restore).
    ///
    /// A replica whose digest differs from that of a majority of the voters refuses, also the leader: a restore could not tell that its
    /// state is wrong. Without a majority for either side, those that differ from the leader refuse. A wrong state shows only at the
    /// next comparison, about a `clock_interval` after a write.
    ///
    /// # Errors
    /// [`BackupError`], also if `path` exists.
    pub fn backup(
        &self,
        path: impl AsRef<Path>,
        mut progress: impl FnMut(Stage, Progress),
    ) -> Result<BackupInfo, BackupError> {
        self.node().backup(path.as_ref(), &mut progress)
    }

    /// As [`backup`](Self::backup), to any writer. The caller makes the bytes durable.
    ///
    /// # Errors
    /// [`BackupError`]. What was written until then is no valid backup.
    pub fn backup_to(
        &self,
        mut output: impl Write,
        mut progress: impl FnMut(Stage, Progress),
    ) -> Result<BackupInfo, BackupError> {
        self.node().backup_to(&mut output, &mut progress)
    }
}

impl Node {
    fn backup(&self, path: &Path, progress: Reporter<'_>) -> Result<BackupInfo, BackupError> {
        let refuse_existing =
            || if files::exists(path) { Err(BackupError::Exists { path: path.to_owned() }) } else { Ok(()) };
        refuse_existing()?;
        let written = Draft::beside(path).map_err(BackupError::from).and_then(|mut draft| {
            let info = self.backup_to(&mut draft.file, progress)?;
            draft.file.sync_all()?;
            refuse_existing()?;
            draft.publish(path)?;
            Ok(info)
        });
        written.map_err(|error| error.at(path))
    }

    fn backup_to(&self, output: &mut dyn Write, progress: Reporter<'_>) -> Result<BackupInfo, BackupError> {
        let _only_backup = match self.state.backup.try_lock() {
            Ok(guard) => guard,
            Err(TryLockError::Poisoned(guard)) => guard.into_inner(),
            Err(TryLockError::WouldBlock) => return Err(BackupError::InProgress),
        };
        if let Some(workers) = self.state.workers.get() {
            return self.back_up_database(workers, output, progress);
        }
        let capture = self.request_backup();
        let mut writer = capture.typed::<Capture>().wait().map_err(|error| {
            // If we are overruled, the read fails before the writer can report that.
            let diverged = lock(&self.state.health).status.diverged;
            diverged.map_or(BackupError::Request(error), |since| BackupError::Diverged { since })
        })??;
        let mut window = VecDeque::new();
        loop {
            let status = lock(&self.state.health).status;
            match writer.next_step(&status)? {
                BackupStep::Write(bytes) => {
                    output.write_all(&bytes)?;
                    progress(Stage::Writing, writer.progress());
                }
                BackupStep::ReadPage(page) => {
                    let ahead = page + window.len() as u64..writer.pages().min(page + WINDOW);
                    window.extend(ahead.map(|page| self.read_page(page)));
                    writer.add_page(self.wait_for_page(page, window.pop_front())?);
                }
                BackupStep::Done(summary) => {
                    output.flush()?;
                    return Ok(summary.into());
                }
            }
        }
    }

    /// Waits for the read of `page` that has already `begun`, or starts one. Retries while the node is busy.
    fn wait_for_page(&self, page: u64, begun: Option<Reply<Run<u8>>>) -> Result<Run<u8>, BackupError> {
        let began = Moment::now();
        let mut result = begun.unwrap_or_else(|| self.read_page(page)).wait();
        let mut schedule = RetrySchedule::new(PAGE_RETRIES, Time::ZERO);
        let mut attempts = Attempts::idempotent();
        loop {
            let error = match result {
                Ok(bytes) => return Ok(bytes),
                Err(error) => error,
            };
            let now = Time::ZERO.after(began.elapsed());
            block_thread(schedule.on_failure(&mut attempts, error, now).map_err(BackupError::Request)?);
            result = self.read_page(page).wait();
        }
    }
}

impl BackupInfo {
    /// Reads a backup to its end, and checks that it is complete and intact. This needs no state machine.
    ///
    /// # Errors
    /// [`BackupError`].
    pub fn verify(mut input: impl Read) -> Result<Self, BackupError> {
        Self::verify_all(&mut input)
    }

    fn verify_all(input: &mut dyn Read) -> Result<Self, BackupError> {
        let mut verifier = BackupVerifier::default();
        let mut buffer = vec![0; BUFFER_BYTES];
        loop {
            match read_some(input, &mut buffer)? {
                [] => return Ok(verifier.finish()?.into()),
                bytes => verifier.feed(bytes)?,
            }
        }
    }
}

/// Reads the next bytes of `input` into `buffer`. Returns an empty slice at the end of the input.
pub(super) fn read_some<'a>(input: &mut dyn Read, buffer: &'a mut [u8]) -> Result<&'a [u8], BackupError> {
    loop {
        match input.read(buffer) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            // If `input` is a decompressor, this is how it reports a truncated file.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Err(BackupError::Truncated),
            read => return Ok(&buffer[..read?]),
        }
    }
}

impl From<BackupSummary> for BackupInfo {
    fn from(summary: BackupSummary) -> Self {
        let BackupSummary { source, application, last, version, unix_seconds, bytes, checksum, .. } = summary;
        Self { source, application, last, version, unix_seconds, bytes, checksum }
    }
}

impl fmt::Display for BackupInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { source: Identity { cluster, node }, last, bytes, checksum, .. } = self;
        write!(f, "a backup of {cluster} up to index {}, term {}, ", last.index.0, last.term.0)?;
        write!(f, "from {node}: {bytes} bytes, checksum {checksum:016x}")?;
        write!(f, ", begun at {}", UtcTime(self.unix_seconds))
    }
}
