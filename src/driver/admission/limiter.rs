//! A lock-free rate limiter.

use core::sync::atomic::Ordering::{AcqRel, Acquire};
use core::time::Duration;

use super::{AtomicU64, Moment};
use crate::resilience::rate_limit::{Quota, Refusal};
use crate::time::Time;

/// A [rate limiter](crate::resilience::rate_limit) that threads share without a lock: its state is one word, which
/// changes by compare-and-swap. Refunds and changes of the quota need more state, and so a lock.
#[derive(Debug)]
pub struct AtomicLimiter {
    quota: Quota,
    origin: Moment,
    full_at: AtomicU64,
}

impl AtomicLimiter {
    /// Creates a limiter whose whole burst is available.
    #[must_use]
    pub fn new(quota: Quota) -> Self {
        Self { quota, origin: Moment::now(), full_at: AtomicU64::new(0) }
    }

    /// Takes `cells` if they are available now.
    ///
    /// # Errors
    /// [`Refusal`]: no cell was taken.
    pub fn check(&self, cells: u32) -> Result<(), Refusal> {
        self.reserve(cells, Duration::ZERO).map(drop)
    }

    /// Takes `cells` if they are available within `max_wait`. Returns how long the caller must wait before it uses them.
    ///
    /// # Errors
    /// [`Refusal`]: no cell was taken.
    pub fn reserve(&self, cells: u32, max_wait: Duration) -> Result<Duration, Refusal> {
        self.reserve_by(cells, max_wait, || Time::ZERO.after(self.origin.elapsed()))
    }

    /// Like [`reserve`](Self::reserve), by a clock of your own, such as a cached one. All users of the limiter must use
    /// this clock, and it must not go back.
    ///
    /// # Errors
    /// [`Refusal`]: no cell was taken.
    #[inline]
    pub fn reserve_by(
        &self,
        cells: u32,
        max_wait: Duration,
        clock: impl Fn() -> Time,
    ) -> Result<Duration, Refusal> {
        let mut full_at = self.full_at.load(Acquire);
        loop {
            // Read the clock after loading `full_at`, and again on each retry. A delayed thread that compared
            // an old time with newer state could be rejected although quota is available.
            let (next, wait) = self.quota.take(Time(full_at), cells, max_wait, clock())?;
            match self.full_at.compare_exchange_weak(full_at, next.0, AcqRel, Acquire) {
                Ok(_) => return Ok(wait),
                Err(changed) => full_at = changed,
            }
        }
    }
}
