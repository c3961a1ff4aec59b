//! Choosing where to send a request: consistent hashing, load balancing, health checks, failover, and
//! single-flight cache loads.
//!
//! [`docs/systems/routing.md`] is the guide.
//!
//! | to | use |
//! |---|---|
//! | map keys to endpoints, with replicas in distinct failure domains | [`hashing`] |
//! | spread calls over a changing set of endpoints | [`balancer`] |
//! | avoid endpoints that fail checks or calls, and fail over between groups | [`health`] |
//! | suspect peers whose heartbeats have stopped | [`detector`] |
//! | load each missing key of a cache once | [`flights`] |
//! | use them from threads, tokio or tower | `driver::routing` (features `std`, `tokio`, `tower`) |
//!
//! # Common rules
//! - **Routing fences nothing.** It chooses where to send. Two clients may disagree, and an endpoint that one of them avoids
//!   may still serve the other. A single writer needs consensus.
//! - **All arithmetic is on integers**, so results are equal on every platform.
//! - **The clock is passed in, and may go back.** A step back counts as no time.
//! - **Randomness is passed in**: `choose(n)` returns a random number below `n`.
//! - **A configuration file names only what differs from the defaults** (feature `serde`). An unknown key is an error.
//!   A duration is `"250ms"`, `"1h 30m"` or `{ secs = 1, nanos = 0 }`.
//! - **Nothing is durable.** A token or an id is valid only for the value that issued it.
//!
//! [`docs/systems/routing.md`]: ../../quorate/manual/routing/index.html

/// Implements `Recover` for a machine that persists nothing.
macro_rules! recover_as_new {
    ($machine:ty $(, $param:ident: $bound:ident $(+ $more:ident)*)*) => {
        /// Nothing is durable: after a restart the machine is new.
        impl<$($param: $bound $(+ $more)*),*> $crate::durable::Recover for $machine {
            fn recover(
                config: Self::Config,
                _stored: &(impl $crate::durable::DurableState<Never, Never> + ?Sized),
                _applied: u64,
            ) -> Result<Self, $crate::durable::RecoverError> {
                Self::new(config).map_err($crate::durable::RecoverError::config)
            }

            fn check_durable_state(&self, _: &$crate::durable::Image<Never, Never>) -> Result<(), &'static str> {
                Ok(())
            }
        }
    };
}

pub mod balancer;
pub mod detector;
pub mod flights;
pub mod hashing;
pub mod health;
mod math;
pub(crate) mod tried;

use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::config::{ConfigError, require};
use crate::id::id;
use crate::time::Time;

/// A server that requests or keys are sent to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize), serde(deny_unknown_fields))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct Endpoint {
    /// Its unique name, often its address. Hashing places it by this name.
    pub name: Arc<str>,
    /// Its share, relative to the others; 1 by default. An endpoint of weight 0 counts as absent.
    #[cfg_attr(feature = "serde", serde(default = "default_weight"))]
    pub weight: u32,
    /// Its failure domain, from the largest to the smallest: `"zone-a/rack-1"`. If this is empty, as by default, the endpoint
    /// is a domain of its own. Only [replicas](hashing::Placement::replicas) depend on it.
    #[cfg_attr(feature = "serde", serde(default))]
    pub domain: Arc<str>,
    /// Its group for [failover](health). Group 0, the default, is preferred.
    #[cfg_attr(feature = "serde", serde(default))]
    pub priority: u8,
}

const fn default_weight() -> u32 {
    1
}

impl Endpoint {
    /// The endpoint with this name, and all defaults.
    #[must_use]
    pub fn new(name: impl Into<Arc<str>>) -> Self {
        Self { name: name.into(), weight: default_weight(), domain: Arc::default(), priority: 0 }
    }

    /// Sets the weight.
    #[must_use]
    pub fn weight(self, weight: u32) -> Self {
        Self { weight, ..self }
    }

    /// Sets the failure domain.
    #[must_use]
    pub fn domain(self, domain: impl Into<Arc<str>>) -> Self {
        Self { domain: domain.into(), ..self }
    }

    /// Sets the group for failover.
    #[must_use]
    pub fn priority(self, priority: u8) -> Self {
        Self { priority, ..self }
    }
}

id!(
    /// One generation of an endpoint. An endpoint that is removed and added again has a new id, so the late result of a call or
    /// a check cannot be attributed to its successor.
    EndpointId(u64),
    "endpoint-"
);

/// Sorts `endpoints` by name, so that the order in which they were listed has no effect, and removes those of
/// weight 0. Fails if a name occurs twice.
fn normalize(endpoints: impl IntoIterator<Item = Endpoint>) -> Result<Vec<Endpoint>, ConfigError> {
    let mut endpoints = Vec::from_iter(endpoints);
    endpoints.sort_unstable();
    for (one, next) in endpoints.iter().zip(endpoints.iter().skip(1)) {
        require!(one.name != next.name, "name", "{:?} occurs twice: give each endpoint its own", one.name);
    }
    endpoints.retain(|endpoint| endpoint.weight > 0);
    Ok(endpoints)
}

/// Turns clock readings that may jump backwards into a monotonic time. `now` is the sum of all forward steps
/// between readings, and a backward step counts as zero.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct SteadyClock {
    reading: Time,
    now: Time,
}

impl SteadyClock {
    #[inline]
    fn advance(&mut self, reading: Time) -> Time {
        self.now.0 = self.now.0.saturating_add(reading.0.saturating_sub(self.reading.0));
        self.reading = reading;
        self.now
    }
}
