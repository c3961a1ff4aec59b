//! When a rebuild repeats its request for a chunk.
//!
//! Each repetition draws a whole chunk, and the next one queues behind it. On a thin link, repetitions at a fixed interval would
//! therefore crowd out the data. So a request waits twice as long as the previous chunk of its source took.

use super::Config;

/// The wait for the next chunk of one source, counted in expiries of the timer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Pace {
    /// The expiries since the first request for this chunk.
    waited: u32,
    /// The request is repeated once `waited` exceeds this.
    patience: u32,
}

impl Pace {
    /// The first expiry may directly follow the request, so it repeats nothing.
    pub(super) const FIRST: Self = Self { waited: 0, patience: 1 };

    /// Counts an expiry, and returns whether to repeat the request.
    pub(super) fn on_expiry(&mut self, config: &Config) -> bool {
        self.waited = self.waited.saturating_add(1);
        let is_overdue = self.waited > self.patience;
        if is_overdue {
            self.patience = self.patience.saturating_add(self.waited.min(longest_wait(config)));
        }
        is_overdue
    }

    /// The chunk has arrived, and the next one is requested.
    pub(super) fn on_chunk(&mut self, config: &Config) {
        let patience = self.waited.saturating_mul(2).min(longest_wait(config));
        *self = Self { waited: 0, patience: patience.max(Self::FIRST.patience) };
    }
}

/// The expiries in the timeout of an operation. After an outage of any length, a rebuild continues within that time.
fn longest_wait(config: &Config) -> u32 {
    let expiries = config.timeout.as_nanos().checked_div(config.retry_interval.as_nanos());
    expiries.and_then(|it| u32::try_from(it).ok()).unwrap_or(u32::MAX)
}
