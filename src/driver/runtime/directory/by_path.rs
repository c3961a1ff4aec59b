//! Directory access by path, for systems other than Unix. Paths are safe on Windows, because it refuses to
//! move a directory that has open files. New files inherit the directory's access control list, so we set no
//! permissions. We have no inode numbers with which to detect a replaced file, so a store prevents the
//! replacement instead: see `sharing.rs`.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use super::{Access, FileStatus};
use crate::driver::runtime::sharing::{Hold, change_when_free, open_when_free};

#[derive(Debug)]
pub(super) struct Descriptor(PathBuf);

#[derive(Clone, Copy, Debug)]
pub(in crate::driver) struct Permissions;

/// The standard library exposes nothing like an inode number on these systems, so `identity` is always
/// `None`.
impl FileStatus {
    pub(in crate::driver) fn of(file: &File) -> io::Result<Self> {
        Ok(Self { identity: None, length: file.metadata()?.len() })
    }

    pub(super) fn at(path: &Path) -> io::Result<Self> {
        Ok(Self { identity: None, length: fs::metadata(path)?.len() })
    }
}

impl Permissions {
    pub(in crate::driver) const fn private_to(_: &Metadata) -> Self {
        Self
    }

    pub(super) const fn of_store(_: &Metadata, _: &Metadata) -> Self {
        Self
    }

    pub(super) const fn for_new_directory(_: &Path, inherited: Option<Self>) -> Option<Self> {
        inherited
    }

    pub(super) const fn within(self, _: &Metadata) -> Self {
        self
    }
}

impl Descriptor {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        fs::read_dir(path)?;
        // Resolve symbolic links now, because a link could later be pointed at another store. Some virtual
        // volumes have no canonical paths, so fall back to the absolute path.
        fs::canonicalize(path).or_else(|_| std::path::absolute(path)).map(Self)
    }

    pub(super) fn create(path: &Path, _: Option<&Permissions>) -> io::Result<Self> {
        fs::create_dir_all(path)?;
        Self::open(path)
    }

    pub(super) fn metadata(&self) -> io::Result<Metadata> {
        fs::metadata(&self.0)
    }

    pub(super) fn list(&self) -> io::Result<BTreeMap<String, u64>> {
        let mut names = BTreeMap::new();
        for entry in fs::read_dir(&self.0)? {
            let entry = entry?;
            let length = match fs::metadata(entry.path()) {
                // A running node deleted the file after we listed it, so skip it.
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                found => found?.len(),
            };
            names.insert(entry.file_name().to_string_lossy().into_owned(), length);
        }
        Ok(names)
    }

    pub(super) fn status(&self, name: &str) -> io::Result<FileStatus> {
        Ok(FileStatus { identity: None, length: fs::metadata(self.0.join(name))?.len() })
    }

    pub(super) fn open_file(&self, name: &str, access: Access, _: &Permissions) -> io::Result<File> {
        let mut options = File::options();
        options.read(true).write(access != Access::Read).create(access == Access::Create);
        let path = self.0.join(name);
        open_when_free(&path, || options.open(&path))
    }

    pub(super) fn hold(&self, name: &str) -> io::Result<Hold> {
        Hold::take(&self.0.join(name))
    }

    pub(super) fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let from = self.0.join(from);
        change_when_free(&from, || fs::rename(&from, self.0.join(to)))
    }

    pub(super) fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.0.join(name))
    }

    /// Does nothing: we do not fsync directories on these systems. Whether a new or renamed file survives a
    /// power cut is up to the file system.
    pub(super) const fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    #[cfg(windows)]
    pub(super) fn free_bytes(&self) -> Option<u64> {
        // As on Unix, a volume that reports a total size of 0 does not know its free space. Do not treat it
        // as full.
        let volume = fs4::statvfs(&self.0).ok().filter(|volume| volume.total_space() > 0)?;
        Some(volume.available_space())
    }

    #[cfg(not(windows))]
    pub(super) const fn free_bytes(&self) -> Option<u64> {
        None
    }
}
