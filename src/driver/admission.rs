//! [Admission control](crate::resilience) for threads, tokio and tower.
//!
//! | to | use |
//! |---|---|
//! | make a call with retries, hedges and a deadline | [`SharedPolicy::call_blocking`], `SharedPolicy::call` (feature `tokio`) |
//! | guard any code with a [`Permit`] | [`SharedPolicy::acquire_blocking`], `SharedPolicy::acquire` (feature `tokio`) |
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

mod call;
mod channel;
mod fallback;
#[cfg(feature = "driver-http")]
pub mod http;
mod keyed;
#[cfg(feature = "driver-tower")]
mod layer;
mod limiter;
mod listeners;
mod registry;
mod shared;
mod shared_breaker;
mod telemetry;

// `tests/loom` compiles the files that share state with its own versions of these.
use std::sync::Mutex;
use std::sync::atomic::AtomicU64;

use super::runtime::{Moment, Rng};
use crate::driver::runtime::lock;
use crate::driver::runtime::monitor::block_on;
use telemetry::Telemetry;

pub use call::CallError;
pub use channel::{Consumer, Producer, SendError, channel};
#[cfg(feature = "driver-tower")]
pub use fallback::Fallback;
pub use keyed::SharedKeyedLimiter;
#[cfg(feature = "driver-tower")]
pub use layer::{CallRules, PolicyLayer, PolicyService};
pub use limiter::AtomicLimiter;
pub use listeners::{Retry, Transition};
pub use registry::Registry;
pub use shared::{Permit, SharedPolicy, Status};
pub use shared_breaker::{BreakerPermit, SharedBreaker};
