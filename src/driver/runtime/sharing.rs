//! The share modes of Windows, where an open file can keep other programs from renaming, deleting or writing it.
//!
//! Indexers and backup tools open new files in that way for a moment, so the store waits for them. The store in turn holds the
//! files that nobody may replace. On other systems this module does nothing.

use core::fmt;
use core::time::Duration;
use std::io;
use std::path::{Path, PathBuf};

use super::block_thread;

/// Windows also reports this for a directory with an open file, and for an open target of a rename.
const ACCESS_DENIED: i32 = 5;
const SHARING_VIOLATION: i32 = 32;
const LOCK_VIOLATION: i32 = 33;
const USER_MAPPED_FILE: i32 = 1224;

const PAUSE: Duration = Duration::from_millis(20);
/// Five seconds together.
const PAUSES: usize = 250;

/// Keeps every program, also this one, from renaming, replacing or deleting a file. The default holds nothing.
#[derive(Debug, Default)]
pub(in crate::driver) struct Hold(Option<std::fs::File>);

impl Hold {
    #[cfg(windows)]
    pub(super) fn take(path: &Path) -> io::Result<Self> {
        use std::os::windows::fs::OpenOptionsExt;

        // The standard library would add `FILE_SHARE_DELETE`.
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

/// Repeats the opening of a file while another program refuses to share it.
pub(super) fn open_when_free<T>(path: &Path, open: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    repeat_while(Some(path), |error| has_code(error, &[SHARING_VIOLATION]), open)
}

/// Repeats a rename or a deletion while another program has a file open.
pub(in crate::driver) fn change_when_free(
    path: &Path,
    change: impl FnMut() -> io::Result<()>,
) -> io::Result<()> {
    repeat_while(Some(path), may_be_in_use, change)
}

/// Repeats the shortening of an open file while another program has mapped it into its memory.
pub(super) fn resize_when_free(resize: impl FnMut() -> io::Result<()>) -> io::Result<()> {
    repeat_while(None, |error| has_code(error, &[USER_MAPPED_FILE]), resize)
}

/// Whether a single attempt to rename or delete may have failed because another program has a file open.
pub(in crate::driver) fn may_be_in_use(error: &io::Error) -> bool {
    has_code(error, &[ACCESS_DENIED, SHARING_VIOLATION, LOCK_VIOLATION])
}

/// Whether a call has waited in vain for another program. That says nothing about the content of the file.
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

/// The error of the system names neither the file nor a remedy.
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
