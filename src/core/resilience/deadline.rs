//! Deadlines, and their propagation from service to service.

use core::time::Duration;

use crate::time::Time;

/// The time that remains for a call: deadline propagation.
///
/// The clocks of two nodes are not comparable. So the *time left* travels with a request, as in gRPC's
/// `grpc-timeout`, and each receiver makes a deadline of it on its own clock.
///
/// ```
/// use core::time::Duration;
/// use quorate::{resilience::Deadline, time::Time};
///
/// let ms = Duration::from_millis;
/// let mut deadline = Deadline::within(ms(100), Time::ZERO); // from the header of a request
/// // After 30 ms of work, call the next service. Reserve 5 ms for the way there and back.
/// assert_eq!(deadline.next_hop(ms(5), Time::ZERO.after(ms(30))), Some(ms(65)));
/// assert_eq!(deadline.next_hop(ms(5), Time::ZERO.after(ms(95))), None);
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Deadline {
    /// When the wait began. Moved back if the clock goes back.
    since: Time,
    wait: Duration,
}

impl Deadline {
    /// The deadline `left` after `now`.
    #[must_use]
    pub const fn within(left: Duration, now: Time) -> Self {
        Self { since: now, wait: left }
    }

    /// The time left. Once it is zero, it stays zero, even if the clock goes back.
    pub fn left(&mut self, now: Time) -> Duration {
        self.since = self.since.min(now);
        let left = self.wait.saturating_sub(now.since(self.since));
        if left.is_zero() {
            *self = Self::within(left, Time::ZERO);
        }
        left
    }

    /// A copy for the model checker, shifted as if `now` were `Breaker::CANONICAL_NOW`.
    pub(super) fn canonicalize(self, now: Time) -> Self {
        Self { since: super::canonicalize_time(self.since, now, self.wait), ..self }
    }

    /// The time to grant the next service: the time left, less `reserve`. `None` if no answer could arrive in time.
    pub fn next_hop(&mut self, reserve: Duration, now: Time) -> Option<Duration> {
        self.left(now).checked_sub(reserve).filter(|left| !left.is_zero())
    }
}
