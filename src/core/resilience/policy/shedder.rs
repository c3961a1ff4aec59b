//! Deadline-aware load shedding.

use core::time::Duration;

use crate::resilience::{Outcome, Token};
use crate::time::nanos;

/// How many recent successes we use to predict the duration of the next attempt.
const SAMPLES: usize = 64;

/// An attempt is *cut* if it runs out of time because its call had waited in the queue. Each cut adds this
/// much to `Shedder::cuts`, and each success subtracts one.
const CUT: u32 = 16;

/// Once `Shedder::cuts` reaches this value, so many attempts are running out of time that we no longer trust
/// the samples.
const OUTDATED: u32 = 3 * CUT;

/// A waiting call that is about to start: see [`Policy::step_shedding`](super::Policy::step_shedding).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Candidate {
    /// Its token.
    pub token: Token,
    /// The rest of its `max_wait`.
    pub left: Duration,
    /// Whether at least two calls behind it have waited less than half as long.
    pub has_rivals: bool,
}

/// Deadline-aware load shedding: keeps the places of a policy for calls that can still succeed.
///
/// Under overload, a queue grows until each call starts just before its deadline. Then the service is busy, but goodput
/// is near zero, and the timeouts open the breaker. A shedder prevents both with the times of the last 64 successes.
///
/// The *full time* of an attempt is the time that it would have if its call had never waited in the queue. Only
/// successes within this time predict it, so fast calls with short deadlines can share a policy with slow ones.
/// A call that has less than its full time left is shed in three cases:
/// - There are such successes, but none was fast enough.
/// - More than 5 % of them would have little time to spare, and newer calls wait. So a single burst is still served.
/// - Attempts often run out of time after a wait. The service may have become slower, or it may hang. Only an attempt
///   with its full time can show which, so this lasts until such an attempt gets a result in time.
///
/// The calls of `driver::admission` use a shedder. In your own event loop, pass the time until the deadline as
/// `max_wait`, call [`sheds`](Self::sheds) from [`Policy::step_shedding`](super::Policy::step_shedding), and finish each
/// token with the outcome from [`judge`](Self::judge).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Shedder {
    /// A ring buffer with the durations of recent successes, in nanoseconds.
    samples: [Option<u64>; SAMPLES],
    next: usize,
    /// A score that rises when an attempt runs out of time after waiting in the queue, and falls with each
    /// success.
    cuts: u32,
    /// The longest full timeout among the attempts counted in `cuts`. While `cuts` is high, `sheds` demands
    /// that a call has nearly its full time left, but never more than this. Otherwise callers with short
    /// deadlines could get calls with long deadlines shed.
    longest_cut: Duration,
}

impl Default for Shedder {
    fn default() -> Self {
        Self { samples: [None; SAMPLES], next: 0, cuts: 0, longest_cut: Duration::ZERO }
    }
}

impl Shedder {
    /// Whether a call whose attempt has this `full` time should leave its place to another call.
    #[must_use]
    pub fn sheds(&self, call: &Candidate, full: Duration) -> bool {
        if call.left >= full {
            return false;
        }
        if self.cuts >= OUTDATED && is_shortened(call.left, full.min(self.longest_cut)) {
            return true;
        }
        let (left, full) = (nanos(call.left), nanos(full));
        let (mut all, mut late, mut tight) = (0, 0, 0);
        for took in self.successes_within(full) {
            all += 1;
            late += u32::from(took > left);
            tight += u32::from(took + took.min(full - took) / 2 > left);
        }
        (all > 0 && late == all) || (call.has_rivals && tight * 20 > all)
    }

    /// Records an attempt that was `given` a part of its `full` time, and ended after `took`. A timeout is
    /// [`Outcome::Failed`]. Returns the outcome for the breaker: [`Outcome::Ignored`] if the wait explains the failure.
    pub fn judge(&mut self, outcome: Outcome, took: Duration, given: Duration, full: Duration) -> Outcome {
        // Count a failure in the second half of the given time as a timeout. If the attempt forwards its
        // deadline to the service, the timeout comes back as an ordinary error, and somewhat early.
        let ran_out = outcome == Outcome::Failed && took >= given / 2;
        if ran_out && !self.was_enough(given, full) {
            self.cuts = (self.cuts + CUT).min(OUTDATED + CUT);
            self.longest_cut = self.longest_cut.max(full);
            return Outcome::Ignored;
        }
        // `Ignored` is a permanent error such as "not found". The service did reply, so its duration is a
        // valid sample too.
        if matches!(outcome, Outcome::Succeeded | Outcome::Ignored) {
            self.samples[self.next] = Some(nanos(took));
            self.next = (self.next + 1) % SAMPLES;
            self.cuts = self.cuts.saturating_sub(1);
        }
        let answered = !ran_out && outcome != Outcome::Cancelled;
        if self.cuts == 0 || (answered && !is_shortened(given, full)) {
            (self.cuts, self.longest_cut) = (0, Duration::ZERO);
        }
        outcome
    }

    /// Whether a healthy service would have replied within `given`.
    fn was_enough(&self, given: Duration, full: Duration) -> bool {
        let longest = self.successes_within(nanos(full)).max();
        !is_shortened(given, full) || (given >= full / 2 && longest.is_some_and(|it| it <= nanos(given) / 4))
    }

    fn successes_within(&self, limit: u64) -> impl Iterator<Item = u64> {
        self.samples.iter().flatten().copied().filter(move |took| *took <= limit)
    }
}

/// Whether waiting has cost the attempt a real part of its `full` time. On a real clock even an immediate
/// admission takes some time, so we ignore a loss of up to about 3%.
fn is_shortened(given: Duration, full: Duration) -> bool {
    given < full - full / 32
}
