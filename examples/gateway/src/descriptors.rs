//! The limit of open files. A client needs one descriptor, and its request another one for the server.

use std::io;

/// The descriptors that clients cannot use, because health checks, metrics and the registry need them.
const RESERVED: u64 = 128;

/// Raises the soft limit, which is usually 1,024, to the hard one. Returns how many of `wanted` clients fit into it.
pub(crate) fn max_connections(wanted: u32) -> io::Result<u32> {
    let limit = rlimit::increase_nofile_limit(u64::MAX)?;
    let fitting = u32::try_from(limit.saturating_sub(RESERVED) / 2).unwrap_or(u32::MAX).clamp(1, wanted);
    if fitting < wanted {
        eprintln!("max_connections is lowered to {fitting}: raise the hard limit of {limit} open files");
    }
    Ok(fitting)
}

/// Whether the gateway or its machine has run out of descriptors, which says nothing about a server. That can
/// still happen, because idle connections to many servers add up.
pub(crate) fn are_exhausted(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE))
}
