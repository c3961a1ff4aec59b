//! The reference models of the adaptive limit and of load shedding.
//!
//! Both are heuristics, so these models pin their rules and constants. In `tests/resilience`, `adaptive.rs` and `overload.rs`
//! test whether the rules work.

use std::time::Duration;

use quorate::resilience::Outcome;
use quorate::resilience::adaptive::{Config, Signal};

struct Ended {
    signal: Signal,
    running: u32,
    began: Duration,
    took: Duration,
}

#[derive(Default)]
pub(crate) struct LimitModel {
    pub(crate) limit: u32,
    config: Config,
    max_calls: u32,
    round: Vec<Ended>,
    baseline: Option<Duration>,
    average: Duration,
    decreased_at: Duration,
    /// The load and the latency of the busiest round with mixed latencies.
    busiest: Option<(u32, Duration)>,
    inherent: Option<Duration>,
}

impl LimitModel {
    pub(crate) fn new(config: Config, max_calls: u32) -> Self {
        Self { limit: config.initial, config, max_calls, ..Self::default() }
    }

    pub(crate) fn record(&mut self, signal: Signal, running: u32, began: Duration, now: Duration) {
        self.decreased_at = self.decreased_at.min(now);
        let Some(took) = now.checked_sub(began) else { return };
        if signal != Signal::Unsuccessful || took > self.tolerated() {
            self.round.push(Ended { signal, running, began, took });
        }
        if self.round.len() == 16 {
            self.end_round(now);
        }
    }

    fn tolerated(&self) -> Duration {
        self.baseline.map_or(Duration::MAX, |baseline| baseline * self.config.tolerance_percent / 100)
    }

    fn end_round(&mut self, now: Duration) {
        let round = std::mem::take(&mut self.round);
        let count = |wanted: &dyn Fn(&Ended) -> bool| round.iter().filter(|it| wanted(it)).count();
        let is_current = count(&|it| it.began >= self.decreased_at) > 8;
        let mut is_slow = count(&|it| it.took > self.tolerated()) > 8;
        let load = round.iter().map(|it| it.running).max().unwrap();
        let is_used = 2 * load >= self.limit;

        let mut times =
            Vec::from_iter(round.iter().filter(|it| it.signal == Signal::Succeeded).map(|it| it.took));
        times.sort_unstable();
        if !times.is_empty() {
            let [lower, upper] = [1, 3].map(|quartile| times[times.len() * quartile / 4]);
            let is_inherent = is_slow && is_current && self.is_inherent(load, lower, upper);
            is_slow &= !is_inherent;
            if is_inherent || (is_current && self.limit == self.config.min) {
                self.baseline = None;
            }
            self.learn(upper, is_used);
        }

        let is_congested = is_slow || count(&|it| it.signal == Signal::Overloaded) >= 2;
        if is_congested && is_current {
            self.limit = self.config.min.max(self.limit * 3 / 4);
            self.decreased_at = now;
        } else if !is_congested && is_used && self.limit < self.max_calls {
            self.limit += 1;
        }
    }

    fn learn(&mut self, latency: Duration, is_used: bool) {
        let follow = |old: Duration| old - old / 8 + latency / 8;
        self.average = self.baseline.map_or(latency, |_| follow(self.average));
        self.baseline = Some(match self.baseline {
            None => latency,
            Some(baseline) if is_used => baseline.min(self.average),
            Some(baseline) => follow(baseline),
        });
    }

    /// Whether some calls are still fast, and the slow ones took as long at twice the load.
    fn is_inherent(&mut self, load: u32, fast: Duration, slow: Duration) -> bool {
        if fast > self.baseline.unwrap() * 5 / 4 || slow <= self.tolerated() {
            return false;
        }
        let is_alike = |other: Duration| 3 * slow.abs_diff(other) <= other;
        let is_far = slow > 8 * self.tolerated();
        let is_comparable = |other| is_alike(other) || (is_far && slow < 3 * other && other < 3 * slow);
        match self.busiest {
            Some((most, other)) if is_comparable(other) && load <= most => {
                if 2 * load <= most && 8 * slow >= 7 * other {
                    self.inherent = Some(slow);
                }
            }
            _ => self.busiest = Some((load, slow)),
        }
        self.inherent.is_some_and(is_alike)
    }
}

#[derive(Default)]
pub(crate) struct ShedderModel {
    successes: Vec<Duration>,
    /// How many successes would make up for the attempts that were cut short.
    owed: u32,
    longest_cut: Duration,
}

impl ShedderModel {
    pub(crate) fn sheds(&self, left: Duration, full: Duration, has_rivals: bool) -> bool {
        let times = self.times_within(full);
        let is_hopeless = times.iter().min().is_some_and(|fastest| *fastest > left);
        let tight = times.iter().filter(|&&took| (3 * took).min(took + full) / 2 > left).count();
        let is_outdated = self.owed >= 48 && is_shortened(left, full.min(self.longest_cut));
        left < full && (is_hopeless || is_outdated || (has_rivals && 100 * tight > 5 * times.len()))
    }

    pub(crate) fn judge(
        &mut self,
        outcome: Outcome,
        took: Duration,
        given: Duration,
        full: Duration,
    ) -> Outcome {
        match outcome {
            Outcome::Cancelled => return outcome,
            Outcome::Failed if 2 * took >= given => return self.judge_timeout(given, full),
            Outcome::Failed => {}
            Outcome::Succeeded | Outcome::Ignored => {
                self.successes.push(took);
                self.owed = self.owed.saturating_sub(1);
            }
        }
        if self.owed == 0 || !is_shortened(given, full) {
            self.owed = 0;
            self.longest_cut = Duration::ZERO;
        }
        outcome
    }

    fn judge_timeout(&mut self, given: Duration, full: Duration) -> Outcome {
        let slowest = self.times_within(full).into_iter().max();
        let was_ample = 2 * given >= full && slowest.is_some_and(|took| 4 * took <= given);
        if was_ample || !is_shortened(given, full) {
            return Outcome::Failed;
        }
        self.owed = (self.owed + 16).min(64);
        self.longest_cut = self.longest_cut.max(full);
        Outcome::Ignored
    }

    fn times_within(&self, full: Duration) -> Vec<Duration> {
        self.successes.iter().rev().take(64).copied().filter(|took| *took <= full).collect()
    }
}

fn is_shortened(given: Duration, full: Duration) -> bool {
    32 * given < 31 * full
}
