//! Files outside of the directory of a store, such as backups.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use super::Rng;

/// Whether `path` names anything, even a dangling link.
pub(crate) fn exists(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

pub(crate) fn open(path: &Path) -> io::Result<File> {
    File::open(path)
}

/// A new file under a temporary name, which only its owner may read. It is removed unless it is published.
pub(crate) struct Draft {
    pub(crate) file: File,
    /// `None` once the file has its final name.
    temporary: Option<PathBuf>,
}

impl Draft {
    pub(crate) fn beside(path: &Path) -> io::Result<Self> {
        let mut temporary = path.as_os_str().to_owned();
        temporary.push(format!(".{:08x}.partial", Rng::new().next_u32()));
        let mut options = File::options();
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        let file = options.write(true).create_new(true).open(&temporary)?;
        Ok(Self { file, temporary: Some(temporary.into()) })
    }

    /// Gives the file the name `path`, durably. Sync its content first.
    pub(crate) fn publish(mut self, path: &Path) -> io::Result<()> {
        self.temporary.iter().try_for_each(|temporary| fs::rename(temporary, path))?;
        self.temporary = None;
        match std::path::absolute(path)?.parent() {
            Some(parent) if cfg!(unix) => File::open(parent)?.sync_all(),
            _ => Ok(()),
        }
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        // The error that has ended the work is the one to report.
        let _ = self.temporary.as_ref().map(fs::remove_file);
    }
}
