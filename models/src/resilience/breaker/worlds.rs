//! The worlds of the breaker. Each is one small configuration, which is explored completely, with no limit on
//! the number of calls or clock steps.

use quorate::resilience::breaker::{Config, Ratio, SlowCalls};
use quorate::time::Delay;

use super::spec::nanos;
use super::{BreakerSpec, liveness};
use quorate_check::check::{Level, Protocol, by_level};
use quorate_check::world::Limits;

/// The breaker with all of its worlds.
#[must_use]
#[cfg_attr(fuzzing, inline)]
pub fn protocol() -> Protocol {
    let source =
        "Nygard, Release It!, 2007, \"Circuit Breaker\"; windows and half-open rounds as in resilience4j";
    Protocol::new("breaker", source)
        .world("one-probe", "one probe at a time, any failure reopens", uncrashed(one_probe))
        .standard(
            "two-probes",
            "two probes at once, of which both must fail to reopen",
            uncrashed(two_probes),
        )
        .world("round", "rounds of more probes than may be in flight", uncrashed(round))
        .standard("long-lease", "leases that outlast the open time", uncrashed(long_lease))
        .standard("long-wait", "an open time that outlasts leases, drawn from a range", uncrashed(long_wait))
        .liveness("settles", "a breaker that nobody reports to, while time passes", uncrashed(settles))
        .world("window", "a larger window with another threshold, and few callers", uncrashed(window))
        .standard("two-places", "four callers at two places, and a window of four", uncrashed(two_places))
        .world("slow", "slow calls in a time-based window", uncrashed(slow))
        .world("modes", "an operator changes the mode, and the open time backs off", uncrashed(modes))
        .simulated(BreakerSpec::sampled)
}

/// A world without crashes: nothing is durable, so a restarted breaker equals a new one.
pub(crate) fn uncrashed(setup: fn(Level) -> BreakerSpec) -> impl Fn(Level) -> (BreakerSpec, Limits) {
    move |level| (setup(level), Limits { crashes: Some(0), ..Limits::default() })
}

/// This ratio, or one half if it is invalid.
fn ratio(numerator: u32, denominator: u32) -> Ratio {
    Ratio::new(numerator, denominator).unwrap_or(Ratio::HALF)
}

/// Sets the range of the open time (`min` to `max`) and the length of a lease, all in nanoseconds.
fn times(config: &mut Config, min: u64, max: u64, lease: u64) {
    config.open_for = Delay::between(nanos(min), nanos(max));
    config.lease = nanos(lease);
}

/// The basic cycle of closed, open and half-open. Only one probe may run at a time, so the other callers
/// compete for that slot, and hold tokens from earlier generations.
fn one_probe(level: Level) -> BreakerSpec {
    BreakerSpec { callers: by_level(level, 4, 4, 5), ..BreakerSpec::new() }
        .configured(|config| times(config, 1, by_level(level, 1, 2, 2), by_level(level, 2, 2, 3)))
}

/// Two probes run concurrently, and one failure does not decide the round. So a round must survive a probe
/// that fails or whose lease expires.
fn two_probes(level: Level) -> BreakerSpec {
    BreakerSpec { callers: by_level(level, 4, 4, 5), ..BreakerSpec::new() }.configured(|config| {
        config.window = by_level(level, 2, 3, 4);
        config.probes_in_flight = 2;
        config.probe_threshold = ratio(1, 1);
        times(config, 1, 2, by_level(level, 2, 2, 3));
    })
}

/// A half-open round needs more probes than may be in flight, so slots are reused within a round, and the
/// round can be decided early.
fn round(level: Level) -> BreakerSpec {
    BreakerSpec::new().configured(|config| {
        (config.window, config.min_calls) = (1, 1);
        (config.probes, config.probes_in_flight) = (by_level(level, 4, 5, 6), by_level(level, 2, 3, 3));
        config.probe_threshold = ratio(1, 2);
        times(config, 1, 1, by_level(level, 2, 2, 3));
    })
}

/// Leases outlast the open time, so a call from before the breaker opened can still be within its lease when
/// the probes start. It must not count as a probe.
fn long_lease(level: Level) -> BreakerSpec {
    BreakerSpec { callers: by_level(level, 3, 4, 4), ..BreakerSpec::new() }.configured(|config| {
        config.max_in_flight = by_level(level, 2, 2, 3);
        times(config, 1, 1, by_level(level, 4, 5, 5));
    })
}

/// The opposite of `long_lease`: the open time is longer than a lease, and jitter picks it from a wider
/// range. The breaker must stay open for exactly the time that it picked.
fn long_wait(level: Level) -> BreakerSpec {
    BreakerSpec { callers: by_level(level, 3, 4, 4), ..BreakerSpec::new() }.configured(|config| {
        config.max_in_flight = 2;
        times(config, 2, by_level(level, 4, 5, 6), 1);
    })
}

/// A larger window and a threshold of two thirds, to check that old outcomes slide out and that the failure
/// rate is compared exactly. Few callers keep the search small.
pub(crate) fn window(level: Level) -> BreakerSpec {
    BreakerSpec { callers: by_level(level, 2, 2, 3), ..BreakerSpec::new() }.configured(|config| {
        (config.window, config.min_calls) = (by_level(level, 6, 8, 10), by_level(level, 4, 5, 6));
        config.threshold = ratio(2, 3);
        config.max_in_flight = 2;
        (config.probes, config.probes_in_flight) = (1, 1);
        times(config, 1, 1, 1);
    })
}

/// Twice as many callers as `max_in_flight`, so the breaker is often full while outcomes fill a window of
/// four.
fn two_places(level: Level) -> BreakerSpec {
    BreakerSpec::new().configured(|config| {
        (config.window, config.max_in_flight, config.probes_in_flight) = (4, 2, 2);
        times(config, 1, 1, by_level(level, 2, 2, 3));
    })
}

/// Outcomes leave the window by age, and slow calls can open the breaker even if they succeed.
fn slow(level: Level) -> BreakerSpec {
    BreakerSpec { callers: by_level(level, 2, 3, 4), ..BreakerSpec::new() }.configured(|config| {
        (config.window, config.max_in_flight) = (by_level(level, 2, 3, 4), 2);
        config.max_age = Some(nanos(2));
        config.slow = Some(SlowCalls { after: nanos(1), threshold: Ratio::ALL });
        times(config, 1, 1, 2);
    })
}

/// An operator switches between all modes at any moment, and the open time doubles after a failed round.
fn modes(level: Level) -> BreakerSpec {
    BreakerSpec { callers: by_level(level, 2, 3, 4), modes: true, ..BreakerSpec::new() }.configured(
        |config| {
            (config.window, config.max_in_flight) = (2, by_level(level, 1, 2, 2));
            config.max_open_for = Some(nanos(3));
            times(config, 1, 1, 1);
        },
    )
}

/// The liveness world: the breaker must leave the open and half-open states even if callers never report an
/// outcome.
fn settles(level: Level) -> BreakerSpec {
    BreakerSpec { callers: liveness::CALLERS, ..BreakerSpec::new() }.configured(|config| {
        (config.window, config.max_in_flight) = (2, 2);
        times(config, 1, 1, by_level(level, 1, 2, 2));
    })
}
