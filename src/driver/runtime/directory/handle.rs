//! An open directory, real or simulated.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
#[cfg(feature = "testing")]
use std::sync::Arc;

use super::{Access, Claim, FileStatus, Permissions, RealDirectory};
use crate::driver::runtime::files::File;
use crate::driver::runtime::sharing::Hold;
#[cfg(feature = "testing")]
use crate::driver::runtime::simulated;

/// An open directory, real or simulated. See [`RealDirectory`] for what the methods do. A simulation models
/// neither file ownership nor moved directories, so there `permissions` and `claim` return `None`.
#[derive(Clone, Debug)]
pub(in crate::driver) enum DirectoryHandle {
    Real(RealDirectory),
    #[cfg(feature = "testing")]
    Simulated(Arc<simulated::Directory>),
}

impl DirectoryHandle {
    pub(in crate::driver) fn open(path: &Path) -> io::Result<Self> {
        if_simulated!(|process| {
            let opened = simulated::Directory::open(process, path, Access::Write);
            Ok(Self::Simulated(Arc::new(opened?)))
        });
        RealDirectory::open(path).map(Self::Real)
    }

    pub(in crate::driver) fn create(path: &Path, inherited: Option<Permissions>) -> io::Result<Self> {
        if_simulated!(|process| {
            let created = simulated::Directory::open(process, path, Access::Create);
            Ok(Self::Simulated(Arc::new(created?)))
        });
        RealDirectory::create(path, inherited).map(Self::Real)
    }

    pub(in crate::driver) fn path(&self) -> &Path {
        dispatch!(self, directory => &directory.path)
    }

    pub(in crate::driver) const fn permissions(&self) -> Option<Permissions> {
        dispatch!(self, _directory => Some(_directory.permissions), None)
    }

    pub(in crate::driver) fn claim(&self, name: &str) -> Option<Claim> {
        dispatch!(self, _directory => _directory.claim(name), None)
    }

    pub(in crate::driver) fn hold(&self, name: &str) -> io::Result<Hold> {
        dispatch!(self, _directory => _directory.hold(name), Ok(Hold::default()))
    }

    pub(in crate::driver) fn list(&self) -> io::Result<BTreeMap<String, u64>> {
        dispatch!(self, directory => directory.list())
    }

    pub(in crate::driver) fn status(&self, name: &str) -> io::Result<FileStatus> {
        dispatch!(self, directory => directory.status(name))
    }

    pub(in crate::driver) fn open_file(&self, name: &str, access: Access) -> io::Result<File> {
        dispatch!(
            self, directory =>
            directory.open_file(name, access).map(File::Real),
            directory.open_file(name, access).map(File::Simulated)
        )
    }

    /// Opens a `std::fs::File` for redb. This fails in a simulation, because redb makes its own system calls,
    /// which we cannot simulate.
    pub(in crate::driver) fn open_real_file(&self, name: &str, access: Access) -> io::Result<std::fs::File> {
        match self.open_file(name, access)? {
            File::Real(file) => Ok(file),
            #[cfg(feature = "testing")]
            File::Simulated(_) => Err(io::Error::other("redb does not run in a simulation: use `WalStore`")),
        }
    }

    pub(in crate::driver) fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        dispatch!(self, directory => directory.rename(from, to))
    }

    /// Deletes a file in a single attempt. On Windows this may fail if another program has the file open.
    pub(in crate::driver) fn remove(&self, name: &str) -> io::Result<()> {
        dispatch!(self, directory => directory.remove(name))
    }

    pub(in crate::driver) fn sync(&self) -> io::Result<()> {
        dispatch!(self, directory => directory.sync())
    }

    pub(in crate::driver) fn free_bytes(&self) -> Option<u64> {
        dispatch!(self, directory => directory.free_bytes())
    }
}
