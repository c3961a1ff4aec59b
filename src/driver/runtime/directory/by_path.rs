//! A directory as a path, on systems other than Unix. Windows refuses to move a directory that has open files, and new
//! files inherit its access control list. Files have no identity here, so a store holds them instead: see `sharing.rs`.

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

/// The standard library names no file's identity here.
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
        // A link may lead to another store later. Some virtual volumes have no canonical paths.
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
                // A running node has deleted the file meanwhile.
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

    /// Nothing is synced: after a power cut, the names are as durable as the file system has made them.
    pub(super) const fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    #[cfg(windows)]
    pub(super) fn free_bytes(&self) -> Option<u64> {
        // As on Unix, a volume without a size says nothing about its room.
        let volume = fs4::statvfs(&self.0).ok().filter(|volume| volume.total_space() > 0)?;
        Some(volume.available_space())
    }

    #[cfg(not(windows))]
    pub(super) const fn free_bytes(&self) -> Option<u64> {
        None
    }
}
