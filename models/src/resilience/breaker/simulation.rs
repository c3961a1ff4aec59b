//! Deterministic simulation of the breaker: long runs with realistic times, a clock that drifts and is set, and
//! a service that alternates between healthy and failing periods.

use std::time::Duration;

use quorate::id::{NodeId, RequestId};
use quorate::machine::Never;
use quorate::resilience::breaker::{Mode, Notice, Outcome, Ratio, Request, SlowCalls, State};
use quorate::time::Delay;

use super::BreakerSpec;
use super::spec::MODES;
use quorate_check::simulate::{FaultModel, Rng, Simulated};
use quorate_check::world::World;

/// The length of a healthy or failing period, in multiples of the detection time.
const FAILURE_PERIOD_PACES: u128 = 16;

impl BreakerSpec {
    /// The protocol with parameters drawn for one run, such as the number of nodes, optional features and small limits.
    pub fn sampled(dice: &mut Rng) -> Self {
        let number = |of: u64| u32::try_from(of).unwrap_or(1);
        let share = |dice: &mut Rng| {
            let shares = [(1, 10), (1, 4), (1, 2), (2, 3), (1, 1)];
            let (numerator, denominator) = dice.pick(&shares).copied().unwrap_or((1, 2));
            Ratio::new(numerator, denominator).unwrap_or(Ratio::HALF)
        };
        let window = dice.log_uniform(1, 64);
        let min_calls = dice.between(1, window);
        let max_in_flight = dice.between(1, 8);
        let probes = dice.between(1, 8);
        let (open_ms, stretch) = (dice.log_uniform(10, 60_000), dice.between(0, 2));
        let open = Duration::from_millis(open_ms);
        let lease = Duration::from_millis(dice.log_uniform(open_ms / 8, open_ms * 4));
        let (threshold, probe_threshold) = (share(dice), share(dice));
        let probes_in_flight = dice.between(1, max_in_flight);
        let callers = usize::try_from(dice.between(1, 10)).unwrap_or(1);
        Self { callers, modes: dice.per_mille(250), ..Self::new() }.configured(|config| {
            config.max_age = dice.per_mille(300).then_some(lease * 2);
            config.slow =
                dice.per_mille(300).then_some(SlowCalls { after: lease * 3 / 4, threshold: share(dice) });
            config.max_open_for = dice.per_mille(300).then_some(open * 7);
            (config.window, config.min_calls) = (number(window), number(min_calls));
            (config.threshold, config.probe_threshold) = (threshold, probe_threshold);
            config.open_for = Delay::between(open, open * number(1 + stretch));
            (config.probes, config.probes_in_flight) = (number(probes), number(probes_in_flight));
            (config.lease, config.max_in_flight) = (lease, number(max_in_flight));
        })
    }
}

impl Simulated for BreakerSpec {
    /// The simulator also paces its recovery probes by this time. So keep it within the lease and the
    /// slow-call threshold, or healthy calls would count as failed or slow.
    fn detection_time(&self) -> Duration {
        self.config.open_for.min.min(self.config.slow.map_or(self.config.lease, |slow| slow.after))
    }

    /// Only the clock has faults, and it may do anything. The other faults would add nothing: a breaker has
    /// no peers, a restarted one equals a new one, and a pause looks like a jump of the clock.
    fn fault_model(&self) -> FaultModel {
        FaultModel { down_max: 0, paused_max: 0, network: false, clock_back: true, ..FaultModel::default() }
    }

    /// An idle caller calls, or a caller finishes its token, mostly with an outcome typical for the period.
    /// Sometimes a token is finished a second time, or one that was never issued.
    fn next_request(&self, world: &World<Self>, serial: u64, dice: &mut Rng) -> Option<(NodeId, Request)> {
        let (id, history) = (NodeId(0), world.history());
        let node = world.node(id)?;
        if self.modes && dice.per_mille(20) {
            return Some((id, Request::SetMode(*dice.pick(&MODES)?)));
        }
        let pace = self.detection_time().as_nanos().max(1);
        let bad = u128::from(node.now.0) / (pace * FAILURE_PERIOD_PACES) % 2 == 1;
        let outcome = match dice.below(20) {
            0 => Outcome::Ignored,
            1 => Outcome::Cancelled,
            _ if dice.per_mille(if bad { 800 } else { 30 }) => Outcome::Failed,
            _ => Outcome::Succeeded,
        };
        let token = match dice.below(40) {
            0 => history.last_finished.clone(),
            1 => node.machine.clone().acquire(node.now, |_| 0).ok(),
            _ if history.calls.len() < self.callers && dice.per_mille(500) => None,
            _ => dice.pick(&history.calls).map(|call| call.token.clone()),
        };
        let request = match token {
            Some(token) => Request::Finish { token, outcome },
            None => Request::Acquire { id: RequestId(serial) },
        };
        Some((id, request))
    }

    /// Adapts a recorded request to the current state: if no caller holds the token that it finishes,
    /// substitutes one that is held, preferably an outstanding one.
    fn request_like(&self, world: &World<Self>, request: &Request) -> Request {
        let history = world.history();
        match request {
            Request::Finish { token, outcome } if !history.calls.iter().any(|call| call.token == *token) => {
                let held = history.calls.iter().rev().max_by_key(|call| call.since.is_some());
                let token = held.map_or(token, |call| &call.token).clone();
                Request::Finish { token, outcome: *outcome }
            }
            _ => request.clone(),
        }
    }

    fn request_number(&self, request: &Request) -> Option<u64> {
        match request {
            Request::Acquire { id } => Some(id.0),
            Request::Finish { .. } | Request::SetMode(_) => None,
        }
    }

    fn answered_number(&self, notice: &Notice) -> Option<u64> {
        match notice {
            Notice::Admitted { id, .. } | Notice::Refused { id, .. } => Some(id.0),
            _ => None,
        }
    }

    fn timer_delay(&self, timer: Never) -> Delay {
        match timer {}
    }

    /// The next request of the recovery phase, in which the service is healthy: restores the normal mode,
    /// finishes the held tokens with a success, and then starts a new call.
    fn probe(&self, world: &World<Self>, serial: u64) -> Option<(NodeId, Request)> {
        let request = match world.history().calls.first() {
            _ if world.history().mode != Mode::Normal => Request::SetMode(Mode::Normal),
            Some(call) => Request::Finish { token: call.token.clone(), outcome: Outcome::Succeeded },
            None => Request::Acquire { id: RequestId(serial) },
        };
        Some((NodeId(0), request))
    }

    /// The breaker is closed, and all tokens are finished.
    fn is_settled(&self, world: &World<Self>) -> bool {
        world.history().calls.is_empty()
            && world.machines().all(|breaker| breaker.state() == State::Closed && breaker.in_flight() == 0)
    }

    /// A generous bound on the time for an open breaker to half-open and pass a round. If its window was full
    /// of failures, it may open once more first.
    fn heals_within(&self) -> Duration {
        (Self::longest_wait(&self.config) + self.config.lease) * 8 + self.detection_time() * 200
    }
}
