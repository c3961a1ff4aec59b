//! The directory of a node, in all store formats: some names, and the handle through which a store reaches its files.
//!
//! An operator may move a directory aside and restore a backup in its place, while the old process still runs. By path,
//! that process would create and delete files in the new store. So a store opens its directory once, and each later call
//! is relative to that handle. It also holds a [`Claim`], and stops once its path leads elsewhere: the next start would
//! not find what it went on to acknowledge.

mod handle;
#[cfg_attr(unix, path = "directory/unix.rs")]
#[cfg_attr(not(unix), path = "directory/by_path.rs")]
mod system;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use self::system::Descriptor;
use super::sharing::Hold;

pub(in crate::driver) use self::handle::DirectoryHandle;
pub(in crate::driver) use self::system::Permissions;

/// The head of the write-ahead log.
pub(in crate::driver) const HEAD: &str = "quorate.wal";
/// The database of the formats 1 and 2. Later formats keep a short text under this name.
pub(in crate::driver) const DATABASE: &str = "quorate.redb";
/// The name of a database until its creation is complete. A directory with this file has no store yet.
pub(in crate::driver) const UNFINISHED_DATABASE: &str = "quorate.redb.new";
/// The file beside a database of format 2 that has the number of its last batch.
pub(in crate::driver) const LAST_BATCH: &str = "last-batch";
/// The names in a directory that its user takes for empty: in the root of a new volume on Linux and on Windows, or after a visit of
/// the Finder of macOS.
pub(in crate::driver) const SYSTEM_NAMES: [&str; 4] =
    ["lost+found", "System Volume Information", "$RECYCLE.BIN", ".DS_Store"];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::driver) enum Access {
    Read,
    Write,
    /// As `Write`, and creates the file if it is missing.
    Create,
}

/// What tells a file from a copy of it, and from a part of it.
#[derive(Clone, Copy, Debug)]
pub(in crate::driver) struct FileStatus {
    /// The device and the inode, whose types differ between systems. `None` where files have no identity.
    pub(in crate::driver) identity: Option<(i128, i128)>,
    pub(in crate::driver) length: u64,
}

impl FileStatus {
    /// Whether a name with the status `named` no longer leads to `length` bytes, or to another file than the `open` one.
    pub(in crate::driver) fn is_lost(named: io::Result<Self>, open: Option<Self>, length: u64) -> bool {
        match named {
            Ok(named) => named.length < length || open.is_some_and(|open| open.identity != named.identity),
            Err(error) => is_absence(&error),
        }
    }
}

/// An open directory of the operating system.
#[derive(Clone, Debug)]
pub(in crate::driver) struct RealDirectory {
    descriptor: Arc<Descriptor>,
    /// For messages, as the user has named it. Absolute, because the process may change its working directory.
    path: PathBuf,
    /// Those of new files.
    permissions: Permissions,
}

/// The identity of a file that a store holds open, and the place where the next start will look for it.
#[derive(Debug)]
pub(in crate::driver) struct Claim {
    path: PathBuf,
    status: FileStatus,
}

impl RealDirectory {
    /// Opens the directory of an existing store.
    ///
    /// New files get the owner and the mode of that store, so an operator's `chmod` lasts, and so does the owner when root
    /// migrates it.
    pub(in crate::driver) fn open(path: &Path) -> io::Result<Self> {
        let opened = Descriptor::open(path).and_then(|descriptor| Self::new(descriptor, path, None));
        opened.map_err(|error| explain_denial(error, path))
    }

    /// Opens the directory for a new store, and creates it durably if it is missing. An existing directory keeps its mode.
    ///
    /// Without the permissions `inherited` from its source, the store is private to the owner of the directory.
    pub(in crate::driver) fn create(path: &Path, inherited: Option<Permissions>) -> io::Result<Self> {
        let inherited = Permissions::for_new_directory(path, inherited);
        if let Some(parent) = path.parent() {
            fs::create_dir_all(parent)?;
        }
        let descriptor = Descriptor::create(path, inherited.as_ref())?;
        let directory = Self::new(descriptor, path, inherited)?;
        directory.sync()?;
        sync_ancestors(path);
        Ok(directory)
    }

