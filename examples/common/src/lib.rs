//! Support for the examples, their demos and tests: processes, ports, random choices, stores of old releases, and TLS for clients.

mod container;
mod processes;
mod random;
#[cfg(feature = "tls")]
pub mod tls;

use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::sync::atomic::{AtomicU16, Ordering};
use std::thread;
use std::time::{Duration, Instant};

pub use container::Container;
pub use processes::{Processes, run};
pub use random::Random;

/// The timeout of every wait. It is long, so that a slow machine does not fail a test.
pub const TIMEOUT: Duration = Duration::from_secs(120);
/// The pause between two polls.
const PAUSE: Duration = Duration::from_millis(10);

/// Polls `happens` until it returns a value.
///
/// # Panics
/// After [`TIMEOUT`].
pub fn wait<T>(what: &str, mut happens: impl FnMut() -> Option<T>) -> T {
    let begun = Instant::now();
    loop {
        if let Some(value) = happens() {
            return value;
        }
        assert!(begun.elapsed() < TIMEOUT, "timeout while waiting for {what}");
        thread::sleep(PAUSE);
    }
}

/// Whether `directory` holds more than what a new volume has, or the Finder of macOS leaves. A missing one holds nothing.
#[must_use]
pub fn has_contents(directory: &Path) -> bool {
    let ignored = ["lost+found", "System Volume Information", "$RECYCLE.BIN", ".DS_Store"];
    let is_ignored = |entry: std::fs::DirEntry| ignored.iter().any(|name| entry.file_name() == *name);
    directory.read_dir().is_ok_and(|mut entries| entries.any(|entry| !entry.is_ok_and(is_ignored)))
}

/// Finds `count` consecutive free ports and returns the first. They are below the range of outgoing connections, so
/// a node that restarts finds its ports still free.
#[must_use]
pub fn free_ports(count: u16) -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let start = u16::try_from(std::process::id().wrapping_mul(61) % 18_000).unwrap_or_default();
    wait("free ports", || {
        let first = 12_000 + (start + NEXT.fetch_add(count, Ordering::Relaxed)) % 18_000;
        let free = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
        (first..first + count).all(free).then_some(first)
    })
}

/// Unpacks the stores `name` that `release` wrote. `tests/driver/compat/main.rs` describes them.
pub fn unpack(release: &str, name: &str, into: &Path) -> Result<(), String> {
    let archive = format!("{}/../../tests/data/compat/{release}/{name}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    run("tar", ["-xzf".as_ref(), archive.as_ref(), "-C".as_ref(), into])
}
