//! The limits and intervals of a node.

use alloc::sync::Arc;
use core::time::Duration;

use super::Cause;
use crate::Payload;
use crate::config::{ConfigError, require};

/// The limits and intervals of a node. They may differ between nodes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(default, deny_unknown_fields)
)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct Config {
    /// The most open calls to one callee; further ones end with [`Cause::CallerBusy`]. Default: 1024.
    ///
    /// A callee retains at most three times as many answers for one session. Further calls wait at their caller. Each answer may
    /// have `max_payload_bytes`, so lower this limit if answers are large.
    pub max_calls: usize,
    /// The most calls that run on this node at once; further ones end with [`Cause::CalleeBusy`]. Default: 1280.
    ///
    /// The last eighth is a reserve: a caller gets one of these places only while it has fewer running calls than places are free. With
    /// several callers, the reserve has at least one place. The default leaves one caller all of its `max_calls`.
    pub max_running: usize,
    /// The most callees, and the most callers. A caller has at most two sessions, for two runs. Default: 1024.
    ///
    /// At this limit, a new caller replaces one that has no running call and has been silent for ten times the `retry_interval`.
    pub max_peers: usize,
    /// The largest request or answer. It must also fit into a message. Default: 1 MiB.
    pub max_payload_bytes: usize,
    /// How often a caller probes for lost messages, and a callee checks its deadlines. Default: 200 ms.
    pub retry_interval: Duration,
    /// How long a callee retains the session of a silent caller. It should be far longer than the caller's `retry_interval`, and
    /// than the outages that calls shall survive. Default: 60 s.
    pub session_timeout: Duration,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            max_calls: 1024,
            max_running: 1280,
            max_peers: 1024,
            max_payload_bytes: 1 << 20,
            retry_interval: Duration::from_millis(200),
            session_timeout: Duration::from_secs(60),
        }
    }
}

impl Config {
    /// Checks the fields.
    ///
    /// # Errors
    /// The first invalid field.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let Self { max_calls, max_running, max_peers, retry_interval, session_timeout, .. } = *self;
        for (field, limit) in
            [("max_calls", max_calls), ("max_running", max_running), ("max_peers", max_peers)]
        {
            require!(limit > 0, field, "is 0, so every call would be refused: use at least 1");
        }
        require!(
            !retry_interval.is_zero(),
            "retry_interval",
            "is 0: use about the time of a slow round trip"
        );
        require!(
            session_timeout >= retry_interval.saturating_mul(2),
            "session_timeout",
            "is {session_timeout:?}, so sessions would end between probes: use at least twice the retry_interval of {retry_interval:?}"
        );
        Ok(())
    }

    /// Checks the size of a request or an answer.
    pub(super) fn admit(&self, payload: &impl Payload) -> Result<(), Cause> {
        let (bytes, limit) = (payload.size_bytes() as u64, self.max_payload_bytes as u64);
        if bytes <= limit { Ok(()) } else { Err(Cause::TooLarge { bytes, limit }) }
    }
}

/// What one start of a node needs.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub struct Incarnation {
    pub(super) config: Arc<Config>,
    pub(super) entropy: u64,
}

impl Incarnation {
    /// The id of the run derives from the stored one and from `entropy`.
    ///
    /// A [node](crate::node) mixes its seed into `entropy`, so any value will do there. If you recover the machine yourself,
    /// draw it at random for each start, unless the node has a disk that is never lost or restored: then 0 suffices.
    /// If an id repeats, an old answer can reach a new call, and a call can run twice.
    #[must_use]
    pub fn new(config: impl Into<Arc<Config>>, entropy: u64) -> Self {
        Self { config: config.into(), entropy }
    }
}
