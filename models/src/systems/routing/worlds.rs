//! The worlds of routing, each explored exhaustively, and the parameters of simulations.

use std::time::Duration;

use quorate::routing::balancer::Strategy;
use quorate::routing::{self, Endpoint, EndpointId};

use super::spec::{RoutingSpec, Subject};
use super::{balancer, flights, health};
use quorate_check::check::{Level, Protocol, by_level};
use quorate_check::simulate::{Rng, to_u32};
use quorate_check::world::Limits;

const TICK: Duration = Duration::from_nanos(1);
/// The unit of time in simulations.
const SIMULATED: Duration = Duration::from_millis(100);

/// The load balancer, with all of its worlds.
#[must_use]
#[cfg_attr(fuzzing, inline)]
pub fn balancer() -> Protocol {
    Protocol::new("balancer", "Mitzenmacher, The power of two choices in randomized load balancing, 1996")
        .world("updates", "endpoints leave and return while calls are in flight", |level| {
            let setup = balancer::Setup {
                updates: 3,
                ..calls(Strategy::SmoothWeights, by_level(level, 2, 3, 4), TICK)
            };
            world(Subject::Balancer(setup), 1)
        })
        .world("weights", "a period of weighted turns", |level| busy(Strategy::SmoothWeights, level))
        .world("least-connections", "calls end in any order", |level| busy(Strategy::LeastConnections, level))
        .world("affinity", "one hot key under bounded load", |level| busy(Strategy::Hash, level))
        .world("standby", "retries and failures leave the only primary", |level| {
            let mut setup = calls(Strategy::RoundRobin, by_level(level, 2, 3, 4), TICK);
            add_standbys(&mut setup);
            world(Subject::Balancer(setup), 0)
        })
        .world("last-resort", "retries reach an ejected endpoint, which fails or rejects them", |level| {
            let mut setup = calls(Strategy::RoundRobin, by_level(level, 3, 4, 5), TICK);
            add_late_retries(&mut setup);
            world(Subject::Balancer(setup), 0)
        })
        .world("first-choice", "the default strategy draws by weight", |_| {
            let mut setup = calls(Strategy::PeakEwma, 2, TICK);
            // Four uniform draws among three endpoints would happen to match the weights 2, 1 and 1.
            setup.sets[0][0].weight = 3;
            world(Subject::Balancer(setup), 0)
        })
        .world("attempts", "the attempts of one request overlap, at two balancers", |level| {
            world(Subject::Tried { attempts: by_level(level, 3, 4, 5) }, 0)
        })
        .standard("two-choices", "every pair of choices", |level| busy(Strategy::PeakEwma, level))
        .standard("random", "every choice", |level| busy(Strategy::Random, level))
        .world("slow-start", "endpoints return from failed checks, and warm up", |level| {
            let mut setup = balancer::Setup {
                checks: 2,
                ..calls(Strategy::SmoothWeights, by_level(level, 1, 2, 3), TICK)
            };
            setup.config.slow_start = 2 * TICK;
            world(Subject::Balancer(setup), by_level(level, 1, 2, 2))
        })
        .simulated(|dice| sampled(0, dice, SIMULATED))
}

/// Health checks, ejection, failover and the failure detector, with all of their worlds.
#[must_use]
#[cfg_attr(fuzzing, inline)]
pub fn health() -> Protocol {
    Protocol::new("health", "outlier detection and priorities as in Envoy; Hayashibara et al. 2004")
        .world("ceiling", "two primaries and a standby fail, and the set shrinks", |level| {
            world(Subject::Health(groups([1, 1, 1], &[0, 0, 1], TICK)), by_level(level, 1, 2, 4))
        })
        .world("failover", "a primary and a backup, with thresholds of two", |level| {
            world(
                Subject::Health(groups([2, 2, by_level(level, 1, 2, 2)], &[0, 1], TICK)),
                by_level(level, 2, 3, 5),
            )
        })
        .standard("degraded", "a group fails over while a part of it is healthy", |level| {
            let mut setup = groups([1, 1, 1], &[0, 0, 1], TICK);
            setup.config.min_healthy_percent = 100;
            world(Subject::Health(setup), by_level(level, 2, 2, 4))
        })
        .world("pauses", "the failure detector is paused, and its clock goes back", |level| {
            world(heartbeats(TICK), by_level(level, 7, 12, 16))
        })
        .simulated(|dice| sampled(1 + dice.below(2), dice, SIMULATED))
}

/// Cache flights, with all of their worlds.
#[must_use]
#[cfg_attr(fuzzing, inline)]
pub fn flights() -> Protocol {
    Protocol::new("flights", "Nishtala et al., Scaling Memcache at Facebook, 2013, section 3.2.1")
        .world("hand-over", "loaders are cancelled, fail and hang", |level| {
            let setup = flights::Setup { cancels: true, ..reads(3, by_level(level, 0, 1, 1), TICK) };
            world(Subject::Flights(setup), by_level(level, 1, 1, 2))
        })
        .world("invalidations", "invalidations race with loads and with a slow storage", |level| {
            world(Subject::Flights(reads(by_level(level, 2, 3, 3), 2, TICK)), by_level(level, 0, 0, 1))
        })
        .world("late-reader", "a flight reads an entry that is about to be removed", |level| {
            world(Subject::Flights(reads(by_level(level, 3, 4, 4), 1, TICK)), by_level(level, 0, 0, 1))
        })
        .world("failed-refresh", "a refresh fails, and the next one follows", |level| {
            let setup = reads(by_level(level, 3, 3, 4), 0, TICK);
            let setup = flights::Setup { cancels: true, refreshes: true, refresh_pause: TICK, ..setup };
            world(Subject::Flights(setup), by_level(level, 1, 2, 2))
        })
        .world("all-faults", "two keys with refreshes, cancellations and timeouts", |level| {
            let setup = reads(by_level(level, 2, 2, 3), 1, TICK);
            let setup = flights::Setup { keys: 2, cancels: true, refreshes: true, ..setup };
            world(Subject::Flights(setup), by_level(level, 1, 2, 1))
        })
        .simulated(|dice| sampled(3, dice, SIMULATED))
}

