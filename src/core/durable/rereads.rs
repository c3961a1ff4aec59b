//! When a read of a store is repeated.

use core::time::Duration;

/// The pauses before the repetitions, in milliseconds. Together they stay below the default `disk_timeout`.
const PAUSES_MS: [u64; 6] = [1, 10, 50, 200, 400, 800];

/// The attempts of one read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct ReadAttempts {
    failures: usize,
}

/// What is known about a failed read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "no part of the interface")]
pub struct ReadFailure {
    /// The operating system has refused the read. Otherwise its bytes were wrong, and would be so again.
    pub is_refusal: bool,
    /// An earlier read of the same log has failed for good.
    pub has_known_damage: bool,
}

impl ReadAttempts {
    /// The pause before the next attempt, or `None` if the failure is final. Writes wait meanwhile, so a log with known damage gets
    /// one attempt.
    pub fn on_failure(&mut self, failure: ReadFailure) -> Option<Duration> {
        if !failure.is_refusal || failure.has_known_damage {
            return None;
        }
        let pause = PAUSES_MS.get(self.failures)?;
        self.failures = self.failures.saturating_add(1);
        Some(Duration::from_millis(*pause))
    }
}
