//! Differential tests: random settings and operations, with each result compared to that of a [reference](crate::reference).
//!
//! All durations of a run are small multiples of one *tick*, so events often coincide with limits.

mod breaker;
mod calls;
mod limits;
mod policy;

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::Duration;

use quorate::resilience::breaker::{Config, Mode, SlowCalls};
use quorate::resilience::rate_limit::Quota;
use quorate::resilience::{Outcome, Ratio, adaptive};
use quorate::time::{Delay, Time};

use crate::dice::Dice;
use crate::ms;
use crate::reference::policy::BucketModel;

/// With this tick, the breaker has its default lease.
const LONG_TICK: Duration = ms(10_000);
/// One fast path needs a lease of at least a second. With the last tick, an explicit lease is about a minute.
const TICKS: [Duration; 5] = [ms(1), ms(400), LONG_TICK, LONG_TICK, ms(12_000)];

fn at(now: Duration) -> Time {
    Time::ZERO.after(now)
}

/// Drops a permit while its thread unwinds.
fn drop_in_panic<T>(permit: T) {
    _ = catch_unwind(AssertUnwindSafe(move || {
        let _permit = permit;
        resume_unwind(Box::new(()));
    }));
}

impl Dice {
    fn ratio(&mut self) -> Ratio {
        let denominator = self.roll(2..=5);
        Ratio::new(self.roll(1..=denominator), denominator).unwrap()
    }

    fn mode(&mut self) -> Mode {
        if self.one_in(3) {
            self.pick(&[Mode::MetricsOnly, Mode::Disabled, Mode::ForcedOpen])
        } else {
            Mode::Normal
        }
    }

    /// Healthy periods fill the window with successes, and alternate with mixed and failing ones.
    fn outcome(&mut self, step: u32) -> Outcome {
        let percent = [3, 30, 70, 15][step as usize / 60 % 4];
        match self.roll(1..=110) {
            101.. => self.pick(&[Outcome::Ignored, Outcome::Cancelled]),
            drawn if drawn <= percent => Outcome::Failed,
            _ => Outcome::Succeeded,
        }
    }

    /// Any options, except for jitter.
    fn breaker(&mut self, tick: Duration) -> Config {
        let mut config = Config::default();
        config.window = self.roll(1..=9);
        config.min_calls = self.roll(1..=config.window);
        config.max_age = self.one_in(3).then(|| tick * self.roll(1..=12));
        config.threshold = self.ratio();
        config.slow =
            self.one_in(2).then(|| SlowCalls { after: tick * self.roll(1..=3), threshold: self.ratio() });
        config.open_for = Delay::exactly(tick * self.roll(1..=3));
        config.max_open_for = self.one_in(2).then(|| tick * self.roll(5..=13));
        config.max_in_flight = self.roll(1..=6);
        config.probes = self.roll(1..=5);
        config.probes_in_flight = self.roll(1..=config.max_in_flight);
        config.probe_threshold = self.ratio();
        if tick != LONG_TICK {
            config.lease = tick * self.roll(3..=8);
        }
        config
    }

    fn quota(&mut self, tick: Duration) -> (Quota, BucketModel) {
        let cells = self.roll(1..=3);
        let per = tick * self.roll(1..=4);
        let burst = self.roll(1..=4);
        let interval = (per + Duration::from_nanos((cells - 1).into())) / cells;
        (Quota::new(cells, per, burst).unwrap(), BucketModel { interval, burst, full_at: Duration::ZERO })
    }

    fn adaptive(&mut self, max_calls: u32) -> adaptive::Config {
        let mut config = adaptive::Config::default();
        config.min = self.roll(1..=max_calls.div_ceil(4));
        config.initial = self.roll(config.min..=max_calls);
        config.tolerance_percent = self.pick(&[110, 150, 200, 300]);
        config
    }
}
