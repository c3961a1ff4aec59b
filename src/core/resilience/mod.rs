//! Admission control and resilience patterns: circuit breaker, bulkhead, rate limiter, retries, deadlines, hedging and
//! backpressure. They protect a caller from a failing service, and the service from its callers.
//!
//! [`docs/guides/admission.md`] is the guide.
//!
//! | to | use |
//! |---|---|
//! | stop calling a service that fails or is slow | [`breaker`] |
//! | limit concurrent calls, and shed load beyond a bounded queue | [`bulkhead`] |
//! | find the concurrency that a service can take | [`adaptive`] |
//! | limit calls for each second, also for each user | [`rate_limit`] |
//! | repeat failed calls and hedge slow ones, within a retry budget | [`retry`] |
//! | pass the remaining time on to the next service | [`Deadline`] |
//! | slow a producer down to its consumer | [`backpressure`] |
//! | combine breaker, retry budget, bulkhead and rate limit | [`policy`] |
//! | use them from threads, tokio or tower | `driver::admission` (features `std`, `tokio`, `tower`) |
//!
//! # Common rules
//! - **An admitted call gets a [`Token`]**, which the caller finishes once, with an [`Outcome`]. Finishing it
//!   late or a second time changes nothing.
//! - **The clock is passed in, and may go back.** Every wait is measured from the lowest clock reading since
//!   the wait began. So a step back never cuts a wait short, and at worst restarts it.
//! - **Jitter is passed in**: `choose(n)` returns a random number below `n`.
//! - **A configuration file names only what differs from the defaults** (feature `serde`). An unknown key is an error.
//!   A duration is `"250ms"`, `"1.5s"`, `"1h 30m"` or `{ secs = 1, nanos = 0 }`. A range is one duration, or has `min` and `max`.
//! - **Nothing is durable.** A token is valid only for the value that issued it.
//!
//! [`docs/guides/admission.md`]: ../../quorate/manual/admission/index.html

#[cfg(feature = "siblings")]
pub mod adaptive;
mod backoff;
#[cfg(feature = "siblings")]
pub mod backpressure;
pub mod breaker;
#[cfg(feature = "siblings")]
pub mod bulkhead;
#[cfg(feature = "siblings")]
mod deadline;
#[cfg(feature = "siblings")]
pub mod policy;
#[cfg(feature = "siblings")]
mod queue;
#[cfg(feature = "siblings")]
pub mod rate_limit;
mod ratio;
#[cfg(feature = "siblings")]
pub mod retry;
mod token;

use core::time::Duration;

use crate::time::{Time, nanos};

pub use backoff::{Backoff, JITTER_STEPS};
#[cfg(feature = "siblings")]
pub use deadline::Deadline;
pub use ratio::{Ratio, RatioError};
pub use token::{FinishError, Generation, Outcome, Token};

/// Makes the timestamp `since` relative, for the model checker: shifts it as if `now` were
/// [`CANONICAL_NOW`](breaker::Breaker::CANONICAL_NOW). Ages above `limit` are capped at `limit`. A time in
/// the future stays equally far ahead.
fn canonicalize_time(since: Time, now: Time, limit: Duration) -> Time {
    let age = now.0.saturating_sub(since.0).min(nanos(limit));
    let ahead = since.0.saturating_sub(now.0);
    Time(breaker::Breaker::CANONICAL_NOW.0.saturating_sub(age).saturating_add(ahead))
}
