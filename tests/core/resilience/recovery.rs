//! How soon a breaker admits calls again: decided rounds, and announced outages.

use std::time::Duration;

use proptest::prelude::*;
use quorate::resilience::breaker::{Breaker, Change, Config, SlowCalls, State};
use quorate::resilience::{Outcome, Ratio};
use quorate::time::{Delay, Time};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

fn call(breaker: &mut Breaker, outcome: Outcome, pause: Option<Duration>, now: Time) -> Option<Change> {
    let token = breaker.acquire(now, |_| 0).unwrap();
    if let Some(pause) = pause {
        breaker.limit_open_time(&token, pause);
    }
    breaker.finish(token, outcome, now, |_| 0).unwrap()
}

/// A breaker that opens after these consecutive failures, for exactly a minute.
fn for_a_minute(failures: u32) -> Config {
    let mut config = Config::consecutive(failures);
    config.open_for = Delay::exactly(MINUTE);
    config
}

#[test]
fn a_round_closes_once_it_cannot_fail() {
    let slow = SlowCalls { after: SECOND, threshold: Ratio::new(1, 5).unwrap() };
    for (slow, successes) in [(None, 6), (Some(slow), 9)] {
        let mut config = for_a_minute(1);
        config.slow = slow;
        let mut breaker = Breaker::new(config).unwrap();
        call(&mut breaker, Outcome::Failed, None, Time::ZERO);
        let now = Time::ZERO.after(MINUTE);
        let _long_probe = breaker.acquire(now, |_| 0).unwrap();
        for _ in 0..successes {
            assert_eq!(breaker.state(), State::HalfOpen);
            call(&mut breaker, Outcome::Succeeded, None, now);
        }
        assert_eq!(breaker.state(), State::Closed);
    }
}

/// The release 0423ce6b wrote these bytes, after nine of ten probes had succeeded.
#[cfg(feature = "wire")]
#[test]
fn a_stored_round_that_is_decided_decodes_and_closes() {
    let stored = [
        1, 0, 1, 1, 1, 0, 60, 0, 60, 0, 0, 10, 10, 1, 2, 60, 1, 128, 8, 2, 0, 2, 9, 0, 0, 0, 0, 0, 0, 0, 10,
        0, 0,
    ];
    let mut breaker: Breaker = postcard::from_bytes(&stored).unwrap();
    assert_eq!((breaker.state(), breaker.calls()), (State::HalfOpen, 9));
    assert_eq!(postcard::to_vec(&breaker).unwrap(), stored);
    assert_eq!(call(&mut breaker, Outcome::Failed, None, Time::ZERO.after(MINUTE)), Some(Change::Closed));
}

#[test]
fn an_announced_outage_limits_only_its_own_rounds() {
    let mut config = for_a_minute(1);
    config.probes = 1;
    config.max_open_for = Some(60 * MINUTE);
    let mut breaker = Breaker::new(config).unwrap();
    let mut now = Time::ZERO;
    let late = breaker.acquire(now, |_| 0).unwrap();
    for (pause, wait) in [(Some(SECOND), SECOND), (Some(2 * SECOND), 2 * SECOND), (None, 2 * MINUTE)] {
        assert_eq!(call(&mut breaker, Outcome::Failed, pause, now), Some(Change::Opened { wait }));
        now = now.after(wait);
        breaker.poll(now, |_| 0);
        breaker.limit_open_time(&late, SECOND);
    }
}

#[test]
fn a_pause_leaves_a_window_that_is_full_of_successes() {
    let mut breaker = Breaker::new(for_a_minute(1)).unwrap();
    call(&mut breaker, Outcome::Succeeded, None, Time::ZERO);
    call(&mut breaker, Outcome::Ignored, Some(SECOND), Time::ZERO);
    call(&mut breaker, Outcome::Succeeded, None, Time::ZERO);
    assert_eq!(call(&mut breaker, Outcome::Failed, None, Time::ZERO), Some(Change::Opened { wait: MINUTE }));
}

proptest! {
    #[test]
    fn the_latest_pause_in_the_window_limits_the_open_time(
        window in 1..8_usize,
        calls in prop::collection::vec((prop::bool::weighted(0.3), prop::option::weighted(0.3, 1..90_u32)), 0..60),
    ) {
        let mut config = for_a_minute(window.try_into().unwrap());
        config.threshold = Ratio::HALF;
        let mut breaker = Breaker::new(config).unwrap();
        let mut pauses = Vec::new();
        for (has_failed, seconds) in calls {
            let pause = seconds.filter(|_| has_failed).map(|seconds| seconds * SECOND);
            pauses.push(pause);
            let outcome = if has_failed { Outcome::Failed } else { Outcome::Succeeded };
            if let Some(change) = call(&mut breaker, outcome, pause, Time::ZERO) {
                let latest = pauses.iter().rev().take(window).find_map(|pause| *pause);
                prop_assert_eq!(change, Change::Opened { wait: latest.unwrap_or(MINUTE).min(MINUTE) });
                break;
            }
        }
    }
}

#[test]
fn an_announced_outage_keeps_the_jitter() {
    let pause = SECOND / 2;
    let waits = [0, u32::MAX].map(|drawn| {
        let mut breaker = Breaker::new(Config::consecutive(1)).unwrap();
        let token = breaker.acquire(Time::ZERO, |_| 0).unwrap();
        breaker.limit_open_time(&token, pause);
        breaker.finish(token, Outcome::Failed, Time::ZERO, |upto| drawn.min(upto - 1)).unwrap()
    });
    assert_eq!(waits, [pause * 3 / 5, pause].map(|wait| Some(Change::Opened { wait })));
}
