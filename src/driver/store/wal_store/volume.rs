//! The traits through which the store does all its I/O. Unit tests substitute their own implementation, to
//! tear, reorder and fail each call.
//!
//! Those tests copy the volume at each call, and try many different power cuts on each copy. A simulation
//! replaces the disk one layer lower, in the runtime, because its disk serves all files of a process and
//! waits in virtual time. Both model power cuts with `runtime/simulated/media.rs`.

use core::time::Duration;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::path::Path;
use std::sync::Arc;

use crate::driver::runtime::directory::{Claim, DATABASE, DirectoryHandle};
use crate::driver::runtime::files::File;
use crate::driver::runtime::monitor::{Channel, block_for};
use crate::driver::runtime::sharing::{Hold, change_when_free, may_be_in_use};
use crate::driver::runtime::{Joinable, block_thread, spawn_joinable};
use crate::driver::store::StoreError;
use crate::driver::store::directory::open_directory;

pub(super) use crate::driver::runtime::directory::{Access, FileStatus};

/// The time between attempts to delete a file that another program has open.
const DELETION_INTERVAL: Duration = Duration::from_secs(1);

/// A directory. Creating, renaming or removing a file is durable only after [`sync`](Self::sync).
pub(super) trait Volume: Send + Sync {
    fn path(&self) -> &Path;
    /// The names in the directory, with the length of each file.
    fn list(&self) -> io::Result<BTreeMap<String, u64>>;
    fn status(&self, name: &str) -> io::Result<FileStatus>;
    fn open(&self, name: &str, access: Access) -> io::Result<Box<dyn VolumeFile>>;
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Removes a file in the background. Dropping the volume waits for pending removals. If the removal
    /// fails, the file stays and no error is returned.
    fn remove_later(&mut self, name: &str);
    fn sync(&self) -> io::Result<()>;
    fn free_bytes(&self) -> Option<u64>;
    /// See [`DirectoryHandle::claim`].
    fn claim(&self, name: &str) -> Option<Claim>;
    /// Sleeps before a retry, to give the device time to recover, or disk space or descriptors time to become
    /// free.
    fn pause(&self, time: Duration);

    /// The path, if it can be opened without this volume. That of a unit test cannot.
    fn directory(&self) -> Option<&Path> {
        None
    }

    /// Stops all programs from renaming, replacing or deleting the file until the result is dropped. Only
    /// Windows supports this.
    fn hold(&self, _name: &str) -> io::Result<Hold> {
        Ok(Hold::default())
    }
}

/// An open file. Changes of its bytes and of its length are durable only after [`sync`](Self::sync).
pub(super) trait VolumeFile: Send + Sync {
    fn status(&self) -> io::Result<FileStatus>;
    /// Reads one byte that we wrote recently, so that it should come from the page cache without a disk
    /// access. `None` if the read fails.
    fn cached_byte(&mut self, offset: u64) -> Option<u8>;
    fn read(&mut self, offset: u64, bytes: &mut [u8]) -> io::Result<()>;
    fn write(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()>;
    fn set_len(&mut self, len: u64) -> io::Result<()>;
    fn sync(&mut self) -> io::Result<()>;
    /// Locks the file until it is closed, or returns false if someone else holds a conflicting lock. `access`
    /// is how the file was opened. A read-only file takes a shared lock, because NFS grants an exclusive one
    /// only on a file that is open for writing.
    fn try_lock(&mut self, access: Access) -> io::Result<bool>;
    /// Releases the lock explicitly. Closing the file may not be enough, because a child process that is
    /// being spawned shares our open files until it calls `exec`.
    fn unlock(&mut self) -> io::Result<()>;

    /// As [`read`](Self::read), but not from the page cache, where the system allows that.
    fn read_device(&mut self, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        self.read(offset, bytes)
    }

    /// Switches copy-on-write off for this empty file, where the system allows that.
    fn overwrite_in_place(&mut self) {}
}

/// A directory of the operating system.
pub(super) struct Directory {
    handle: DirectoryHandle,
    /// The background thread that deletes files, and its queue. It is started by the first `remove_later`.
    deleter: Option<(Arc<Channel<String>>, Joinable)>,
}

impl Directory {
    pub(super) fn boxed(handle: DirectoryHandle) -> Box<dyn Volume> {
        Box::new(Self { handle, deleter: None })
    }

    /// Opens the directory of an existing store of a single node.
    pub(super) fn existing(path: &Path) -> Result<Box<dyn Volume>, StoreError> {
        open_directory(path, DATABASE).map(Self::boxed)
    }
}

impl Volume for Directory {
    fn pause(&self, time: Duration) {
        block_thread(time);
    }

    fn path(&self) -> &Path {
        self.handle.path()
    }

    fn directory(&self) -> Option<&Path> {
        Some(self.path())
    }

