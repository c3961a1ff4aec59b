//! The intervals and timeouts of a node.

use core::time::Duration;

use crate::config::{ConfigError, require, tuning};
use crate::sharding::Layout;

/// The intervals and timeouts of a node, and the pace of its moves. Safety depends on none of them.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Timing {
    /// How long a request is repeated; 10 s by default.
    ///
    /// The pause between two attempts doubles from 2 ms to 200 ms, and a new layout ends it early.
    pub request_timeout: Duration,
    /// The longest time between two heartbeats to the map; 250 ms by default. A call to a node is repeated after four intervals.
    /// A client's request is repeated only if a later one has overtaken it, or if it is the oldest to a group that answers none.
    pub heartbeat_interval: Duration,
    /// For how long a node may fail before its replicas are replaced; 5 minutes by default, so that a reboot moves no data. The
    /// [delay in the layout](crate::sharding::Layout::repair_delay) takes precedence.
    pub down_after: Duration,
    /// The time without progress after which a move is undone; 10 s by default. If its destination dies at the very
    /// end, the keys pause for about this long. A disk whose sync takes this long counts as hung.
    pub stuck_after: Duration,
    /// How often a leader measures its shards, and checks whether the preferred leader can take over; 1 s by default.
    pub(crate) report_interval: Duration,
    /// How much a move copies in one step; 256 KiB by default. Keys pause while about two chunks are copied, at the next field's pace.
    pub chunk_bytes: u32,
    /// The most that one move copies in a second; 64 MiB by default.
    pub copy_bytes_per_second: u64,
}

tuning!(Timing {
    report_interval / set_report_interval: Duration,
});

impl Default for Timing {
    fn default() -> Self {
        Self {
            request_timeout: Duration::from_secs(10),
            heartbeat_interval: Duration::from_millis(250),
            down_after: Duration::from_secs(300),
            stuck_after: Duration::from_secs(10),
            report_interval: Duration::from_secs(1),
            chunk_bytes: 256 << 10,
            copy_bytes_per_second: 64 << 20,
        }
    }
}

impl Timing {
    pub(super) fn repair_delay(&self, layout: &Layout) -> Duration {
        layout.repair_delay().unwrap_or(self.down_after)
    }

    pub(super) const fn least_repair_delay(&self) -> Duration {
        self.heartbeat_interval.saturating_mul(8)
    }

    /// How long a node must work without failure until the leader of the map forgets its earlier failures.
    pub(super) fn longest_probation(&self, layout: &Layout) -> Duration {
        self.stuck_after.saturating_mul(3).min(self.repair_delay(layout))
    }

    /// How long we trust something that is renewed in each report interval, such as a node's report or a
    /// pause of the planner. It allows for a few renewals being lost or late.
    pub(super) fn lease(&self) -> Duration {
        self.report_interval.saturating_add(self.attempt_timeout(0)).saturating_mul(4)
    }

    /// The timeout of one attempt after this many `failures`. It starts at four heartbeat intervals and
    /// doubles up to three times, so that retries do not add much to an overload.
    pub(super) fn attempt_timeout(&self, failures: u32) -> Duration {
        self.heartbeat_interval.saturating_mul(4 << failures.min(3))
    }
}

pub fn validate_timing(timing: &Timing) -> Result<(), ConfigError> {
    let positive = [
        (!timing.request_timeout.is_zero(), "timing.request_timeout"),
        (!timing.heartbeat_interval.is_zero(), "timing.heartbeat_interval"),
        (!timing.stuck_after.is_zero(), "timing.stuck_after"),
        (!timing.report_interval.is_zero(), "timing.report_interval"),
        (timing.chunk_bytes > 0, "timing.chunk_bytes"),
        (timing.copy_bytes_per_second > 0, "timing.copy_bytes_per_second"),
    ];
    for (is_positive, field) in positive {
        require!(is_positive, field, "is 0, but must be greater");
    }
    let (down_after, least) = (timing.down_after, timing.least_repair_delay());
    require!(
        down_after >= least,
        "timing.down_after",
        "is {down_after:?}, but must be at least 8 heartbeat intervals, {least:?}"
    );
    Ok(())
}
