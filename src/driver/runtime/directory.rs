//! The data directory of a node: the file names that all store formats share, and the handle through which a
//! store accesses its files.
//!
//! An operator may move a directory aside and restore a backup at the same path while the old process is
//! still running. If that process used paths, it would create and delete files in the new store. So a store
//! opens its directory once, and makes each later call relative to that handle.
//!
//! The store also holds a [`Claim`], with which it notices that its path now leads elsewhere. It then stops,
//! because a restart at that path would not find any further writes that we acknowledged.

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

/// The head file of the write-ahead log, which holds the store's identity and its lock.
pub(in crate::driver) const HEAD: &str = "quorate.wal";
/// The redb database of formats 1 and 2. Later formats keep a short text under this name, so that older
/// releases refuse the directory.
pub(in crate::driver) const DATABASE: &str = "quorate.redb";
/// The name of a database until its creation is complete. A directory with this file has no store yet.
pub(in crate::driver) const UNFINISHED_DATABASE: &str = "quorate.redb.new";
/// The file next to a format 2 database that records the number of its last acknowledged batch.
pub(in crate::driver) const LAST_BATCH: &str = "last-batch";
/// Names that we ignore when checking that a directory is empty. Linux and Windows create them in the root of
/// a new volume, and the macOS Finder in directories that it has shown.
pub(in crate::driver) const SYSTEM_NAMES: [&str; 4] =
    ["lost+found", "System Volume Information", "$RECYCLE.BIN", ".DS_Store"];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::driver) enum Access {
    Read,
    Write,
    /// As `Write`, and creates the file if it is missing.
    Create,
}

/// The identity and length of a file, from which we can detect that it was replaced by a copy or truncated.
#[derive(Clone, Copy, Debug)]
pub(in crate::driver) struct FileStatus {
    /// The device and the inode, whose types differ between systems. `None` where files have no identity.
    pub(in crate::driver) identity: Option<(i128, i128)>,
    pub(in crate::driver) length: u64,
}

impl FileStatus {
    /// Whether a file has been deleted, truncated below `length`, or replaced. `named` is the result of
    /// looking up its name now, and `open` is the status of our open handle to it, if we have one.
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
    /// The path, for error messages. Symbolic links are not resolved, so that the user recognises it. It is
    /// made absolute, because the process may change its working directory.
    path: PathBuf,
    /// The owner and mode to give to new files.
    permissions: Permissions,
}

/// Remembers the identity (device and inode) of a file that a store has open, and the path at which a restart
/// would look for it. `lost_path` checks that the path still leads to that file.
#[derive(Debug)]
pub(in crate::driver) struct Claim {
    path: PathBuf,
    status: FileStatus,
}

impl RealDirectory {
    /// Opens the directory of an existing store.
    ///
    /// New files get the same owner and mode as the store's existing files. So an operator's `chmod` stays in
    /// effect, and the owner does not change when root migrates the store.
    pub(in crate::driver) fn open(path: &Path) -> io::Result<Self> {
        let opened = Descriptor::open(path).and_then(|descriptor| Self::new(descriptor, path, None));
        opened.map_err(|error| explain_denial(error, path))
    }

    /// Opens the directory for a new store, and creates it durably if it is missing. An existing directory keeps its mode.
    ///
    /// `inherited` has the permissions of the backup or store that the new one is made from. If it is `None`,
    /// only the owner of the directory can access the store.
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

    /// Creates a `Claim` for the file `name`. The caller must keep that file open, so that its inode number
    /// cannot be reused for another file. Returns `None` if the file cannot be opened, or the system has no
    /// inode numbers.
    pub(in crate::driver) fn claim(&self, name: &str) -> Option<Claim> {
        let file = self.open_file(name, Access::Read).ok()?;
        let status = FileStatus::of(&file).ok().filter(|status| status.identity.is_some())?;
        // Resolve symbolic links in the path. Otherwise removing a link would look as if the store had been
        // moved, although it is still in place.
        let directory = fs::canonicalize(&self.path).unwrap_or_else(|_| self.path.clone());
        Some(Claim { path: directory.join(name), status })
    }

    /// Stops all programs from renaming, replacing or deleting the file until the result is dropped. Only
    /// Windows supports this.
    pub(in crate::driver) fn hold(&self, name: &str) -> io::Result<Hold> {
        self.descriptor.hold(name)
    }

    /// The names in the directory, with the length of each file.
    pub(in crate::driver) fn list(&self) -> io::Result<BTreeMap<String, u64>> {
        self.descriptor.list()
    }

    /// The status of the file `name`. This does not open the file, so it works even when file descriptors
    /// have run out.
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

    /// Fsyncs the directory, so that created, renamed and removed files are durable.
    pub(in crate::driver) fn sync(&self) -> io::Result<()> {
        self.descriptor.sync()
    }

    /// The bytes that a process without privileges can still write to the volume.
    pub(in crate::driver) fn free_bytes(&self) -> Option<u64> {
        self.descriptor.free_bytes()
    }
}

impl Claim {
    /// Returns the claimed path if it no longer leads to the claimed file, because that was moved, deleted or
    /// replaced.
    pub(in crate::driver) fn lost_path(&self) -> Option<&Path> {
        let is_lost = match FileStatus::at(&self.path) {
            Ok(found) => found.identity != self.status.identity,
            Err(error) => is_absence(&error),
        };
        is_lost.then_some(&self.path)
    }
}

/// Whether `error` proves that the file is gone. Other errors do not: for example, a process that has dropped
/// its privileges may be denied access to a path that still exists.
fn is_absence(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::StaleNetworkFileHandle)
}

/// Fsyncs all directories above `path`, because we may have just created some of them. Errors are ignored: we
/// may lack access to some ancestors, but those are not the ones that we created.
fn sync_ancestors(path: &Path) {
    if let Ok(path) = fs::canonicalize(path) {
        for ancestor in path.ancestors().skip(1) {
            let _ = File::open(ancestor).and_then(|directory| directory.sync_all());
        }
    }
}

/// Adds the path and some advice to a "permission denied" error, which has neither. Other errors are returned
/// unchanged.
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
