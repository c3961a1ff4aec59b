//! File system operations on the directory trees that belong to an application's database. A simulation
//! supports them only for this crate's own test database, because it cannot intercept the I/O of a real one.

use core::panic::AssertUnwindSafe;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use super::directory::Access;
use super::files::{self, File};
use super::sharing::{change_when_free, is_still_in_use, open_when_free};
#[cfg(feature = "testing")]
use super::simulated;

/// Whether a service may keep its state in a database. In a simulation this is false by default, because a
/// real database would use the real file system while this module sees the simulated one.
pub(in crate::driver) fn admits_databases() -> bool {
    if_simulated!(|process| process.world.admits_databases.load(core::sync::atomic::Ordering::Relaxed));
    true
}

/// Whether `path` names a file or a directory.
pub(in crate::driver) fn exists(path: &Path) -> bool {
    if_simulated!(|process| simulated::tree::exists(&process, path));
    path.symlink_metadata().is_ok()
}

/// Creates a directory that only its owner can enter.
pub(in crate::driver) fn create_directory(path: &Path) -> io::Result<()> {
    if_simulated!(|process| simulated::tree::create_directory(process, path).map_err(at(path)));
    #[cfg_attr(not(unix), allow(unused_mut, reason = "only Unix has modes"))]
    let mut builder = fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.create(path).map_err(at(path))
}

/// Fsyncs a directory, so that created, renamed and removed entries are durable. This does nothing except on
/// Unix, because elsewhere we cannot open a directory.
pub(in crate::driver) fn sync_directory(path: &Path) -> io::Result<()> {
    if_simulated!(|process| simulated::Directory::open(process, path, Access::Write)?
        .sync()
        .map_err(at(path)));
    if cfg!(unix) { fs::File::open(path).and_then(|it| it.sync_all()).map_err(at(path)) } else { Ok(()) }
}

/// Removes a directory with its content, if it exists.
pub(in crate::driver) fn remove(path: &Path) -> io::Result<()> {
    match remove_existing(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(at(path)),
    }
}

/// As [`remove`], but leaves the files that another program keeps open.
pub(in crate::driver) fn remove_unless_in_use(path: &Path) -> io::Result<()> {
    match remove_existing(path) {
        Err(error) if error.kind() == ErrorKind::NotFound || is_still_in_use(&error) => Ok(()),
        removed => removed.map_err(at(path)),
    }
}

fn remove_existing(path: &Path) -> io::Result<()> {
    if_simulated!(|process| simulated::tree::remove(&process, path));
    change_when_free(path, || fs::remove_dir_all(path))
}

/// Renames a directory inside of its parent.
pub(in crate::driver) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    if_simulated!(|process| simulated::tree::rename(process, from, to).map_err(at(from)));
    change_when_free(from, || fs::rename(from, to)).map_err(at(from))
}

pub(in crate::driver) fn create_file(path: &Path) -> io::Result<File> {
    if_simulated!(|process| simulated::tree::create_file(process, path)
        .map(File::Simulated)
        .map_err(at(path)));
    fs::File::options().write(true).create_new(true).open(path).map(File::Real).map_err(at(path))
}

pub(in crate::driver) fn open_file(path: &Path) -> io::Result<File> {
    files::open(path).map_err(at(path))
}

fn open_or_create(path: &Path) -> io::Result<File> {
    if_simulated!(|process| simulated::tree::open_or_create(process, path).map(File::Simulated));
    open_when_free(path, || fs::File::options().write(true).create(true).truncate(false).open(path))
        .map(File::Real)
}

/// An exclusive lock on a file. `AssertUnwindSafe` keeps the public types that contain one `UnwindSafe` when
/// the feature `testing` is enabled.
pub(in crate::driver) struct Lock(AssertUnwindSafe<File>);

impl Lock {
    /// Creates the file if it is missing. `None` if it is locked already.
    pub(in crate::driver) fn take(path: &Path) -> io::Result<Option<Self>> {
        let mut file = open_or_create(path).map_err(at(path))?;
        let is_taken = file.try_lock(Access::Write).map_err(at(path))?;
        if is_taken { Ok(Some(Self(AssertUnwindSafe(file)))) } else { Ok(None) }
    }
}

/// Whether the file exists and someone holds a [`Lock`] on it. This creates and modifies nothing.
pub(in crate::driver) fn is_locked(path: &Path) -> bool {
    files::open(path).is_ok_and(|file| {
        let mut lock = Lock(AssertUnwindSafe(file));
        matches!(lock.0.try_lock(Access::Read), Ok(false))
    })
}

/// Unlocks explicitly. Closing the file may not be enough, because a child process that is being spawned
/// shares our open files until it calls `exec`.
impl Drop for Lock {
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}

/// An entry of a directory, as returned by `list`.
pub(in crate::driver) struct Listed {
    pub(in crate::driver) name: String,
    pub(in crate::driver) is_directory: bool,
}

/// Lists a directory, sorted by name. Fails on entries that we could not copy to another node: symbolic
/// links, devices, and names that are not UTF-8.
pub(in crate::driver) fn list(path: &Path) -> io::Result<Vec<Listed>> {
    if_simulated!(|process| simulated::tree::list(process, path).map_err(at(path)));
    let mut listed = Vec::new();
    for entry in fs::read_dir(path).map_err(at(path))? {
        let entry = entry.map_err(at(path))?;
        let kind = entry.file_type().map_err(at(path))?;
        let name = entry.file_name().into_string().ok().filter(|_| kind.is_dir() || kind.is_file());
        let refusal =
            || at(&entry.path())(io::Error::other("is no plain file with a name in UTF-8: remove it"));
        listed.push(Listed { name: name.ok_or_else(refusal)?, is_directory: kind.is_dir() });
    }
    listed.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(listed)
}

/// The size of all files below `path`. Files that vanish meanwhile do not count.
///
/// This must not open any of the files. Closing a descriptor releases all of this process's POSIX locks on
/// that file, including those that SQLite holds.
pub(in crate::driver) fn size(path: &Path) -> u64 {
    if_simulated!(|process| simulated::tree::size(&process, path));
    // Query the path rather than the directory entry, because NTFS updates the size in the entry of an open
    // file only lazily.
    let size_of = |entry: fs::DirEntry| match entry.path().symlink_metadata() {
        Ok(found) if found.is_dir() => size(&entry.path()),
        found => found.map_or(0, |found| found.len()),
    };
    fs::read_dir(path).into_iter().flatten().flatten().map(size_of).fold(0, u64::saturating_add)
}

/// If we are running as root, recursively gives the tree at `path` the same owner and group as the directory
/// `model`.
pub(in crate::driver) fn adopt_owner(path: &Path, model: &Path) -> io::Result<()> {
    // Simulated files have no owner.
    if_simulated!(|_process| Ok(()));
    #[cfg(unix)]
    if rustix::process::geteuid().is_root() {
        use std::os::unix::fs::{MetadataExt, lchown};

        let owner = model.metadata().map_err(at(model))?;
        lchown(path, Some(owner.uid()), Some(owner.gid())).map_err(at(path))?;
        if path.symlink_metadata().map_err(at(path))?.is_dir() {
            for entry in fs::read_dir(path).map_err(at(path))? {
                adopt_owner(&entry?.path(), model)?;
            }
        }
    }
    #[cfg(not(unix))]
    let _ = (path, model);
    Ok(())
}

/// Returns a function that adds `path` to an I/O error, because the system's errors do not name the file.
fn at(path: &Path) -> impl Fn(io::Error) -> io::Error + '_ {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}
