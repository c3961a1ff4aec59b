//! Liveness of the breaker: what happens eventually, if time passes and callers keep calling.

use quorate::resilience::breaker::{Request, State};

use super::BreakerSpec;
use quorate_check::liveness::{Fairness, LeadsTo};
use quorate_check::world::{Action, ActionOf, World};

/// An open breaker eventually admits a probe.
pub const PROBES: &str = "an open breaker eventually half-opens";
/// A half-open breaker opens or closes, even if no probe is ever finished.
pub const DECIDES: &str = "a half-open breaker eventually opens or closes";

/// The number of callers in the liveness world.
pub(super) const CALLERS: usize = 3;

/// The liveness properties. Each also counts as met once every caller holds a token that it never
/// finishes. The breaker changes state only when it is called, and nobody is left to call it then.
pub(super) fn liveness_properties() -> Vec<LeadsTo<BreakerSpec>> {
    vec![
        LeadsTo {
            name: PROBES,
            from: |world| is_in_state(world, State::Open),
            to: |world| !is_in_state(world, State::Open) || all_callers_busy(world),
            allowed_forever: ticks_and_acquires,
        },
        LeadsTo {
            name: DECIDES,
            from: |world| is_in_state(world, State::HalfOpen),
            to: |world| !is_in_state(world, State::HalfOpen) || all_callers_busy(world),
            allowed_forever: ticks_and_acquires,
        },
    ]
}

/// We assume that the clock advances, and that a caller who can request admission again and again
/// eventually does (strong fairness).
pub(super) fn fairness(action: &ActionOf<BreakerSpec>) -> Fairness {
    match action {
        Action::Request(_, Request::Acquire { .. }, _) => Fairness::Strong,
        other => Fairness::default_for(other),
    }
}

/// The actions that a run may repeat for ever: clock ticks forward, and new calls. The properties must hold
/// even if no token is ever finished.
const fn ticks_and_acquires(action: &ActionOf<BreakerSpec>) -> bool {
    matches!(action, Action::Tick(_, 1..) | Action::Request(_, Request::Acquire { .. }, _))
}

fn is_in_state(world: &World<BreakerSpec>, state: State) -> bool {
    world.machines().all(|breaker| breaker.state() == state)
}

fn all_callers_busy(world: &World<BreakerSpec>) -> bool {
    world.history().calls.len() >= CALLERS
}
