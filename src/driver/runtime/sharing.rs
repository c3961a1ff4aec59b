//! The share modes of Windows, where an open file can keep other programs from renaming, deleting or writing it.
//!
//! Search indexers and backup tools briefly open new files in that way, so the store retries when it meets
//! such a file. The store also uses share modes itself, through `Hold`, to protect the files that nobody may
//! replace. On other systems this module does nothing.

use core::fmt;
use core::time::Duration;
use std::io;
use std::path::{Path, PathBuf};

use super::block_thread;

/// We treat this error as "in use" too, because Windows reports it for a directory that contains an open
/// file, and for a rename whose target is open.
const ACCESS_DENIED: i32 = 5;
const SHARING_VIOLATION: i32 = 32;
const LOCK_VIOLATION: i32 = 33;
const USER_MAPPED_FILE: i32 = 1224;

const PAUSE: Duration = Duration::from_millis(20);
/// The number of retries before we give up. With `PAUSE`, that is five seconds.
const PAUSES: usize = 250;

/// An open handle that stops every program, including this one, from renaming, replacing or deleting a file.
/// The default value protects nothing.
#[derive(Debug, Default)]
pub(in crate::driver) struct Hold(Option<std::fs::File>);

impl Hold {
    #[cfg(windows)]
    pub(super) fn take(path: &Path) -> io::Result<Self> {
        use std::os::windows::fs::OpenOptionsExt;

        // By default the standard library also sets `FILE_SHARE_DELETE`, which would allow deletes and
        // renames. So we set only these two flags.
        const FILE_SHARE_READ: u32 = 1;
        const FILE_SHARE_WRITE: u32 = 2;

        let mut options = std::fs::File::options();
        options.read(true).share_mode(FILE_SHARE_READ | FILE_SHARE_WRITE);
        Ok(Self(Some(open_when_free(path, || options.open(path))?)))
    }

    #[cfg(not(windows))]
    pub(super) const fn take(_: &Path) -> io::Result<Self> {
        Ok(Self(None))
    }
}

/// Calls `open`, and retries for up to 5 s while another program has the file open without sharing it.
pub(super) fn open_when_free<T>(path: &Path, open: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    repeat_while(Some(path), |error| has_code(error, &[SHARING_VIOLATION]), open)
}

/// Calls `change`, a rename or a deletion, and retries for up to 5 s while another program has the file open.
pub(in crate::driver) fn change_when_free(
    path: &Path,
    change: impl FnMut() -> io::Result<()>,
) -> io::Result<()> {
    repeat_while(Some(path), may_be_in_use, change)
}

/// Calls `resize`, and retries for up to 5 s while another program has memory-mapped the file, which prevents
/// truncating it.
pub(super) fn resize_when_free(resize: impl FnMut() -> io::Result<()>) -> io::Result<()> {
    repeat_while(None, |error| has_code(error, &[USER_MAPPED_FILE]), resize)
}

/// Whether a single attempt to rename or delete may have failed because another program has a file open.
pub(in crate::driver) fn may_be_in_use(error: &io::Error) -> bool {
    has_code(error, &[ACCESS_DENIED, SHARING_VIOLATION, LOCK_VIOLATION])
}

/// Whether `error` means that we gave up waiting for another program to release a file. That is not a sign of
/// corruption.
pub(in crate::driver) fn is_still_in_use(error: &io::Error) -> bool {
    error.get_ref().is_some_and(<dyn core::error::Error + Send + Sync>::is::<StillInUse>)
}

fn has_code(error: &io::Error, codes: &[i32]) -> bool {
    cfg!(windows) && error.raw_os_error().is_some_and(|code| codes.contains(&code))
}

fn repeat_while<T>(
    path: Option<&Path>,
    may_pass: fn(&io::Error) -> bool,
    mut attempt: impl FnMut() -> io::Result<T>,
) -> io::Result<T> {
    let mut pauses = 0..PAUSES;
    loop {
        match attempt() {
            Err(cause) if may_pass(&cause) => {
                if pauses.next().is_none() {
                    return Err(io::Error::new(
                        cause.kind(),
                        StillInUse { path: path.map(Path::to_owned), cause },
                    ));
                }
                block_thread(PAUSE);
            }
            result => return result,
        }
    }
}

/// The error after we gave up waiting for a file. It adds the path and some advice, which the system's error
/// lacks.
#[derive(Debug)]
struct StillInUse {
    path: Option<PathBuf>,
    cause: io::Error,
}

impl fmt::Display for StillInUse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { path, cause } = self;
        if let Some(path) = path {
            write!(f, "{}: ", path.display())?;
        }
        write!(
            f,
            "{cause}: if another program uses this directory, such as a backup tool or a scanner, exclude it there"
        )
    }
}

impl core::error::Error for StillInUse {}
