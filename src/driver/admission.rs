//! [Admission control](crate::resilience) for threads, tokio and tower.
//!
//! [`docs/guides/admission.md`] is the guide.
//!
//! | to | use |
//! |---|---|
//! | make a call with retries, hedges and a deadline | [`SharedPolicy::call_blocking`], `SharedPolicy::call` (feature `tokio`) |
//! | guard any code with a [`Permit`] | [`SharedPolicy::acquire_blocking`], `SharedPolicy::acquire` (feature `tokio`); then `permit.finish(class.availability())` |
//! | wrap a tower service | `PolicyLayer` (feature `tower`) |
//! | replace the result of a failed call | [`SharedPolicy::call_blocking_or`], `SharedPolicy::call_or`, `CallRules::fallback` |
//! | adapt the concurrency limit to the service | [`SharedPolicy::adaptive`] |
//! | observe retries and transitions | [`SharedPolicy::on_retry`], [`SharedPolicy::on_transition`] |
//! | use only a circuit breaker, at the lowest cost | [`SharedBreaker`] |
//! | limit each user | [`SharedKeyedLimiter`] |
//! | answer 429 in axum, or classify HTTP responses | `http` (feature `http`) |
//! | find policies by name | [`Registry`] |
//! | share a rate limit without a lock | [`AtomicLimiter`] |
//! | connect producers and a consumer with backpressure | [`channel()`] |
//! | let a slow call pass, or count it as failed | [the lease of the breaker](#allow-slow-calls) |
//! | let one `Retry-After` pause all calls | [`SharedPolicy::set_max_pause`] |
//! | run without `std` | the machines [`Policy`](crate::resilience::policy::Policy) and [`Call`](crate::resilience::retry::Call), with a [`Shedder`](crate::resilience::policy::Shedder) |
//!
//! ```
//! use quorate::driver::admission::{CallError, SharedPolicy};
//! use quorate::resilience::retry::{self, Class};
//! use quorate::resilience::{breaker, policy};
//!
//! let config = policy::Config { breaker: Some(breaker::Config::consecutive(1)), ..Default::default() };
//! let payments = SharedPolicy::new("payments", config)?;
//! let pay = || payments.call_blocking(retry::Config::default(), Class::of, |_time_left| Err::<(), _>("down"));
//! assert_eq!(pay(), Err(CallError::Failed("down")));
//! assert!(matches!(pay(), Err(CallError::Refused(_)))); // the breaker has opened
//! # Ok::<(), quorate::config::ConfigError>(())
//! ```
//!
//! A shared policy is the [model-checked machine](crate::resilience::policy) behind a mutex. No code of yours runs under
//! that mutex: no call, classifier, listener, waker, subscriber or recorder. There is no background task.
//!
//! # Observability
//! With the feature `tracing`, a breaker that opens is a warning, other transitions are information, and refusals are
//! debug events. The feature `metrics` exports these to the recorder that is installed when a policy is created, with
//! the label `policy`:
//! - the counter `quorate_policy_events_total`, whose label `event` names admissions, refusals, outcomes and transitions;
//! - the gauges `quorate_policy_running` and `quorate_policy_waiting`.
//!
//! # Allow slow calls
//!
//! A caller that hangs never reports a result. So each call has a *lease*, and the breaker counts a failure when the lease ends.
//!
//! By default the lease covers the timeout of the call, so a slow call within its timeout is no failure. A permit from `acquire` has no timeout, so its
//! lease lasts for 60 seconds. Call `permit.allow(timeout)` if it needs more.
//!
//! To count slowness against a service, set one of these keys of the breaker. Both apply whatever the timeout is, and neither cancels a call.
//!
//! | key | effect |
//! |---|---|
//! | `"slow": { "after": "2s", "threshold": [1, 2] }` | The breaker opens when half of the calls took 2 seconds or more. |
//! | `"lease": "10s"` | A call that still runs after 10 seconds counts as failed at that moment. |
//!
//! # Limits and defaults
//!
//! | part | default |
//! |---|---|
//! | policy | only a bulkhead: 1,024 calls run, and 1,024 wait |
//! | breaker | opens for 0.75 to 1.25 s when half of the last 100 calls failed; then admits 10 probes; closes when 6 have succeeded, and reopens for twice as long, up to 60 s, when 5 have failed |
//! | lease | the timeout of the attempt plus 1 s, and at least 60 s |
//! | retries | 2, with backoff and jitter, within 30 s; not idempotent; no hedging. In a file, `failed = false` disables the retries of that class |
//! | IPv6 prefix | 64 bits; 1 to 128 |
//!
#![cfg_attr(feature = "manual", doc = "[`docs/guides/admission.md`]: crate::manual::admission")]

mod call;
mod channel;
mod fallback;
#[cfg(feature = "http")]
pub mod http;
mod keyed;
#[cfg(feature = "tower")]
mod layer;
mod limiter;
mod listeners;
mod registry;
mod shared;
mod shared_breaker;
mod telemetry;

// The submodules import these through `super`, so that `tests/loom` can compile the same files against loom's
// versions of them.
use std::sync::Mutex;
use std::sync::atomic::AtomicU64;

use super::runtime::{Moment, Rng};
use crate::driver::runtime::lock;
use crate::driver::runtime::monitor::block_on;
use telemetry::Telemetry;

pub use call::CallError;
pub use channel::{Consumer, Producer, SendError, channel};
#[cfg(feature = "tower")]
pub use fallback::Fallback;
pub use keyed::SharedKeyedLimiter;
#[cfg(feature = "tower")]
pub use layer::{CallRules, PolicyLayer, PolicyService};
pub use limiter::AtomicLimiter;
pub use listeners::{Retry, Transition};
pub use registry::Registry;
pub use shared::{Permit, SharedPolicy, Status};
pub use shared_breaker::{BreakerPermit, SharedBreaker};
