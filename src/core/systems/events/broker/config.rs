//! The settings of a broker and of a consumer group. They are replicated state, so only commands in the log
//! change them.

use alloc::string::String;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::BrokerError;
use super::error::in_range;
use super::filter::check_filter;
use super::timers::millis;

/// The limits of a broker. Its messages take about `max_bytes + retain_bytes` of memory, at most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct BrokerLimits {
    /// The most [bytes](super::TopicMessage::size_bytes) of messages that groups need, with 160 more for each of these groups.
    /// Further publishes are refused. Default: 1 GiB.
    pub max_bytes: u64,
    /// The most bytes of messages that no group needs. The oldest ones are removed. They take room on the disk too, so lower
    /// this to free a full one. Default: 64 MiB.
    pub retain_bytes: u64,
    /// Such a message is also removed at this age, in log time. The age is exact to two
    /// [`clock_interval`](crate::replicated::Config::clock_interval)s, and the leader appends an entry in each. Default: 1 hour.
    pub retain_for: Duration,
    /// The most groups. Default: 16,384.
    pub max_groups: u32,
    /// The most producers. A further one replaces the unnamed producer that has been idle longest. Default: 16,384.
    pub max_producers: u32,
}

impl Default for BrokerLimits {
    fn default() -> Self {
        Self {
            max_bytes: 1 << 30,
            retain_bytes: 64 << 20,
            retain_for: Duration::from_secs(3600),
            max_groups: 1 << 14,
            max_producers: 1 << 14,
        }
    }
}

impl BrokerLimits {
    pub(super) fn validate(&self) -> Result<(), BrokerError> {
        in_range("max_groups", self.max_groups.into(), 1, 1 << 20)?;
        in_range("max_producers", self.max_producers.into(), 1, 1 << 20)
    }
}

/// The settings of a consumer group.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct GroupConfig {
    /// A topic with wildcards. The level `+` matches any one level. A last level `#` matches all further levels, or none:
    /// `orders/#` matches `orders` and `orders/eu/paid`. A wildcard does not match a first level that begins with `$`.
    pub filter: String,
    /// An attempt fails after this time without a verdict, or up to a tenth later. It must cover the handling of one
    /// message: the driver's consumer returns a prefetched message after half of it. Default: 30 s.
    pub ack_timeout: Duration,
    /// A message becomes a dead letter when this many attempts have failed. Default: 10.
    pub max_attempts: u32,
    /// The pause after the first failed attempt. It doubles with each further one. Default: 1 s.
    pub backoff: Duration,
    /// The longest pause. Default: 60 s.
    pub max_backoff: Duration,
    /// The most bytes in the backlog, with dead letters. Beyond it, publishes that match this group are refused. So one
    /// abandoned group does not stop other topics. Default: 512 MiB.
    pub max_backlog_bytes: u64,
}

impl GroupConfig {
    /// The defaults, with this [filter](Self::filter).
    #[must_use]
    pub fn new(filter: &str) -> Self {
        Self {
            filter: filter.into(),
            ack_timeout: Duration::from_secs(30),
            max_attempts: 10,
            backoff: Duration::from_secs(1),
            max_backoff: Duration::from_secs(60),
            max_backlog_bytes: 512 << 20,
        }
    }

    pub(super) fn validate(&self) -> Result<(), BrokerError> {
        check_filter(&self.filter)?;
        in_range("ack_timeout in ms", millis(self.ack_timeout), 1, u32::MAX.into())?;
        in_range("max_attempts", self.max_attempts.into(), 1, u32::MAX.into())?;
        in_range("max_backoff in ms", millis(self.max_backoff), millis(self.backoff), u32::MAX.into())
    }

    /// How long a message waits before its next delivery, after `attempts` failed attempts. The delay doubles
    /// with each failure, up to `max_backoff`.
    pub(super) fn backoff_ms(&self, attempts: u32) -> u64 {
        let factor = 2_u64.saturating_pow(attempts.saturating_sub(1));
        millis(self.backoff).saturating_mul(factor).min(millis(self.max_backoff))
    }
}
