//! Directory access through a file descriptor. Every call is relative to that descriptor, so if the directory
//! is moved, we never touch another directory that now has its path.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, Metadata};
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, fchown};
use std::path::Path;

use rustix::fs::{AtFlags, Dir, Mode, OFlags, Stat};
use rustix::io::Errno;

use super::{Access, FileStatus};
use crate::driver::runtime::sharing::Hold;

const PRIVATE_FILE: u32 = 0o600;
const PRIVATE_DIRECTORY: u32 = 0o700;
const WRITABLE_BY_ALL: u32 = 0o002;
const ROOT: u32 = 0;

#[derive(Debug)]
pub(super) struct Descriptor(File);

/// The owner and the modes of a store.
#[derive(Clone, Copy, Debug)]
pub(in crate::driver) struct Permissions {
    user: u32,
    group: u32,
    file_mode: u32,
    directory_mode: u32,
}

impl FileStatus {
    pub(in crate::driver) fn of(file: &File) -> io::Result<Self> {
        #[cfg(target_os = "linux")]
        if let Some(status) = Self::without_times(file.as_fd(), Path::new(""), AtFlags::EMPTY_PATH) {
            return Ok(status);
        }
        Ok(Self::new(&rustix::fs::fstat(file)?))
    }

    pub(super) fn at(path: &Path) -> io::Result<Self> {
        Self::relative_to(rustix::fs::CWD, path)
    }

    fn relative_to(directory: BorrowedFd<'_>, path: &Path) -> io::Result<Self> {
        #[cfg(target_os = "linux")]
        if let Some(status) = Self::without_times(directory, path, AtFlags::empty()) {
            return Ok(status);
        }
        Ok(Self::new(&rustix::fs::statat(directory, path, AtFlags::empty())?))
    }

    /// Gets the inode and size with `statx`, without asking for timestamps.
    ///
    /// The store checks its files on every batch. Once a file's timestamps have been read, Linux records the
    /// exact time of its next write (multigrain timestamps). Writes to other files then get a new time too,
    /// so every fsync may also have to write an inode.
    ///
    /// Returns `None` on any failure, and the caller falls back to `stat`, because a kernel or sandbox may
    /// not allow `statx`.
    #[cfg(target_os = "linux")]
    fn without_times(base: BorrowedFd<'_>, path: &Path, flags: AtFlags) -> Option<Self> {
        use rustix::fs::{StatxFlags, makedev, statx};

        let wanted = StatxFlags::INO | StatxFlags::SIZE;
        let found = statx(base, path, flags, wanted).ok()?;
        let device = makedev(found.stx_dev_major, found.stx_dev_minor);
        let status = Self { identity: Some((device.into(), found.stx_ino.into())), length: found.stx_size };
        StatxFlags::from_bits_retain(found.stx_mask).contains(wanted).then_some(status)
    }

    fn new(found: &Stat) -> Self {
        let identity = Some((found.st_dev.into(), found.st_ino.into()));
        Self { identity, length: u64::try_from(found.st_size).unwrap_or(0) }
    }
}

impl Permissions {
    /// Permissions that give access only to the owner of `file`.
    pub(in crate::driver) fn private_to(file: &Metadata) -> Self {
        Self {
            user: file.uid(),
            group: file.gid(),
            file_mode: PRIVATE_FILE,
            directory_mode: PRIVATE_DIRECTORY,
        }
    }

    /// The permissions of an existing store, taken from its `directory` and one `file` in it. We always add
    /// write access for the owner, because the store may have been copied from a read-only source.
    pub(super) fn of_store(directory: &Metadata, file: &Metadata) -> Self {
        Self {
            file_mode: file.mode() & 0o666 | PRIVATE_FILE,
            directory_mode: directory.mode() & 0o2777 | PRIVATE_DIRECTORY,
            ..Self::private_to(file)
        }
    }

    /// Chooses the permissions for a store directory that we are about to create at `path`.
    ///
    /// Normally these are the `inherited` ones. But if root creates the directory below one that a user owns,
    /// the store goes to that user, unless it inherits a non-root owner. A world-writable parent, such as
    /// `/tmp`, does not count.
    pub(super) fn for_new_directory(path: &Path, inherited: Option<Self>) -> Option<Self> {
        let would_be_roots =
            rustix::process::geteuid().is_root() && inherited.is_none_or(|it| it.user == ROOT);
        if !would_be_roots || path.exists() {
            return inherited;
        }
        let absolute = std::path::absolute(path).ok();
        let above = absolute.and_then(|path| path.ancestors().find_map(|ancestor| ancestor.metadata().ok()));
        let of_user = above.filter(|above| above.uid() != ROOT && above.mode() & WRITABLE_BY_ALL == 0);
        of_user.as_ref().map(Self::private_to).or(inherited)
    }

