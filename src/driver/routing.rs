//! [Routing](crate::routing) for threads, tokio and tower.
//!
//! [`docs/systems/routing.md`] is the guide.
//!
//! | to | use |
//! |---|---|
//! | share a load balancer between threads or tasks | [`SharedBalancer`] |
//! | run active health checks | `SharedBalancer::run_checks` (feature `tokio`) |
//! | balance over tower services | `BalanceService` (feature `tower`) |
//! | load each missing key of your cache once | `Cache` (feature `tokio`) |
//!
//! ```
//! use quorate::driver::routing::SharedBalancer;
//! use quorate::routing::Endpoint;
//! use quorate::routing::balancer::{Config, Outcome};
//!
//! let servers = SharedBalancer::new(Config::default())?;
//! servers.update([(Endpoint::new("a"), "http://a.example"), (Endpoint::new("b"), "http://b.example")])?;
//! let server = servers.pick()?;
//! assert!(server.starts_with("http://")); // make the call here
//! server.finish(Outcome::Succeeded);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Each type is a model-checked machine behind a mutex.
//!
//! # Limits and defaults
//!
//! | setting | default or limit |
//! |---|---|
//! | `weight` | 1; with 0, the endpoint counts as absent |
//! | sum of the weights | 52,428 for `hash`; any for `peak_ewma` and `round_robin`; otherwise 2^20, after division by their greatest common divisor |
//! | `Cache::set_refresh_pause` | 1 s without a refresh of a key, after one has failed |
//!
#![cfg_attr(feature = "manual", doc = "[`docs/systems/routing.md`]: crate::manual::routing")]

#[cfg(feature = "tokio")]
mod cache;
#[cfg(feature = "tower")]
mod service;
mod shared;
#[cfg(feature = "tower")]
mod tried;

use super::runtime::{Moment, Rng};

#[cfg(feature = "tokio")]
pub use cache::{Cache, CacheError, Storage};
#[cfg(feature = "http")]
pub(super) use service::Unsent;
#[cfg(feature = "tower")]
pub use service::{BalanceError, BalanceService, RouteRules};
pub use shared::{Picked, SharedBalancer};
#[cfg(feature = "tower")]
pub use tried::Tried;

/// A random number below `upto`.
#[inline]
fn choose(rng: &mut Rng, upto: u32) -> u32 {
    u32::try_from((u64::from(rng.next_u32()) * u64::from(upto)) >> 32).unwrap_or(0)
}
