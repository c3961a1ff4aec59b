//! Decides when a store that is being rebuilt retransmits its request for the next chunk of data.
//!
//! Each retransmission makes the source send the whole chunk again, and later chunks queue behind it. On a
//! low-bandwidth link, retransmitting at a fixed interval would fill the link with duplicates. So we wait
//! twice as long as the previous chunk from that source took.

use super::Config;

/// The retransmission timeout for the next chunk from one source, counted in ticks of the retry timer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Pace {
    /// The ticks since we first requested this chunk.
    waited: u32,
    /// We retransmit the request once `waited` exceeds this.
    patience: u32,
}

impl Pace {
    /// The initial state. The timer may fire right after the request was sent, so the first tick never causes
    /// a retransmission.
    pub(super) const FIRST: Self = Self { waited: 0, patience: 1 };

    /// Counts one tick, and returns whether to retransmit the request. The wait roughly doubles after each
    /// retransmission.
    pub(super) fn on_expiry(&mut self, config: &Config) -> bool {
        self.waited = self.waited.saturating_add(1);
        let is_overdue = self.waited > self.patience;
        if is_overdue {
            self.patience = self.patience.saturating_add(self.waited.min(longest_wait(config)));
        }
        is_overdue
    }

    /// Called when a chunk has arrived. Sets the timeout for the next chunk to twice the time that this one
    /// took.
    pub(super) fn on_chunk(&mut self, config: &Config) {
        let patience = self.waited.saturating_mul(2).min(longest_wait(config));
        *self = Self { waited: 0, patience: patience.max(Self::FIRST.patience) };
    }
}

/// The cap on the backoff: the operation timeout, in ticks. It ensures that a rebuild resumes within that
/// time after an outage of any length.
fn longest_wait(config: &Config) -> u32 {
    let expiries = config.timeout.as_nanos().checked_div(config.retry_interval.as_nanos());
    expiries.and_then(|it| u32::try_from(it).ok()).unwrap_or(u32::MAX)
}
