//! Open files, and files outside of the directory of a store, such as backups.

use std::fs::{self, TryLockError};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use super::Rng;
use super::directory::{Access, FileStatus, Permissions};
use super::sharing::{change_when_free, open_when_free, resize_when_free};
#[cfg(feature = "testing")]
use super::simulated;

/// An open file.
pub(in crate::driver) enum File {
    Real(fs::File),
    #[cfg(feature = "testing")]
    Simulated(simulated::File),
}

impl File {
    pub(in crate::driver) fn status(&self) -> io::Result<FileStatus> {
        dispatch!(self, file => FileStatus::of(file), Ok(file.status()))
    }

    /// Reads a byte that is likely to be in the page cache. It may change the position in the file.
    pub(in crate::driver) fn cached_byte(&mut self, offset: u64) -> Option<u8> {
        dispatch!(self, file => read_byte(file, offset).ok(), file.cached_byte(offset))
    }

    pub(in crate::driver) fn set_len(&self, length: u64) -> io::Result<()> {
        resize_when_free(|| dispatch!(self, file => file.set_len(length)))
    }

    pub(in crate::driver) fn sync_data(&self) -> io::Result<()> {
        dispatch!(self, file => file.sync_data(), file.sync())
    }

    pub(in crate::driver) fn sync_all(&self) -> io::Result<()> {
        dispatch!(self, file => file.sync_all(), file.sync())
    }

    /// Locks a file that was opened with `access`. Readers share their lock. Returns false if the file is locked already.
    pub(in crate::driver) fn try_lock(&mut self, access: Access) -> io::Result<bool> {
        dispatch!(self, file => try_lock(file, access), Ok(file.try_lock()))
    }

    pub(in crate::driver) fn unlock(&mut self) -> io::Result<()> {
        dispatch!(self, file => locks::unlock(file), {
            file.unlock();
            Ok(())
        })
    }

    /// Evicts this byte range from the page cache, so that the next read goes to the disk. It affects only
    /// clean pages, and only works on Linux.
    pub(in crate::driver) fn evict(&self, offset: u64, length: u64) {
        dispatch!(self, _file => hints::evict(_file, offset, length), ());
    }

    /// Disables copy-on-write for this file on btrfs, so that overwriting it needs no free space. The file
    /// must still be empty.
    pub(in crate::driver) fn forbid_copy_on_write(&self) {
        dispatch!(self, _file => hints::forbid_copy_on_write(_file), ());
    }

    /// The length of a regular file, or `None` for a pipe or a device.
    pub(in crate::driver) fn length(&self) -> io::Result<Option<u64>> {
        Ok(dispatch!(self, file => regular(file)?.map(|found| found.len()), Some(file.length())))
    }

    /// Permissions that give access only to this file's owner. `None` for a pipe or a device, whose owner
    /// says nothing about who owns the data.
    pub(in crate::driver) fn private_permissions(&self) -> io::Result<Option<Permissions>> {
        Ok(dispatch!(self, _file => regular(_file)?.as_ref().map(Permissions::private_to), None))
    }
}

impl Read for File {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        dispatch!(self, file => file.read(buffer))
    }
}

impl Write for File {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        dispatch!(self, file => file.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        dispatch!(self, file => file.flush())
    }
}

impl Seek for File {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        dispatch!(self, file => file.seek(to))
    }
}

