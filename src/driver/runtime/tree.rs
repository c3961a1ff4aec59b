//! Trees of files that an application's database owns. A simulation has them only for the database of this crate's tests: it cannot replace
//! the I/O of any other.

use core::panic::AssertUnwindSafe;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use super::directory::Access;
use super::files::{self, File};
use super::sharing::{change_when_free, is_still_in_use, open_when_free};
#[cfg(feature = "testing")]
use super::simulated;

/// Whether a database finds the same files as this module. In a simulation, a real database does not.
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

/// Makes the names in a directory durable. Only Unix can open one.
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

/// An exclusive lock on a file. Public types that hold one are unwind safe, also with the feature `testing`.
pub(in crate::driver) struct Lock(AssertUnwindSafe<File>);

impl Lock {
    /// Creates the file if it is missing. `None` if it is locked already.
    pub(in crate::driver) fn take(path: &Path) -> io::Result<Option<Self>> {
        let mut file = open_or_create(path).map_err(at(path))?;
        let is_taken = file.try_lock(Access::Write).map_err(at(path))?;
        if is_taken { Ok(Some(Self(AssertUnwindSafe(file)))) } else { Ok(None) }
    }
}

/// Whether the file exists, and has a [`Lock`]. Nothing is written.
pub(in crate::driver) fn is_locked(path: &Path) -> bool {
    files::open(path).is_ok_and(|file| {
        let mut lock = Lock(AssertUnwindSafe(file));
        matches!(lock.0.try_lock(Access::Read), Ok(false))
    })
}

/// A child process that is being started shares the descriptor, so closing it might not end the lock.
impl Drop for Lock {
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}

/// A name in a directory.
pub(in crate::driver) struct Listed {
    pub(in crate::driver) name: String,
    pub(in crate::driver) is_directory: bool,
}

/// The content of a directory, by name. It refuses what a copy could not carry: links, devices, and names that are not UTF-8.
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
/// No file is opened: closing it would release the locks that SQLite holds in this process.
pub(in crate::driver) fn size(path: &Path) -> u64 {
    if_simulated!(|process| simulated::tree::size(&process, path));
    // NTFS updates the entry of an open file late, so the path is asked.
    let size_of = |entry: fs::DirEntry| match entry.path().symlink_metadata() {
        Ok(found) if found.is_dir() => size(&entry.path()),
        found => found.map_or(0, |found| found.len()),
    };
    fs::read_dir(path).into_iter().flatten().flatten().map(size_of).fold(0, u64::saturating_add)
}

/// If root has created the tree at `path`, gives it to the owner of the directory `model`.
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

/// The error of the system does not name the file.
fn at(path: &Path) -> impl Fn(io::Error) -> io::Error + '_ {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}
