//! Configuration of a replica: timeouts, and a limit for every table.

use alloc::sync::Arc;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::SessionLimits;
pub use crate::config::ConfigError;
use crate::config::require;
use crate::id::NodeId;
use crate::raft;

pub(super) const DEFAULT_MAX_RESPONSES: u32 = 4096;

/// A replica and its configuration.
pub type Member = crate::config::Member<Config>;

/// The configuration of a replica. See [`Config::new`] for the defaults. Timeouts and limits may differ between replicas.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Config {
    /// The configuration of Raft.
    pub raft: raft::Config,
    /// How long a request may be pending, for example while there is no leader. Exact to one `retry_interval`.
    ///
    /// Let it exceed Raft's `disk_timeout`. Otherwise a removal beside a hung voter times out before it is refused.
    pub request_timeout: Duration,
    /// The time between two attempts of a refused request. It is also the time between two [probes](super#overload) for lost writes.
    /// Requests are repeated at once when there is a new leader.
    ///
    /// A node measures its load in these intervals, so let ten or more of them fit into `request_timeout`.
    pub retry_interval: Duration,
    /// The time between two entries that advance log time. The leader appends them only while sessions are open, or
    /// the state has a [deadline](super::StateMachine::next_deadline). A deadline also causes an entry when it is due.
    pub clock_interval: Duration,
    /// The limits of the sessions that are opened through this node.
    pub sessions: SessionLimits,
    /// The most unanswered requests. Further ones fail with [`Cause::Full`](super::Cause::Full).
    pub max_pending_requests: usize,
    /// The most bytes of their commands. One command is always accepted.
    pub max_pending_bytes: usize,
    /// A snapshot replaces the log once the log has grown by this many bytes, and by the size of the last snapshot (by
    /// half of it, for a large one). Each member subtracts another share of up to 37 %, so that they save at different times.
    pub compact_after_bytes: u64,
    /// This node supports no higher [version](super::StateMachine::VERSION). A low value postpones an upgrade, so that the
    /// previous release can still be started.
    pub max_version: u32,
    /// As `max_version`, for the [level](super::Rules::level) of this library.
    #[serde(default = "max_level")]
    pub max_level: u32,
    /// The most bytes of responses that all sessions retain. A response beyond it still answers the requests that wait for
    /// it, but a retry fails with [`Cause::ResponseNotRetained`](super::Cause::ResponseNotRetained). The leader's value
    /// counts, from level 1 on.
    #[serde(default = "max_response_bytes")]
    pub max_response_bytes: u64,
    /// As `max_response_bytes`, for one session.
    #[serde(default = "max_session_bytes")]
    pub max_session_bytes: u64,
    /// The most entries and reads that one step passes to the state machine. Together they must take much less than an
    /// election timeout. `Service` ignores this value, and measures the time instead.
    #[serde(default = "max_calls_per_step")]
    pub max_calls_per_step: usize,
    /// The [quota](super#the-quota) treats the disk as no larger than this. The state can reach less than half of it.
    #[serde(default = "max_disk_bytes")]
    pub max_disk_bytes: u64,
    /// Whether this node refuses writes for lack of room. Switch it off to delete data with commands that
    /// [count as growth](super::StateMachine::may_grow). A node whose disk runs full stops.
    #[serde(default = "enforce_quota")]
    pub enforce_quota: bool,
}

const fn max_disk_bytes() -> u64 {
    u64::MAX
}

const fn enforce_quota() -> bool {
    true
}

const fn max_level() -> u32 {
    u32::MAX
}

const fn max_response_bytes() -> u64 {
    64 << 20
}

const fn max_session_bytes() -> u64 {
    16 << 20
}

const fn max_calls_per_step() -> usize {
    64
}

impl Config {
    /// The defaults: requests time out after 5 s with a retry interval of 250 ms; 4,096 of them or 64 MiB may be pending. Up to
    /// 4,096 sessions retain 4,096 responses each, and expire after 60 s, measured every second. The log is compacted after
    /// 64 MiB. A session retains 16 MiB of responses, and all sessions 64 MiB. A step makes 64 calls.
    #[must_use]
    pub const fn new(raft: raft::Config) -> Self {
        Self {
            raft,
            request_timeout: Duration::from_secs(5),
            retry_interval: Duration::from_millis(250),
            clock_interval: Duration::from_secs(1),
            sessions: SessionLimits {
                timeout_ms: 60_000,
                max_responses: DEFAULT_MAX_RESPONSES,
                max_sessions: 4096,
            },
            max_pending_requests: 4096,
            max_pending_bytes: 64 << 20,
            compact_after_bytes: 64 << 20,
            max_version: u32::MAX,
            max_level: max_level(),
            max_response_bytes: max_response_bytes(),
            max_session_bytes: max_session_bytes(),
            max_calls_per_step: max_calls_per_step(),
            max_disk_bytes: max_disk_bytes(),
            enforce_quota: enforce_quota(),
        }
    }

    /// Checks the configuration for node `me`.
    ///
    /// # Errors
    /// The first problem found.
    pub fn validate(&self, me: NodeId) -> Result<(), ConfigError> {
        self.raft.validate(me)?;
        let positive = [
            (!self.retry_interval.is_zero(), "retry_interval"),
            (!self.clock_interval.is_zero(), "clock_interval"),
            (self.sessions.timeout_ms > 0, "sessions.timeout_ms"),
            (self.sessions.max_responses > 0, "sessions.max_responses"),
            (self.max_pending_requests > 0, "max_pending_requests"),
            (self.max_calls_per_step > 0, "max_calls_per_step"),
            (self.max_disk_bytes > 0, "max_disk_bytes"),
        ];
        for (is_positive, field) in positive {
            require!(is_positive, field, "is 0, but must be greater");
        }
        let (timeout, retry) = (self.request_timeout, self.retry_interval);
        require!(
            timeout >= retry,
            "request_timeout",
            "is {timeout:?}, but must be at least retry_interval, {retry:?}"
        );
        Ok(())
    }

    /// The highest version that a node runs, if its state machine implements those from `oldest` to `newest`.
    pub(crate) fn supported_version(&self, oldest: u32, newest: u32) -> Result<u32, ConfigError> {
        require!(oldest <= newest, "MIN_VERSION", "is {oldest}, but must be at most VERSION, {newest}");
        let limit = self.max_version;
        require!(oldest <= limit, "max_version", "is {limit}, but must be at least MIN_VERSION, {oldest}");
        Ok(newest.min(limit))
    }

    /// The Raft node of replica `me`.
    #[must_use]
    pub fn raft_member(&self, me: NodeId) -> raft::Member {
        raft::Member { me, config: Arc::new(self.raft.clone()) }
    }
}