fn try_lock(file: &fs::File, access: Access) -> io::Result<bool> {
    match locks::try_lock(file, access) {
        Ok(()) => Ok(true),
        Err(TryLockError::WouldBlock) => Ok(false),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// File locks through `flock`, because the standard library's locks are unsupported on Android. On Linux the
/// standard library uses `flock` too, so these locks also exclude older releases that use it.
#[cfg(any(target_os = "linux", target_os = "android"))]
pub(in crate::driver) mod locks {
    use rustix::fs::{FlockOperation, flock};
    use rustix::io::Errno;

    use super::{Access, TryLockError, fs, io};

    pub(in crate::driver) fn try_lock(file: &fs::File, access: Access) -> Result<(), TryLockError> {
        let operation = if access == Access::Read {
            FlockOperation::NonBlockingLockShared
        } else {
            FlockOperation::NonBlockingLockExclusive
        };
        flock(file, operation).map_err(|error| match error {
            Errno::WOULDBLOCK => TryLockError::WouldBlock,
            other => TryLockError::Error(other.into()),
        })
    }

    pub(super) fn unlock(file: &fs::File) -> io::Result<()> {
        Ok(flock(file, FlockOperation::Unlock)?)
    }
}

#[cfg(not(any(target_os = "linux", target_os = "android")))]
pub(in crate::driver) mod locks {
    use super::{Access, TryLockError, fs, io};

    pub(in crate::driver) fn try_lock(file: &fs::File, access: Access) -> Result<(), TryLockError> {
        if access == Access::Read { file.try_lock_shared() } else { file.try_lock() }
    }

    pub(super) fn unlock(file: &fs::File) -> io::Result<()> {
        file.unlock()
    }
}

fn read_byte(file: &mut fs::File, offset: u64) -> io::Result<u8> {
    let mut byte = [0];
    file.seek(SeekFrom::Start(offset))?;
    file.read_exact(&mut byte)?;
    Ok(byte[0])
}

fn regular(file: &fs::File) -> io::Result<Option<fs::Metadata>> {
    Ok(Some(file.metadata()?).filter(fs::Metadata::is_file))
}

/// Whether `path` names anything, even a dangling link.
pub(crate) fn exists(path: &Path) -> bool {
    if_simulated!(|process| simulated::Directory::exists(process, path));
    path.symlink_metadata().is_ok()
}

pub(in crate::driver) fn is_directory(path: &Path) -> bool {
    if_simulated!(|process| simulated::Directory::open(process, path, Access::Read).is_ok());
    path.is_dir()
}

/// The modification time of a file, as Unix time. Always `None` in a simulation, which records no file times.
pub(in crate::driver) fn modified(path: &Path) -> Option<core::time::Duration> {
    if_simulated!(|_process| None);
    path.metadata().ok()?.modified().ok()?.duration_since(std::time::UNIX_EPOCH).ok()
}

pub(in crate::driver) fn open(path: &Path) -> io::Result<File> {
    if_simulated!(|process| simulated::File::open(process, path, Access::Read).map(File::Simulated));
    open_when_free(path, || fs::File::open(path)).map(File::Real)
}

/// A new file under a temporary name, readable only by its owner. Dropping the draft deletes the file, unless
/// `publish` has renamed it.
pub(in crate::driver) struct Draft {
    pub(in crate::driver) file: File,
    /// `None` once the file has its final name.
    temporary: Option<PathBuf>,
}

impl Draft {
    pub(crate) fn beside(path: &Path) -> io::Result<Self> {
        let mut temporary = path.as_os_str().to_owned();
        temporary.push(format!(".{:08x}.partial", Rng::new().next_u32()));
        let file = create_private(temporary.as_ref())?;
        Ok(Self { file, temporary: Some(temporary.into()) })
    }

    /// Renames the file to `path`, and fsyncs the directory. The caller must fsync the content first.
    pub(crate) fn publish(mut self, path: &Path) -> io::Result<()> {
        self.temporary.iter().try_for_each(|temporary| rename(temporary, path))?;
        self.temporary = None;
        sync_parent(path)
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        // Ignore a failure to clean up. The caller is already handling the error that made it abandon the
        // draft.
        let _ = self.temporary.as_deref().map(remove);
    }
}

fn create_private(path: &Path) -> io::Result<File> {
    if_simulated!(|process| simulated::File::open(process, path, Access::Create).map(File::Simulated));
    let mut options = fs::File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.write(true).create_new(true).open(path).map(File::Real)
}

/// Renames a file. `from` and `to` must be in the same directory.
fn rename(from: &Path, to: &Path) -> io::Result<()> {
    if_simulated!(|process| {
        let (directory, from) = simulated::Directory::of(process, from, Access::Write)?;
        directory.rename(from, &to.file_name().unwrap_or_default().to_string_lossy())
    });
    change_when_free(from, || fs::rename(from, to))
}

fn remove(path: &Path) -> io::Result<()> {
    if_simulated!(|process| {
        let (directory, name) = simulated::Directory::of(process, path, Access::Write)?;
        directory.remove(name)
    });
    change_when_free(path, || fs::remove_file(path))
}

fn sync_parent(path: &Path) -> io::Result<()> {
    if_simulated!(|process| simulated::Directory::of(process, path, Access::Write)?.0.sync());
    match std::path::absolute(path)?.parent() {
        Some(parent) if cfg!(unix) => fs::File::open(parent)?.sync_all(),
        _ => Ok(()),
    }
}

/// Optional hints to the kernel. We ignore errors, because a file system that does not support a hint still
/// works correctly without it.
#[cfg(target_os = "linux")]
mod hints {
    use core::num::NonZeroU64;
    use std::fs::File;

    use rustix::fs::{Advice, IFlags, fadvise, ioctl_getflags, ioctl_setflags};

    /// The kernel evicts only whole folios (groups of pages), so we round the range out to this size, the
    /// largest folio on common systems.
    const FOLIO_BYTES: u64 = 2 << 20;

    pub(super) fn evict(file: &File, offset: u64, length: u64) {
        let start = offset - offset % FOLIO_BYTES;
        let end = (offset + length).next_multiple_of(FOLIO_BYTES);
        let _ = fadvise(file, start, NonZeroU64::new(end - start), Advice::DontNeed);
        // Disable read-ahead. Otherwise the kernel would read pages that the next call to `evict` throws away
        // again.
        let _ = fadvise(file, 0, None, Advice::Random);
    }

    pub(super) fn forbid_copy_on_write(file: &File) {
        let _ = ioctl_getflags(file).and_then(|flags| ioctl_setflags(file, flags | IFlags::NOCOW));
    }
}

#[cfg(not(target_os = "linux"))]
mod hints {
    use std::fs::File;

    pub(super) const fn evict(_: &File, _offset: u64, _length: u64) {}

    pub(super) const fn forbid_copy_on_write(_: &File) {}
}