    /// Adapts inherited permissions to the `directory` that the store is created in. If that belongs to a
    /// different, non-root user, the operator evidently wants that user to own the store, so we make it
    /// private to them.
    pub(super) fn within(self, directory: &Metadata) -> Self {
        if directory.uid() == ROOT || directory.uid() == self.user {
            return self;
        }
        Self::private_to(directory)
    }

    /// Sets the owner, group and `mode` of a file that we have just created with a private mode.
    ///
    /// Changing the owner can fail: only root can give a file away, and some file systems have no owners. We
    /// then leave the file private, because `mode` could otherwise give access to the wrong group.
    fn apply(&self, new: &File, mode: u32) {
        let user = rustix::process::geteuid().is_root().then_some(self.user);
        if fchown(new, user, Some(self.group)).is_ok() {
            let _ = new.set_permissions(fs::Permissions::from_mode(mode));
        }
    }
}

impl Descriptor {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        Ok(Self(rustix::fs::open(path, flags, Mode::empty())?.into()))
    }

    /// Opens the directory, creating it if necessary. Its parent must exist.
    pub(super) fn create(path: &Path, permissions: Option<&Permissions>) -> io::Result<Self> {
        match DirBuilder::new().mode(PRIVATE_DIRECTORY).create(path) {
            Err(_) if path.is_dir() => return Self::open(path),
            created => created?,
        }
        let directory = Self::open(path)?;
        if let Some(permissions) = permissions {
            permissions.apply(&directory.0, permissions.directory_mode);
        }
        Ok(directory)
    }

    pub(super) fn metadata(&self) -> io::Result<Metadata> {
        self.0.metadata()
    }

    pub(super) fn list(&self) -> io::Result<BTreeMap<String, u64>> {
        let mut names = BTreeMap::new();
        for entry in Dir::read_from(&self.0)? {
            let entry = entry?;
            let name = entry.file_name();
            if [c".", c".."].contains(&name) {
                continue;
            }
            let length = match rustix::fs::statat(&self.0, name, AtFlags::empty()) {
                // A running node deleted the file after we listed it, so skip it.
                Err(Errno::NOENT) => continue,
                found => u64::try_from(found?.st_size).unwrap_or(0),
            };
            names.insert(name.to_string_lossy().into_owned(), length);
        }
        Ok(names)
    }

    pub(super) fn status(&self, name: &str) -> io::Result<FileStatus> {
        FileStatus::relative_to(self.0.as_fd(), Path::new(name))
    }

    pub(super) fn open_file(
        &self,
        name: &str,
        access: Access,
        permissions: &Permissions,
    ) -> io::Result<File> {
        let open = |flags: OFlags| -> io::Result<File> {
            Ok(rustix::fs::openat(&self.0, name, flags | OFlags::CLOEXEC, Mode::RUSR | Mode::WUSR)?.into())
        };
        match access {
            Access::Read => open(OFlags::RDONLY),
            Access::Write => open(OFlags::RDWR),
            // Use `EXCL` to learn whether we really created the file. We must not change the owner or mode of
            // an existing file, or of the target of a symbolic link.
            Access::Create => match open(OFlags::RDWR | OFlags::CREATE | OFlags::EXCL) {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => open(OFlags::RDWR),
                created => created.inspect(|file| permissions.apply(file, permissions.file_mode)),
            },
        }
    }

    /// Does nothing, because Unix cannot stop other programs from deleting or replacing a file. The store
    /// detects that afterwards, by comparing inode numbers.
    pub(super) fn hold(&self, _: &str) -> io::Result<Hold> {
        Ok(Hold::default())
    }

    pub(super) fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        Ok(rustix::fs::renameat(&self.0, from, &self.0, to)?)
    }

    pub(super) fn remove(&self, name: &str) -> io::Result<()> {
        Ok(rustix::fs::unlinkat(&self.0, name, AtFlags::empty())?)
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        self.0.sync_all()
    }

    pub(super) fn free_bytes(&self) -> Option<u64> {
        // Some volumes, such as ramfs and many FUSE file systems, report 0 for all sizes. Their free space is
        // unknown, not zero.
        let volume = rustix::fs::fstatvfs(&self.0).ok().filter(|volume| volume.f_blocks > 0)?;
        Some(volume.f_bavail.saturating_mul(volume.f_frsize))
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn a_volume_without_a_size_has_unknown_space() {
        assert_eq!(Descriptor::open(Path::new("/proc")).unwrap().free_bytes(), None);
    }

    #[test]
    fn a_status_equals_that_of_its_fallback() {
        let directory = Descriptor::open(Path::new(env!("CARGO_MANIFEST_DIR"))).unwrap();
        let file = File::open(concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml")).unwrap();
        let fallback = FileStatus::new(&rustix::fs::fstat(&file).unwrap());
        for status in [FileStatus::of(&file).unwrap(), directory.status("Cargo.toml").unwrap()] {
            assert_eq!(status.identity, fallback.identity);
            assert_eq!(status.length, fallback.length);
        }
    }
}
