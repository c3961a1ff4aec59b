//! The worlds of request-response, each explored exhaustively.

use quorate::id::NodeId;
use quorate::rpc::Timer::{Deadline, Retry, Sweep};

use super::RpcSpec;
use quorate_check::check::{Level, Protocol, by_level};
use quorate_check::world::Limits;

/// Request-response, with all of its worlds.
#[must_use]
#[cfg_attr(fuzzing, inline)]
pub fn protocol() -> Protocol {
    Protocol::new("rpc", "Birrell and Nelson, Implementing remote procedure calls, 1984")
        .world("restarts", "callers and callees restart between copies of a message", restarts)
        .world("all-faults", "one call with retries, a deadline and forgotten sessions", all_faults)
        .world("cancels", "cancellations overtake calls, answers and each other", cancels)
        .world("full-tables", "two callers compete for one place", full_tables)
        .liveness("answers", "lost messages and a restart", answers)
        .simulated(RpcSpec::sampled)
}

fn restarts(level: Level) -> (RpcSpec, Limits) {
    (RpcSpec::new(2), Limits::faults(by_level(level, 2, 3, 3), by_level(level, 1, 2, 3), 2))
}

fn all_faults(level: Level) -> (RpcSpec, Limits) {
    let timers = vec![Deadline, Retry, Sweep];
    let spec = RpcSpec {
        cancels: by_level(level, 0, 1, 1) == 1,
        has_clocks: true,
        timers,
        sessions: by_level(level, 1, 1, 2),
        ..RpcSpec::new(1)
    };
    (spec, Limits { ticks: Some(1), ..Limits::faults(2, 1, 1) })
}

fn cancels(level: Level) -> (RpcSpec, Limits) {
    (
        RpcSpec { cancels: true, ..RpcSpec::new(by_level(level, 2, 3, 3)) },
        Limits::faults(3, 0, by_level(level, 1, 1, 2)),
    )
}

fn full_tables(level: Level) -> (RpcSpec, Limits) {
    let mut spec = RpcSpec::new(by_level(level, 2, 3, 4))
        .configured(|config| (config.max_calls, config.max_running) = (1, 1));
    spec.configs.extend_from_within(..1);
    spec.routes.push((NodeId(2), NodeId(1)));
    (spec, Limits::faults(by_level(level, 2, 3, 3), 0, 1))
}

/// One call: a step that sends two could be withheld for ever by the bound on messages in flight.
fn answers(level: Level) -> (RpcSpec, Limits) {
    let limits = Limits::faults(by_level(level, 2, 3, 3), by_level(level, 1, 1, 2), by_level(level, 0, 1, 1));
    (RpcSpec { timers: vec![Retry], ..RpcSpec::new(1) }, limits)
}
