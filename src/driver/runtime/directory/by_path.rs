//! A directory as a path, on systems other than Unix. Windows refuses to move a directory that has open files, and new
//! files inherit its access control list.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use super::{Access, FileStatus};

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
        std::path::absolute(path).map(Self)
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
        options.open(self.0.join(name))
    }

    pub(super) fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.0.join(from), self.0.join(to))
    }

    pub(super) fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.0.join(name))
    }

    /// These systems cannot open a directory.
    pub(super) const fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    pub(super) const fn free_bytes(&self) -> Option<u64> {
        None
    }
}