    fn list(&self) -> io::Result<BTreeMap<String, u64>> {
        self.handle.list()
    }

    fn status(&self, name: &str) -> io::Result<FileStatus> {
        self.handle.status(name)
    }

    fn open(&self, name: &str, access: Access) -> io::Result<Box<dyn VolumeFile>> {
        Ok(Box::new(self.handle.open_file(name, access)?))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.handle.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        change_when_free(&self.path().join(name), || self.handle.remove(name))
    }

    fn remove_later(&mut self, name: &str) {
        if self.deleter.is_none() {
            let names = Arc::new(Channel::<String>::new());
            let queued = Arc::clone(&names);
            let handle = self.handle.clone();
            let work = move || delete_all(&handle, &queued);
            let thread = spawn_joinable("quorate-delete".to_owned(), Box::new(work));
            self.deleter = thread.ok().map(|thread| (names, thread));
        }
        match &self.deleter {
            Some((names, _)) => names.push(name.to_owned(), usize::MAX),
            None => report_deletion(&self.handle, name, self.remove(name)),
        }
    }

    fn sync(&self) -> io::Result<()> {
        self.handle.sync()
    }

    fn free_bytes(&self) -> Option<u64> {
        self.handle.free_bytes()
    }

    fn claim(&self, name: &str) -> Option<Claim> {
        self.handle.claim(name)
    }

    fn hold(&self, name: &str) -> io::Result<Hold> {
        self.handle.hold(name)
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        if let Some((names, thread)) = self.deleter.take() {
            names.close();
            thread.join();
        }
    }
}

/// Deletes the files named in `queue` until it is closed. If another program has a file open, we retry that
/// file later and carry on with the others.
fn delete_all(directory: &DirectoryHandle, queue: &Channel<String>) {
    let mut remaining = Vec::new();
    let mut is_closed = false;
    while !is_closed {
        let patience = if remaining.is_empty() { Duration::MAX } else { DELETION_INTERVAL };
        match block_for(patience, queue.pop()) {
            Some(Some(name)) => remaining.push(name),
            Some(None) => is_closed = true,
            None => {}
        }
        remaining.retain(|name| match directory.remove(name) {
            Err(error) if may_be_in_use(&error) && !is_closed => true,
            result => {
                report_deletion(directory, name, result);
                false
            }
        });
    }
}

fn report_deletion(directory: &DirectoryHandle, name: &str, result: io::Result<()>) {
    if let Err(error) = result
        && error.kind() != ErrorKind::NotFound
    {
        event!(
            warn,
            "cannot delete {}: {error}. The next start tries again",
            directory.path().join(name).display()
        );
    }
}

/// Whether `error` reports a lack of space.
pub(in crate::driver) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

/// Whether `error` is `ENFILE` or `EMFILE` (out of file descriptors), which have these numbers on every Unix.
pub(in crate::driver) fn is_out_of_descriptors(error: &io::Error) -> bool {
    cfg!(unix) && matches!(error.raw_os_error(), Some(23 | 24))
}

/// The pauses between retries of a call that failed for lack of file descriptors or disk space. They add up
/// to 30 s.
pub(in crate::driver) fn shortage_pauses() -> impl Iterator<Item = Duration> {
    core::iter::repeat_n(Duration::from_millis(100), 300)
}

/// Retries `attempt` for up to 30 s while it fails with an error that `is_shortage` accepts, such as a full
/// disk.
pub(super) fn outwait<T>(
    volume: &dyn Volume,
    is_shortage: fn(&io::Error) -> bool,
    mut attempt: impl FnMut() -> io::Result<T>,
) -> io::Result<T> {
    for pause in shortage_pauses() {
        match attempt() {
            Err(error) if is_shortage(&error) => volume.pause(pause),
            result => return result,
        }
    }
    attempt()
}

impl VolumeFile for File {
    fn status(&self) -> io::Result<FileStatus> {
        Self::status(self)
    }

    fn cached_byte(&mut self, offset: u64) -> Option<u8> {
        Self::cached_byte(self, offset)
    }

    fn read_device(&mut self, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        self.evict(offset, bytes.len() as u64);
        VolumeFile::read(self, offset, bytes)
    }

    fn overwrite_in_place(&mut self) {
        self.forbid_copy_on_write();
    }

    fn read(&mut self, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        self.seek(SeekFrom::Start(offset))?;
        self.read_exact(bytes)
    }

    fn write(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.seek(SeekFrom::Start(offset))?;
        self.write_all(bytes)
    }

    fn set_len(&mut self, len: u64) -> io::Result<()> {
        Self::set_len(self, len)
    }

    fn sync(&mut self) -> io::Result<()> {
        self.sync_data()
    }

    fn try_lock(&mut self, access: Access) -> io::Result<bool> {
        Self::try_lock(self, access)
    }

    fn unlock(&mut self) -> io::Result<()> {
        Self::unlock(self)
    }
}
