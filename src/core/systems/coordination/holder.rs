//! The client's side of a lease: when to renew it, and until when to rely on it.
//!
//! The keyspace starts a TTL only after it has received the request, so it is safe for the holder to count
//! from the time of *sending*. The holder's clock may be `d` ahead of the leader's when it sends, and `d`
//! behind when the lease expires. So the deadline is the time of sending + TTL − 2d. After Gray and Cheriton,
//! "Leases", 1989.

use core::time::Duration;

use crate::config::{ConfigError, require};
use crate::time::Time;

/// The TTL of a lease, and the clock error that its holder allows for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct LeaseTerms {
    /// The time for which the lease outlives its last renewal, and so for which a dead holder blocks others. 10 s by default.
    pub ttl: Duration,
    /// `d`: how far the holder's clock and the leader's clock may be apart. 100 ms by default. Only drift during one TTL
    /// counts: the clocks are monotonic, and need no common origin.
    pub max_clock_error: Duration,
}

impl LeaseTerms {
    /// The terms with this TTL, and a clock error of a hundredth of it.
    #[must_use]
    pub fn new(ttl: Duration) -> Self {
        Self { ttl, max_clock_error: ttl / 100 }
    }

    /// Checks that the holder has time to renew.
    ///
    /// # Errors
    /// The TTL is too short for the clock error.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let Self { ttl, max_clock_error } = self;
        require!(
            self.window() >= Duration::from_millis(10),
            "ttl",
            "is {ttl:?}: it must exceed twice max_clock_error ({max_clock_error:?}) by at least 10 ms"
        );
        Ok(())
    }

    /// How long after sending a successful grant or renewal the holder may rely on the lease: the TTL minus
    /// twice the clock error.
    fn window(&self) -> Duration {
        self.ttl.saturating_sub(self.max_clock_error.saturating_mul(2))
    }
}

impl Default for LeaseTerms {
    fn default() -> Self {
        Self::new(Duration::from_secs(10))
    }
}

/// The holder of a lease. It renews after a third of its time, repeats a renewal after each further tenth, and gives up
/// when a tenth is left.
///
/// ```
/// use core::time::Duration;
/// use quorate::coordination::{Duty, Holder, LeaseTerms};
/// use quorate::time::Time;
///
/// let at = |ms| Time::ZERO.after(Duration::from_millis(ms));
/// let mut holder = Holder::new(LeaseTerms::default(), at(0));
/// assert_eq!(holder.poll(at(4_000)), Duty::Renew);
/// holder.renewed(at(4_000), at(4_500));
/// assert_eq!(holder.deadline(), at(13_800));
/// assert_eq!(holder.poll(at(13_000)), Duty::Lost);
/// assert!(!holder.is_valid(at(13_000)));
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Holder {
    window: Duration,
    /// When the latest successful grant or renewal was sent.
    confirmed: Time,
    renew_at: Time,
    has_ended: bool,
}

/// What the driver of a [`Holder`] must do next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "a driver must handle every variant")]
pub enum Duty {
    /// Send a renewal, and poll again. Earlier renewals may still be pending.
    Renew,
    /// Poll again at this time.
    Sleep(Time),
    /// Notify the application: its work must stop by the [deadline](Holder::deadline).
    Lost,
}

impl Holder {
    /// The holder of a lease whose grant was sent at `sent`.
    #[must_use]
    pub fn new(terms: LeaseTerms, sent: Time) -> Self {
        let window = terms.window();
        Self { window, confirmed: sent, renew_at: sent.after(window / 3), has_ended: false }
    }

    /// The lease does not expire before this time.
    #[must_use]
    pub fn deadline(&self) -> Time {
        self.confirmed.after(self.window)
    }

    /// Whether the holder may rely on the lease. Once false, it stays false.
    pub fn is_valid(&mut self, now: Time) -> bool {
        self.has_ended |= now >= self.deadline();
        !self.has_ended
    }

    /// The next duty. A renewal that fails needs no report, because it is repeated until one succeeds.
    pub fn poll(&mut self, now: Time) -> Duty {
        let gives_up_at = self.confirmed.after(self.window - self.window / 10);
        self.has_ended |= now >= gives_up_at;
        if self.has_ended {
            return Duty::Lost;
        }
        match self.poll_without_deadline(now) {
            Duty::Sleep(until) => Duty::Sleep(until.min(gives_up_at)),
            duty => duty,
        }
    }

    /// Like [`poll`](Self::poll), but keeps renewing after the deadline instead of returning `Duty::Lost`.
    /// The service registry uses this, because an instance excludes nobody.
    pub(super) fn poll_without_deadline(&mut self, now: Time) -> Duty {
        if now < self.renew_at {
            return Duty::Sleep(self.renew_at);
        }
        self.renew_at = now.after((self.window / 10).max(Duration::from_nanos(1)));
        Duty::Renew
    }

    /// Records that the renewal that was sent at `sent` has succeeded.
    pub fn renewed(&mut self, sent: Time, now: Time) {
        if self.is_valid(now) {
            self.extend(sent);
        }
    }

    /// Like [`renewed`](Self::renewed), but also accepts a renewal whose answer arrives after the deadline.
    pub(super) fn extend(&mut self, sent: Time) {
        if sent > self.confirmed {
            self.confirmed = sent;
            self.renew_at = sent.after(self.window / 3);
        }
    }

    /// Ends the validity and the renewals. Call it *before* you send a revocation, and when the lease is reported unknown.
    pub const fn end(&mut self) {
        self.has_ended = true;
    }
}
