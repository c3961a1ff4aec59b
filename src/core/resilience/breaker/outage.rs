//! Outages whose length the service announces, as with HTTP 503 and `Retry-After`.

use core::time::Duration;

use super::{Breaker, Token};

/// The most recent call that the service rejected with a pause, such as `Retry-After`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Outage {
    pause: Duration,
    /// How many outcomes have been counted since, including that call's own.
    age: u32,
}

impl Breaker {
    /// Notes that the service has refused the call of `token`, and expects to be back after `pause`. Call this just before you
    /// [finish](Self::finish) the token as failed.
    ///
    /// While the latest such refusal is in the window or in the half-open round, the breaker opens for at most its pause, whichever
    /// outcome opens it. Changes nothing if the token is not outstanding. A serialised breaker omits this limit.
    pub fn limit_open_time(&mut self, token: &Token, pause: Duration) {
        if self.outstanding().any(|held| held == *token) {
            self.outage = Some(Outage { pause, age: 0 });
        }
    }

    #[inline]
    pub(super) fn age_outage(&mut self, outcomes: u32) {
        if let Some(outage) = &mut self.outage {
            outage.age = outage.age.saturating_add(outcomes);
        }
    }

    /// The announced outage, as long as the call that reported it is still in the window or in the half-open
    /// round.
    pub(super) fn current_outage(&self) -> Option<Outage> {
        self.outage.filter(|outage| outage.age <= self.calls())
    }

    pub(super) fn open_time_limit(&self) -> Duration {
        self.current_outage().map_or(Duration::MAX, |outage| outage.pause)
    }
}
