//! Tells a service that hangs from callers that give up too early.

use core::time::Duration;

use crate::time::Time;

/// A service hangs once callers have waited for this long without any answer, unless it has recently needed
/// longer than this for one.
const SILENCE: Duration = Duration::from_secs(1);

/// Until the service has answered once, we assume that it needs at least this long.
const ASSUMED_FASTEST: Duration = Duration::from_millis(100);

/// We remember the durations of answers for one to two such periods. A fixed number of samples would not do,
/// because the fast answers to one busy client would displace all others.
const PERIOD: Duration = Duration::from_secs(30);

/// Decides whether an attempt that ends without a result counts against the service.
///
/// A deadline can be too short even for a healthy service, and a caller that leaves looks the same as a timeout that it has put
/// around the call. If a breaker counted all of these, one impatient client would open it for everyone. If it counted none, a
/// service that hangs would never open it. So there are two rules:
///
/// - **The service hangs** if callers have waited without any answer for a second in total, and for as long as the slowest
///   recent answer took. Every attempt that [is given up](Self::give_up) then counts, except one that has waited for less
///   than both a second and the fastest recent answer. Before the first answer, we take that to be 100 ms.
/// - Otherwise a caller that leaves does not count, and a deadline counts unless it [is too short](Self::is_too_short).
///
/// The calls of `driver::admission::SharedPolicy` use a detector.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct HangDetector {
    last_answer: Option<Time>,
    /// The answers of the current period, and of the last one before it that had any.
    periods: [Option<Period>; 2],
    /// For how long somebody has waited in vain since `last_answer`. Waits that overlap count once.
    silence: Duration,
    /// The end of the latest wait in `silence`.
    silent_until: Time,
    has_failed_since_answer: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Period {
    began: Time,
    fastest: Duration,
    slowest: Duration,
}

impl HangDetector {
    /// Records that the service has answered an attempt, which `took` this long.
    pub fn record_answer(&mut self, took: Duration, now: Time) {
        self.last_answer = Some(now);
        self.silence = Duration::ZERO;
        self.has_failed_since_answer = false;
        match &mut self.periods[0] {
            Some(period) if now.since(period.began) < PERIOD => {
                period.fastest = period.fastest.min(took);
                period.slowest = period.slowest.max(took);
            }
            _ => self.periods = [Some(Period { began: now, fastest: took, slowest: took }), self.periods[0]],
        }
    }

    /// Records a failure that counts against the service.
    pub const fn record_failure(&mut self) {
        self.has_failed_since_answer = true;
    }

    /// Records that an attempt that `began` at that time ends without a result. Returns whether it shows that the service hangs.
    ///
    /// `was_held_back` says that the request had to wait before it was sent, or was never sent. A rate limit can cause that for
    /// a healthy service, so such an attempt shows a hang only if the service has failed since its last answer, or has never
    /// answered.
    pub fn give_up(&mut self, began: Time, now: Time, was_held_back: bool) -> bool {
        let is_suspect = self.has_failed_since_answer || self.last_answer.is_none();
        if self.last_answer.is_some_and(|answer| answer > began) || (was_held_back && !is_suspect) {
            return false;
        }
        self.silence = self.silence.saturating_add(now.since(began.max(self.silent_until)));
        self.silent_until = now;
        let fastest = self.periods.iter().flatten().map(|period| period.fastest).min();
        now.since(began) >= fastest.unwrap_or(ASSUMED_FASTEST).min(SILENCE)
            && self.silence >= self.slowest().unwrap_or_default().max(SILENCE)
    }

    /// Whether the service has recently needed at least `time` for an answer, or has never answered.
    #[must_use]
    pub fn is_too_short(&self, time: Duration) -> bool {
        self.slowest().is_none_or(|slowest| slowest >= time)
    }

    fn slowest(&self) -> Option<Duration> {
        self.periods.iter().flatten().map(|period| period.slowest).max()
    }
}