/// A world without crashes: nothing is durable, so a restarted machine equals a new one.
fn world(subject: Subject, ticks: u64) -> (RoutingSpec, Limits) {
    (
        RoutingSpec { subject, unit: TICK },
        Limits { crashes: Some(0), ticks: Some(ticks), ..Limits::default() },
    )
}

fn busy(strategy: Strategy, level: Level) -> (RoutingSpec, Limits) {
    world(Subject::Balancer(calls(strategy, by_level(level, 3, 4, 5), TICK)), 0)
}

fn calls(strategy: Strategy, picks: u64, unit: Duration) -> balancer::Setup {
    let mut config = routing::balancer::Config::default();
    (config.strategy, config.max_in_flight, config.max_load_percent) = (strategy, 4, Some(100));
    config.set_half_life(unit);
    config.set_failure_latency(unit);
    config.hang_after = Some(unit);
    config.health = groups([1, 1, 1], &[], unit).config;
    let all = [("a", 2), ("b", 1), ("c", 1)].map(|(name, weight)| Endpoint::new(name).weight(weight));
    balancer::Setup {
        config,
        sets: vec![all.to_vec(), all[1..].to_vec()],
        picks,
        updates: 2,
        checks: 0,
        has_late_retries: false,
    }
}

fn add_late_retries(setup: &mut balancer::Setup) {
    setup.has_late_retries = true;
    // The history has no clock, so it could not tell which cancelled calls count as failed.
    setup.config.hang_after = None;
}

/// Only `a` remains a primary.
fn add_standbys(setup: &mut balancer::Setup) {
    for endpoint in setup.sets.iter_mut().flatten() {
        endpoint.priority = match &*endpoint.name {
            "a" => 0,
            "b" => 1,
            _ => 2,
        };
    }
}

fn groups(thresholds: [u32; 3], priorities: &[u8], unit: Duration) -> health::Setup {
    let mut config = routing::health::Config::default();
    [config.rise, config.fall, config.eject_after] = thresholds;
    (config.ejection_time, config.max_ejection_time, config.failback_delay) = (unit, 2 * unit, unit);
    let all: Vec<_> = (0..).map(EndpointId).zip(priorities.iter().copied()).collect();
    health::Setup {
        config,
        sets: vec![all.clone(), all.iter().take(1).copied().collect(), all.into_iter().skip(1).collect()],
    }
}

fn heartbeats(unit: Duration) -> Subject {
    let mut config = routing::detector::Config::default();
    (config.heartbeat_interval, config.threshold) = (2 * unit, 1);
    Subject::Detector(config)
}

fn reads(reads: u64, invalidations: u64, unit: Duration) -> flights::Setup {
    let mut config = routing::flights::Config::default();
    config.load_timeout = unit;
    flights::Setup {
        config,
        keys: 1,
        reads,
        invalidations,
        cancels: false,
        refreshes: false,
        refresh_pause: Duration::ZERO,
    }
}

/// The balancer (0), health (1), the detector (2) or flights, with random parameters and without budgets.
pub(super) fn sampled(machine: u64, dice: &mut Rng, unit: Duration) -> RoutingSpec {
    use Strategy::{Hash, LeastConnections, PeakEwma, Random, RoundRobin, SmoothWeights};
    let subject = match machine {
        0 => {
            let strategies =
                [RoundRobin, SmoothWeights, SmoothWeights, Random, LeastConnections, PeakEwma, Hash];
            let mut setup = calls(dice.pick(&strategies).copied().unwrap_or_default(), u64::MAX, unit);
            setup.config.slow_start = unit * 20 * u32::from(dice.per_mille(300));
            if dice.per_mille(200) {
                add_standbys(&mut setup);
            }
            if dice.per_mille(700) {
                (setup.updates, setup.checks) = (u64::MAX, u64::MAX);
                setup.sets.push(Vec::new());
            }
            if dice.per_mille(300) {
                add_late_retries(&mut setup);
            }
            Subject::Balancer(setup)
        }
        1 => {
            let mut setup = groups([(); 3].map(|()| to_u32(dice.between(1, 3))), &[0, 0, 0, 1, 1], unit * 4);
            setup.config.min_healthy_percent = if dice.per_mille(500) { 0 } else { 60 };
            Subject::Health(setup)
        }
        2 => heartbeats(unit / 4 + TICK),
        _ => {
            let setup = reads(u64::MAX, u64::MAX, unit * to_u32(dice.between(1, 20)));
            Subject::Flights(flights::Setup {
                keys: 2,
                cancels: dice.per_mille(500),
                refreshes: dice.per_mille(500),
                refresh_pause: unit * 5,
                ..setup
            })
        }
    };
    RoutingSpec { subject, unit }
}
