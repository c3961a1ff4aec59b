//! Deterministic simulation of a policy: any choice of parts, more callers, and a clock that drifts and is set.

use std::time::Duration;

use quorate::id::{NodeId, RequestId};
use quorate::resilience::breaker::{Mode, State};
use quorate::resilience::policy::{Config, Notice, Request};
use quorate::resilience::rate_limit::Quota;
use quorate::resilience::retry::{Attempt, Budget};
use quorate::resilience::{Outcome, Ratio, bulkhead};
use quorate::time::Delay;
use quorate_check::simulate::{FaultModel, Rng, Simulated, to_u32};
use quorate_check::spec::Spec;
use quorate_check::world::World;

use super::{PolicySpec, small_breaker};

impl PolicySpec {
    pub(super) fn sampled(dice: &mut Rng) -> Self {
        Self::drawn(Duration::from_millis(dice.log_uniform(10, 10_000)), |most| {
            to_u32(dice.between(0, most.into()))
        })
    }

    /// Generates a random configuration. `draw(most)` returns a number from 0 to `most`. A part is left out
    /// if the size picked for it is 0.
    pub(super) fn drawn(unit: Duration, mut draw: impl FnMut(u32) -> u32) -> Self {
        let bulkhead = bulkhead::Config { max_calls: 1 + draw(3), max_waiting: draw(4) };
        let config = Config {
            breaker: Some(small_breaker(2 * draw(3), bulkhead.max_calls, unit)).filter(|it| it.window > 0),
            budget: Ratio::new(draw(4), 5).ok().map(|share| Budget::new(share, draw(3))),
            bulkhead,
            quota: Quota::new(1 + draw(3), 2 * unit, draw(3)).ok(),
        };
        Self { config, callers: 10, unit, operator: draw(3) == 3, sheds: draw(2) == 2, pauses: draw(3) == 3 }
    }
}

impl Simulated for PolicySpec {
    fn detection_time(&self) -> Duration {
        self.unit
    }

    /// Only the clock has faults. Like a breaker, a policy has no peers and no durable state.
    fn fault_model(&self) -> FaultModel {
        FaultModel { down_max: 0, paused_max: 0, network: false, clock_back: true, ..FaultModel::default() }
    }

    fn next_request(&self, world: &World<Self>, serial: u64, dice: &mut Rng) -> Option<(NodeId, Request)> {
        let mut requests = Vec::new();
        self.requests(world, NodeId(0), &mut requests);
        let mut request = dice.pick(&requests)?.clone();
        if let Request::Acquire { id, .. } = &mut request {
            *id = RequestId(serial);
        }
        Some((NodeId(0), request))
    }

    fn request_number(&self, request: &Request) -> Option<u64> {
        if let Request::Acquire { id, .. } = request { Some(id.0) } else { None }
    }

    fn answered_number(&self, notice: &Notice) -> Option<u64> {
        match notice {
            Notice::Admitted { id, .. } | Notice::Queued { id, .. } | Notice::Refused { id, .. } => {
                Some(id.0)
            }
            _ => None,
        }
    }

    fn timer_delay(&self, (): ()) -> Delay {
        Delay::exactly(self.unit)
    }

    /// The next request of the recovery phase, in which the service is healthy: finishes the held tokens with
    /// a success, restores the normal mode, and then starts a new call.
    fn probe(&self, world: &World<Self>, serial: u64) -> Option<(NodeId, Request)> {
        let forced = world.machines().filter_map(|it| it.breaker()).any(|it| it.mode() != Mode::Normal);
        let request = match world.history().tokens().next() {
            Some(token) => Request::Finish { token: token.clone(), outcome: Outcome::Succeeded },
            None if forced => Request::SetMode(Mode::Normal),
            None => {
                Request::Acquire { id: RequestId(serial), attempt: Attempt::First, max_wait: Duration::ZERO }
            }
        };
        Some((NodeId(0), request))
    }

    fn is_settled(&self, world: &World<Self>) -> bool {
        world.machines().all(|policy| {
            policy.outstanding().count() == 0 && policy.breaker().is_none_or(|it| it.state() == State::Closed)
        })
    }

    fn heals_within(&self) -> Duration {
        self.unit * 200
    }
}
