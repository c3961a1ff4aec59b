//! Model checking of admission control: a policy with all its parts as one machine, and the attempts of one call.
//!
//! Callers request admission, with or without a willingness to wait. They finish their calls at any moment,
//! with any outcome, and sometimes twice. The timer may fire at any time, and the clock steps forward and
//! back. The number of these actions is unlimited. The search is still finite because tokens and times are
//! made relative, as in `breaker.rs`.
//!
//! The breaker's own logic is checked in `breaker.rs`. Here we only check that the policy uses it correctly:
//! the ghost state feeds a second breaker exactly the calls that run, and the policy's breaker must equal
//! that one.
//!
//! Most worlds leave out the parts that they do not need, to keep the search small:
//! - `queue`: calls wait for the bulkhead while the breaker opens and closes.
//! - `overflow`: the queue fills up, so further calls must be refused.
//! - `rates`: the retry budget and the rate limit are charged together or not at all.
//! - `operator`: the breaker's mode and the quota change while calls run and wait.
//! - `shedding`: a call that is shed must consume nothing, and must leave its turn to the next.
//! - `pauses`: no call may start during a pause, and extending one lease must not affect another.
//! - `stack`: all parts together, to catch interactions that the other worlds leave out.
//! - `hedged` and `at-most-once`: the retries and hedges of a single call (`call.rs`).

// | file | concern |
// |---|---|
// | `spec.rs` | the policy in a world: callers, operator, clock, canonical form, coverage |
// | `history.rs` | what callers know, the accounts of each part, and the safety properties |
// | `shedding.rs` | the policy with rules for load shedding and pauses |
// | `call.rs` | retries, hedges and the deadline of one call |
// | `simulation.rs`, `fuzz.rs` | long runs from a seed, and from bytes |

mod call;
pub mod fuzz;
mod history;
mod shedding;
mod simulation;
mod spec;

use std::time::Duration;

use quorate::resilience::policy::Config;
use quorate::resilience::rate_limit::Quota;
use quorate::resilience::retry::Budget;
use quorate::resilience::{Ratio, breaker, bulkhead};
use quorate::time::Delay;
use quorate_check::check::{Level, Protocol, by_level};
use quorate_check::world::Limits;

use call::CallSpec;
use spec::PolicySpec;

/// The policy with all of its worlds.
#[must_use]
#[cfg_attr(fuzzing, inline)]
pub fn protocol() -> Protocol {
    let call = |idempotent| {
        move |level| {
            let spec = CallSpec::new(idempotent, by_level(level, 2, 3, 4), by_level(level, 5, 7, 9));
            (spec, Limits { ticks: Some(by_level(level, 7, 10, 13)), ..uncrashed() })
        }
    };
    Protocol::new(
        "policy",
        "Nygard, Release It!, 2007; ITU-T I.371; Dean and Barroso, The Tail at Scale, 2013",
    )
    .world("queue", "a breaker and a bulkhead", |level| {
        world(level, |it| (it.config.budget, it.config.quota) = (None, None))
    })
    .world("overflow", "more callers than the bulkhead and its queue hold", |level| {
        world(level, |it| {
            it.config.budget = None;
            it.config.quota = None;
            it.config.bulkhead = bulkhead::Config { max_calls: 1, max_waiting: 1 };
            it.config.breaker = Some(small_breaker(1, 1, TICK));
        })
    })
    .world("rates", "a retry budget, a bulkhead and a rate limit", |level| {
        world(level, |it| it.config.breaker = None)
    })
    .world("operator", "all parts, while the mode and the quota change", |level| {
        world(level, |it| {
            (it.callers, it.operator) = (by_level(level, 2, 3, 4), true);
            it.config.bulkhead = bulkhead::Config { max_calls: 1, max_waiting: by_level(level, 1, 1, 2) };
            it.config.breaker = Some(small_breaker(1, 1, TICK));
            it.config.budget = Some(Budget::new(Ratio::ALL, 1));
            it.config.quota = Quota::new(1, TICK, 1).ok();
        })
    })
    .world("shedding", "a breaker, a bulkhead and a rate limit, while late calls are shed", |level| {
        world(level, |it| {
            (it.sheds, it.config.budget) = (true, None);
            it.config.bulkhead = bulkhead::Config { max_calls: 1, max_waiting: 3 };
            it.config.breaker = Some(small_breaker(1, 1, TICK));
            // A call has *rivals* only if two more calls wait behind it. With a smaller burst, the rate limit
            // would refuse the second one instead of queueing it.
            it.config.quota = Quota::new(1, TICK, 2).ok();
        })
    })
    .world("pauses", "each failure pauses all calls, and leases are extended", |level| {
        world(level, |it| {
            it.pauses = true;
            it.callers = by_level(level, 2, 3, 4);
            it.config.budget = None;
            it.config.breaker = Some(small_breaker(2, 2, TICK));
            it.config.quota = Quota::new(1, TICK, 2).ok();
        })
    })
    .standard("stack", "all parts", |level| {
        world(level, |it| {
            it.config.budget = Some(Budget::new(Ratio::HALF, 1));
            it.config.quota = Quota::new(1, TICK, 2).ok();
        })
    })
    .world("hedged", "the attempts of an idempotent call", call(true))
    .world("at-most-once", "the attempts of a call that is not idempotent", call(false))
    .simulated(PolicySpec::sampled)
}

/// One step of the clock.
const TICK: Duration = Duration::from_nanos(1);

/// Limits without crashes. Nothing is durable, so a restarted machine would just equal a new one.
fn uncrashed() -> Limits {
    Limits { crashes: Some(0), ..Limits::default() }
}

/// Builds a world from the default policy, which has all parts, 4 or 5 callers, 2 concurrent calls and a
/// window of 4. `change` then adapts it.
fn world(level: Level, change: impl FnOnce(&mut PolicySpec)) -> (PolicySpec, Limits) {
    let config = Config {
        breaker: Some(small_breaker(4, 2, TICK)),
        budget: Ratio::new(3, 5).ok().map(|share| Budget::new(share, 1)),
        bulkhead: bulkhead::Config { max_calls: 2, max_waiting: 2 },
        quota: Quota::new(1, 2 * TICK, 2).ok(),
    };
    let mut spec = PolicySpec {
        config,
        callers: by_level(level, 4, 4, 5),
        unit: TICK,
        operator: false,
        sheds: false,
        pauses: false,
    };
    change(&mut spec);
    (spec, uncrashed())
}

/// A breaker that stays open for one `unit`, and whose leases last two. It allows `places` calls in flight. A
/// half-open round has that many probes, one at a time.
fn small_breaker(window: u32, places: u32, unit: Duration) -> breaker::Config {
    let mut config = breaker::Config::default();
    (config.window, config.min_calls) = (window, window.min(2));
    (config.probes, config.probes_in_flight, config.max_in_flight) = (places, 1, places);
    (config.open_for, config.lease) = (Delay::exactly(unit), 2 * unit);
    config
}
