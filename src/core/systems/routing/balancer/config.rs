//! The strategies of a balancer, and their parameters.

use core::time::Duration;

use crate::config::{ConfigError, require, tuning};
use crate::routing::health;

/// How a balancer chooses among the eligible endpoints.
///
/// Every strategy follows the weights. They may add up to 52,428 for `Hash`, and to any sum for `PeakEwma` and `RoundRobin`.
/// For the others they may add up to 2^20, after division by their greatest common divisor.
/// Small weights make a change of the eligible endpoints cheaper.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize), serde(rename_all = "snake_case"))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Strategy {
    /// Each endpoint in turn. If the weights differ, this is `SmoothWeights`. Weights that are too large for that strategy are rounded
    /// to 65,536ths of their sum, but not to 0.
    RoundRobin,
    /// Smooth weighted round robin: each endpoint stays within one pick of its share, counted from the start of a period.
    SmoothWeights,
    /// At random, in proportion to the weights.
    Random,
    /// The fewest calls in flight for each unit of weight. Reads all endpoints in each pick.
    ///
    /// It prefers an idle endpoint to any busy one. With only a few concurrent calls, a light endpoint therefore exceeds its
    /// share.
    LeastConnections,
    /// The power of two choices (Mitzenmacher 1996): of two random endpoints, the one with the lower product of latency and
    /// load. The latency is a peak EWMA, a moving average that follows each rise at once.
    ///
    /// If the weights differ, the first endpoint is drawn by weight. The second wins only if it is better by twice the ratio of
    /// their weights. Otherwise mere noise in the latencies would move all calls to a canary, or away from it. A lighter endpoint
    /// wins only against a product of at least 1 s, the least latency that a failed call counts as.
    ///
    /// That last rule is for a broken canary, which can be very fast.
    #[default]
    PeakEwma,
    /// Affinity: the endpoint of the call's key on a [ring](crate::routing::hashing::Placement::ring), within
    /// [`Config::max_load_percent`]. Calls without a key follow `SmoothWeights`.
    Hash,
}

impl Strategy {
    pub(super) const fn has_weighted_turns(self) -> bool {
        !matches!(self, Self::PeakEwma)
    }

    /// Whether the strategy must follow the weights exactly. If so, `update` rejects weights whose
    /// round-robin cycle would be too long, instead of rounding them.
    pub(super) const fn has_exact_turns(self) -> bool {
        !matches!(self, Self::PeakEwma | Self::RoundRobin)
    }
}

/// The configuration of a [`Balancer`](super::Balancer).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(default, deny_unknown_fields))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct Config {
    /// How to choose.
    pub strategy: Strategy,
    /// An endpoint that becomes eligible takes part in a tenth of the picks at first, and in all of them after this time.
    /// Default: 0, no slow start.
    #[cfg_attr(feature = "serde", serde(deserialize_with = "crate::time::text::duration"))]
    pub slow_start: Duration,
    /// The most calls in flight, over all endpoints; above 0. Default: 2^20.
    pub max_in_flight: u32,
    /// For [`Strategy::Hash`]: a call passes an endpoint that has this percentage of its share of the calls in flight; at least
    /// 100. With `None`, the default, load never moves a key.
    pub max_load_percent: Option<u32>,
    /// For [`Strategy::PeakEwma`]: the time in which a peak loses half of its effect; above 0. Default: 5 seconds.
    #[cfg_attr(feature = "serde", serde(deserialize_with = "crate::time::text::duration"))]
    pub(crate) half_life: Duration,
    /// For [`Strategy::PeakEwma`]: a failed call counts as at least this slow. Default: 1 second.
    #[cfg_attr(feature = "serde", serde(deserialize_with = "crate::time::text::duration"))]
    pub(crate) failure_latency: Duration,
    /// A call that is cancelled after at least this long counts as failed. Default: 5 seconds.
    ///
    /// A timeout of a `driver::admission::SharedPolicy` counts sooner: if it exceeds the latency of the fastest working endpoint.
    /// A value above the default, or `None`, disables that rule. Set this below any other timeout of your calls, so that an
    /// endpoint that never answers is ejected. That includes a policy whose attempt picks in another task.
    #[cfg_attr(feature = "serde", serde(deserialize_with = "crate::time::text::optional"))]
    pub hang_after: Option<Duration>,
    /// Checks, ejection and failover.
    pub health: health::Config,
}

tuning!(Config {
    half_life / set_half_life: Duration,
    failure_latency / set_failure_latency: Duration,
});

impl Default for Config {
    fn default() -> Self {
        Self {
            strategy: Strategy::default(),
            slow_start: Duration::ZERO,
            max_in_flight: 1 << 20,
            max_load_percent: None,
            half_life: Duration::from_secs(5),
            failure_latency: Duration::from_secs(1),
            hang_after: Some(Duration::from_secs(5)),
            health: health::Config::default(),
        }
    }
}

impl Config {
    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        require!(self.max_in_flight > 0, "max_in_flight", "is 0: every call would be refused");
        require!(!self.half_life.is_zero(), "half_life", "is 0: it must be above 0");
        if let Some(percent) = self.max_load_percent {
            require!(percent >= 100, "max_load_percent", "is {percent}: below 100, the calls would not fit");
        }
        Ok(())
    }
}
