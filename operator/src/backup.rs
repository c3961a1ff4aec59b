//! The commands `backup` and `verify`. The command writes the file, so no path of a client reaches the node.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

use quorate::driver::service::{BackupError, BackupInfo, Inspection};

use crate::Error;
use crate::error::cannot;
use crate::output::{Ticker, log, print};
use crate::protocol::{Call, Request, Response, SILENCE_TIMEOUT, unexpected};

/// Writes a backup of a running cluster to a new file, through any node.
///
/// The file holds every write that was acknowledged before the command began. It appears only once it is complete and verified.
/// It is not encrypted, and only its owner can read it.
#[derive(Clone, Debug, PartialEq, Eq, clap::Args)]
pub struct Backup {
    /// The file to create.
    file: PathBuf,
    /// The directory of a running node.
    #[arg(long)]
    dir: PathBuf,
}

impl Backup {
    /// Runs the command.
    ///
    /// # Errors
    /// The file exists or cannot be written, or the node does not reach a majority.
    pub fn run(&self) -> Result<(), Error> {
        let (file, parent) = (&self.file, parent(&self.file));
        let failed = cannot(format!("write {}", file.display()));
        if file.symlink_metadata().is_ok() {
            return Err(Error::Exists(file.clone()));
        }
        let target = parent.canonicalize().map_err(&failed)?;
        if self.dir.canonicalize().is_ok_and(|node| target.starts_with(node)) {
            return Err(
                format!("{} is inside the node's directory: choose another disk", file.display()).into()
            );
        }
        let mut call = Call::start(&self.dir, &Request::Backup, SILENCE_TIMEOUT)?;
        // A command that is killed leaves this file behind, so its name shows what it is.
        let name = file.file_name().unwrap_or_default();
        let partial = tempfile::Builder::new().prefix(name).suffix(".partial").tempfile_in(parent);
        let mut partial = partial.map_err(&failed)?;
        log("waiting for a majority to confirm the latest write");
        let (mut received, mut ticker) = (0, Ticker::default());
        loop {
            match call.response()? {
                Response::Bytes(bytes) => {
                    received += io::copy(&mut (&mut call.0).take(bytes), &mut partial).map_err(&failed)?;
                    ticker.show(format_args!("received {received} bytes"));
                }
                Response::Done => break,
                _ => return Err(unexpected()),
            }
        }
        partial.as_file().sync_all().map_err(&failed)?;
        let info = verify(partial.path())?;
        partial.persist_noclobber(file).map_err(|refused| failed(refused.error))?;
        sync_directory(parent).map_err(&failed)?;
        print(format_args!("wrote {}: {info}", file.display()));
        Ok(())
    }
}

/// Checks that a backup is complete and undamaged, and shows its origin. Or inspects the store of a stopped node.
///
/// For a store it shows the last entry that a recovery would reach, and each damaged part with its remedy. Nothing is changed.
#[derive(Clone, Debug, PartialEq, Eq, clap::Args)]
pub struct Verify {
    /// The backup, or the directory of the node.
    file: PathBuf,
}

impl Verify {
    /// Runs the command.
    ///
    /// # Errors
    /// The file cannot be read, or is not an intact backup. The store is open or damaged.
    pub fn run(&self) -> Result<(), Error> {
        if self.file.is_dir() {
            return inspect(&self.file);
        }
        print(format_args!("{} is intact: {}", self.file.display(), verify(&self.file)?));
        Ok(())
    }
}

fn inspect(directory: &Path) -> Result<(), Error> {
    let inspection = Inspection::of(directory).map_err(BackupError::Store)?;
    print(&inspection);
    #[cfg(feature = "sharding")]
    if quorate::driver::sharding::Setup::exists(directory) {
        quorate::driver::sharding::Setup::saved_layout(directory).map_err(BackupError::Store)?;
    }
    if inspection.flaws.is_empty() { Ok(()) } else { Err(Error::Damaged(directory.to_owned())) }
}

/// Returns the description of the backup.
fn verify(path: &Path) -> Result<String, Error> {
    let open = || File::open(path).map(BufReader::new).map_err(cannot(format!("read {}", path.display())));
    let file = open()?;
    log("verifying the checksum");
    match BackupInfo::verify(file) {
        #[cfg(feature = "sharding")]
        Err(BackupError::NotABackup) => Ok(quorate::driver::sharding::verify_backup(open()?)?.to_string()),
        verified => Ok(verified?.to_string()),
    }
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Makes new names in a directory durable. Only Unix can open a directory.
pub(crate) fn sync_directory(directory: &Path) -> io::Result<()> {
    if cfg!(unix) { File::open(directory)?.sync_all() } else { Ok(()) }
}
