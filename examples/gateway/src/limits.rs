//! Rate limits for each client, and for failed authentication.

use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use hyper::StatusCode;
use quorate::driver::admission::SharedKeyedLimiter;
use quorate::driver::admission::http::ClientKey;
use quorate::resilience::rate_limit::{Quota, Refusal};
use quorate::time::Time;

use crate::auth::Denied;
use crate::message::Reject;

/// The clients that one limit tracks. Only a client with its whole allowance is forgotten.
const MAX_CLIENTS: usize = 100_000;

pub(crate) type Limiter = SharedKeyedLimiter<ClientKey>;

pub(crate) fn limiter(quota: Quota) -> Limiter {
    Limiter::new(quota, MAX_CLIENTS).expect("MAX_CLIENTS is above 0")
}

/// Limits failed authentication. Addresses hash to a fixed table, so a flood of them can neither evict an entry nor
/// fill the table. Each slot is the state of [`Quota::take`].
pub(crate) struct Failures {
    hasher: RandomState,
    slots: Vec<AtomicU64>,
}

impl Failures {
    pub(crate) fn new() -> Self {
        Self { hasher: RandomState::new(), slots: (0..1 << 16).map(|_| AtomicU64::new(0)).collect() }
    }

    /// Runs `verify` only if the client may fail once more. A limit after it would still reveal a correct guess.
    pub(crate) fn guard<T>(
        &self,
        quota: Quota,
        client: &ClientKey,
        verify: impl FnOnce() -> Result<T, Denied>,
    ) -> Result<T, Reject> {
        let slot = &self.slots[self.hasher.hash_one(client) as usize % self.slots.len()];
        let take = |state, max_wait| quota.take(Time(state), 1, max_wait, now()).map(|(next, _)| next.0);
        take(slot.load(Relaxed), Duration::ZERO).map_err(too_many)?;
        let verified = verify();
        if matches!(verified, Err(Denied::Invalid)) {
            // Concurrent failures all count, even beyond the burst.
            _ = slot.try_update(Relaxed, Relaxed, |state| take(state, Duration::MAX).ok());
        }
        Ok(verified?)
    }
}

pub(crate) fn too_many(refusal: Refusal) -> Reject {
    let wait =
        if let Refusal::Limited { retry_after } = refusal { retry_after } else { Duration::from_secs(1) };
    Reject::new(StatusCode::TOO_MANY_REQUESTS, "too many requests").retry_after(wait)
}

fn now() -> Time {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    Time::ZERO.after(ORIGIN.elapsed())
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
