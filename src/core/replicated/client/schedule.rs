//! Exponential backoff between the attempts of one request, up to a deadline.

use core::time::Duration;

use super::attempts::Attempts;
use crate::replicated::Error;
use crate::time::Time;

/// The exponential backoff and the deadline of requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct RetryTiming {
    /// The pause after the first failure. Each further pause is twice as long. Default: 2 ms.
    pub first_pause: Duration,
    /// The longest pause. Default: 250 ms.
    pub max_pause: Duration,
    /// A failure ends the request once this time has passed since its beginning.
    pub timeout: Duration,
}

impl RetryTiming {
    /// The default pauses, with this timeout.
    #[must_use]
    pub const fn new(timeout: Duration) -> Self {
        Self { first_pause: Duration::from_millis(2), max_pause: Duration::from_millis(250), timeout }
    }

    /// Pauses that double from `first_pause` to `max_pause`.
    #[must_use]
    pub const fn with_pauses(self, first_pause: Duration, max_pause: Duration) -> Self {
        Self { first_pause, max_pause, ..self }
    }
}

/// The pauses and the deadline of one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RetrySchedule {
    deadline: Time,
    pause: Duration,
    max_pause: Duration,
}

impl RetrySchedule {
    /// For a request that begins `now`.
    #[must_use]
    pub fn new(timing: RetryTiming, now: Time) -> Self {
        let RetryTiming { first_pause, max_pause, timeout } = timing;
        Self { deadline: now.after(timeout), pause: first_pause.min(max_pause), max_pause }
    }

    /// Records a failed attempt in `attempts`, and returns the pause before the next one.
    ///
    /// # Errors
    /// The error for the caller: as [`Attempts::on_failure`], or because the deadline has passed.
    pub fn on_failure(
        &mut self,
        attempts: &mut Attempts,
        error: Error,
        now: Time,
    ) -> Result<Duration, Error> {
        attempts.on_failure(error)?;
        let (Error::NotApplied(cause) | Error::Unknown(cause)) = error;
        self.next_pause(now).ok_or_else(|| attempts.give_up(cause))
    }

    /// The pause before the next attempt, which ends by the deadline. `None` once the deadline has passed.
    pub fn next_pause(&mut self, now: Time) -> Option<Duration> {
        let pause = self.pause;
        self.pause = pause.saturating_mul(2).min(self.max_pause);
        (now < self.deadline).then(|| pause.min(self.time_left(now)))
    }

    /// The time until the deadline.
    #[must_use]
    pub const fn time_left(&self, now: Time) -> Duration {
        self.deadline.since(now)
    }
}
