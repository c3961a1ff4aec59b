//! Rate limiting with the generic cell rate algorithm (GCRA, ITU-T I.371), which behaves like a token bucket.
//!
//! A *cell* is the unit that is limited: a call, or a kilobyte. In any span of time, a limiter admits at most the burst
//! of its [`Quota`], plus the cells that the quota replenishes in this span. Reservations and refunds keep this promise.
//!
//! A step back of the clock neither replenishes cells nor blocks the limiter until the clock has caught up. The steps
//! forward after it count as time. So if threads share a limiter, read the clock under its lock.
//!
//! ```
//! use core::time::Duration;
//! use quorate::resilience::rate_limit::{Quota, RateLimiter, Refusal};
//! use quorate::time::Time;
//!
//! let (second, now) = (Duration::from_secs(1), Time::ZERO);
//! let mut limiter = RateLimiter::new(Quota::new(10, second, 2)?);
//! let grant = limiter.check(2, now)?;
//! assert_eq!(limiter.check(1, now), Err(Refusal::Limited { retry_after: second / 10 }));
//! limiter.refund(grant, now); // the work was not done
//! assert_eq!(limiter.available(now), 2);
//! limiter.check(2, now)?;
//! assert_eq!(limiter.reserve(2, second, now)?.wait(), second / 5);
//! # Ok::<(), Box<dyn core::error::Error>>(())
//! ```
//!
//! A reservation that waits makes earlier grants unrefundable. If the first of two waiting reservations were refunded,
//! the next caller would get the time of the second, and together they would exceed the burst.

mod keyed;
mod quota;

use core::time::Duration;

use super::{Generation, nanos};
use crate::time::Time;

pub use keyed::KeyedRateLimiter;
pub(super) use quota::Bucket;
pub use quota::{Quota, Refusal};

/// A rate limiter. See the [module](self).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RateLimiter {
    quota: Quota,
    bucket: Bucket,
    /// Only grants of this generation can be refunded.
    generation: Generation,
    /// The total cost of all grants so far, as the nanoseconds needed to replenish them. Wraps around.
    granted: u64,
}

/// The token of a rate limiter: cells that may be used after [`wait`](Self::wait). Drop it if they are used, or
/// [refund](RateLimiter::refund) it. It cannot be cloned, so it ends once.
#[derive(Debug, PartialEq, Eq)]
pub struct Grant {
    generation: Generation,
    /// The value of `RateLimiter::granted` right after this grant. `refund` uses it to compute the cost of
    /// all later grants.
    granted: u64,
    cost: u64,
    wait: u64,
}

impl Grant {
    /// How long after its request the caller may use the cells.
    #[must_use]
    pub const fn wait(&self) -> Duration {
        Duration::from_nanos(self.wait)
    }
}

impl RateLimiter {
    /// Creates a limiter whose whole burst is available.
    #[must_use]
    pub fn new(quota: Quota) -> Self {
        Self { quota, bucket: Bucket::default(), generation: Generation(0), granted: 0 }
    }

    /// Takes `cells` if they are available now.
    ///
    /// # Errors
    /// [`Refusal`]: no cell was taken.
    #[inline]
    pub fn check(&mut self, cells: u32, now: Time) -> Result<Grant, Refusal> {
        self.reserve(cells, Duration::ZERO, now)
    }

    /// Takes `cells` if they are available within `max_wait`. The caller must [wait](Grant::wait) before it uses them.
    ///
    /// # Errors
    /// [`Refusal`]: no cell was taken.
    #[inline]
    pub fn reserve(&mut self, cells: u32, max_wait: Duration, now: Time) -> Result<Grant, Refusal> {
        let wait = self.bucket.take(self.quota, cells, nanos(max_wait), now)?;
        if wait > 0 {
            // This reservation's start time assumes that earlier grants are used. Refunding one would let
            // another caller take the same time, and together they could exceed the burst. So start a new
            // generation, which makes earlier grants unrefundable.
            self.generation = self.generation.next();
        }
        let cost = self.quota.cost(cells);
        self.granted = self.granted.wrapping_add(cost);
        Ok(Grant { generation: self.generation, granted: self.granted, cost, wait })
    }

    /// Returns the unused cells of a grant of this limiter, as far as time has not replenished them already.
    ///
    /// A grant is late, and changes nothing, after a change of the quota or a later reservation that had to wait.
    pub fn refund(&mut self, grant: Grant, now: Time) {
        if grant.generation == self.generation {
            // Cells are replenished oldest first. So only the debt beyond the cost of later grants can still
            // belong to this grant, and we refund at most that.
            let later = self.granted.wrapping_sub(grant.granted);
            let debt = self.bucket.debt(now);
            self.bucket = Bucket::new(debt - debt.saturating_sub(later).min(grant.cost), now);
        }
    }

    /// Changes the quota. Cells that are in use remain so, up to the new burst, and are replenished at the new rate.
    pub fn set_quota(&mut self, quota: Quota, now: Time) {
        self.bucket.convert(self.quota, quota, now);
        (self.quota, self.generation) = (quota, self.generation.next());
    }

    /// The remaining burst: the most cells that [`check`](Self::check) would grant.
    #[must_use]
    pub fn available(&self, now: Time) -> u32 {
        self.bucket.available(self.quota, now)
    }
}