    fn new(descriptor: Descriptor, path: &Path, inherited: Option<Permissions>) -> io::Result<Self> {
        let directory = descriptor.metadata()?;
        let private = Permissions::private_to(&directory);
        let existing = [HEAD, DATABASE]
            .into_iter()
            .find_map(|name| descriptor.open_file(name, Access::Read, &private).ok());
        let permissions = match (existing, inherited) {
            (Some(file), _) => Permissions::of_store(&directory, &file.metadata()?),
            (None, Some(inherited)) => inherited.within(&directory),
            (None, None) => private,
        };
        Ok(Self { descriptor: Arc::new(descriptor), path: std::path::absolute(path)?, permissions })
    }

    /// Claims the file `name`. The caller keeps it open, so that no other file can get its inode. `None` where files have no
    /// identity.
    pub(in crate::driver) fn claim(&self, name: &str) -> Option<Claim> {
        let file = self.open_file(name, Access::Read).ok()?;
        let status = FileStatus::of(&file).ok().filter(|status| status.identity.is_some())?;
        // A link or the working directory may vanish while the store stays where it is.
        let directory = fs::canonicalize(&self.path).unwrap_or_else(|_| self.path.clone());
        Some(Claim { path: directory.join(name), status })
    }

    /// Keeps the file under its name, where the system allows that.
    pub(in crate::driver) fn hold(&self, name: &str) -> io::Result<Hold> {
        self.descriptor.hold(name)
    }

    /// The names in the directory, with the length of each file.
    pub(in crate::driver) fn list(&self) -> io::Result<BTreeMap<String, u64>> {
        self.descriptor.list()
    }

    /// The status of the file with this name. It needs no descriptor.
    pub(in crate::driver) fn status(&self, name: &str) -> io::Result<FileStatus> {
        self.descriptor.status(name)
    }

    pub(in crate::driver) fn open_file(&self, name: &str, access: Access) -> io::Result<File> {
        let opened = self.descriptor.open_file(name, access, &self.permissions);
        opened.map_err(|error| explain_denial(error, &self.path.join(name)))
    }

    pub(in crate::driver) fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.descriptor.rename(from, to)
    }

    pub(in crate::driver) fn remove(&self, name: &str) -> io::Result<()> {
        self.descriptor.remove(name)
    }

    /// Makes the names in the directory durable.
    pub(in crate::driver) fn sync(&self) -> io::Result<()> {
        self.descriptor.sync()
    }

    /// The bytes that a process without privileges can still write to the volume.
    pub(in crate::driver) fn free_bytes(&self) -> Option<u64> {
        self.descriptor.free_bytes()
    }
}

impl Claim {
    /// The path, if it leads to another file, or to none.
    pub(in crate::driver) fn lost_path(&self) -> Option<&Path> {
        let is_lost = match FileStatus::at(&self.path) {
            Ok(found) => found.identity != self.status.identity,
            Err(error) => is_absence(&error),
        };
        is_lost.then_some(&self.path)
    }
}

/// Other errors say nothing about the file. A process that has given up its privileges may be denied the path.
fn is_absence(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::StaleNetworkFileHandle)
}

/// Syncs the directories above `path`, which may be new. The process may have no access to some, but those existed before.
fn sync_ancestors(path: &Path) {
    if let Ok(path) = fs::canonicalize(path) {
        for ancestor in path.ancestors().skip(1) {
            let _ = File::open(ancestor).and_then(|directory| directory.sync_all());
        }
    }
}

/// The error of the system names neither the file nor a remedy.
fn explain_denial(error: io::Error, path: &Path) -> io::Error {
    if error.kind() != ErrorKind::PermissionDenied {
        return error;
    }
    let remedy = if cfg!(windows) {
        "run as a user who may change the files of the store"
    } else {
        "run as the owner of the store, or change its owner with `chown -R`. That user must also be able to enter each directory above it"
    };
    io::Error::new(error.kind(), format!("{}: {error}: {remedy}", path.display()))
}
