//! Decides whether to retry a failed read from a store, and how long to wait first.

use core::time::Duration;

/// The delay before each retry, in milliseconds. The sum is below Raft's default `disk_timeout`, after which
/// a leader that waits for its disk steps down.
const PAUSES_MS: [u64; 6] = [1, 10, 50, 200, 400, 800];

/// Counts the failed attempts of one read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct ReadAttempts {
    failures: usize,
}

/// What is known about a failed read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "no part of the interface")]
pub struct ReadFailure {
    /// The operating system returned an error, which may be transient. If false, the read succeeded but the
    /// data is corrupt, so a retry would not help.
    pub is_refusal: bool,
    /// An earlier read of the same log has failed permanently.
    pub has_known_damage: bool,
}

impl ReadAttempts {
    /// The delay before the next attempt, or `None` to give up. Writes are blocked while we wait, so we do
    /// not retry on a log that is already known to be corrupt.
    pub fn on_failure(&mut self, failure: ReadFailure) -> Option<Duration> {
        if !failure.is_refusal || failure.has_known_damage {
            return None;
        }
        let pause = PAUSES_MS.get(self.failures)?;
        self.failures = self.failures.saturating_add(1);
        Some(Duration::from_millis(*pause))
    }
}
