//! Deterministic simulation of nodes: after the faults a call must succeed, and all tables must become empty.

use std::sync::Arc;
use std::time::Duration;

use quorate::id::{NodeId, RequestId};
use quorate::rpc::{Config, Notice, Request, Timer};
use quorate::time::Delay;

use super::RpcSpec;
use super::properties::all_have_ended;
use super::spec::{HANGS, call};
use quorate_check::simulate::{FaultModel, Rng, Simulated, to_u32, to_usize};
use quorate_check::world::World;

const INTERVAL: Duration = Duration::from_millis(100);
/// The bit in the number of a call that tests whether the nodes work again.
const PROBE: u64 = 1 << 61;
/// The longest timeout of a call or a session, in intervals.
const LONGEST: u32 = 20;

impl RpcSpec {
    /// Nodes with different small limits, each of which calls all others.
    pub fn sampled(dice: &mut Rng) -> Self {
        let mut of = |all: &[u64]| dice.pick(all).copied().unwrap_or(1);
        let nodes = of(&[2, 2, 3]);
        let configs = (0..nodes).map(|_| {
            let mut config = Config::default();
            for limit in [&mut config.max_calls, &mut config.max_running, &mut config.max_peers] {
                *limit = to_usize(of(&[1, 2, 64, 64]));
            }
            (config.retry_interval, config.session_timeout) =
                (INTERVAL, INTERVAL * to_u32(of(&[3, LONGEST.into()])));
            Arc::new(config)
        });
        let pairs = (0..nodes).flat_map(|from| (0..nodes).map(move |to| (NodeId(from), NodeId(to))));
        Self {
            configs: configs.collect(),
            routes: pairs.filter(|(from, to)| from != to).collect(),
            cancels: true,
            has_clocks: true,
            timers: vec![Timer::Deadline, Timer::Retry, Timer::Sweep],
            ..Self::new(u64::MAX)
        }
    }
}

impl Simulated for RpcSpec {
    fn detection_time(&self) -> Duration {
        INTERVAL
    }

    /// A clock that steps back delays deadlines, so healing needs a bound on the step.
    fn fault_model(&self) -> FaultModel {
        FaultModel { largest_clock_step: Some(INTERVAL), ..FaultModel::intact_disks(self.configs.len()) }
    }

    fn requests_max(&self) -> u64 {
        300
    }

    /// Late copies matter only if later calls have changed the session by then.
    fn longest_request_interval(&self) -> Duration {
        INTERVAL / 2
    }

    fn next_request(
        &self,
        world: &World<Self>,
        serial: u64,
        dice: &mut Rng,
    ) -> Option<(NodeId, Request<u64>)> {
        let route = *dice.pick(&self.routes)?;
        if let Some(open) = world.history().open(route.0).last().filter(|_| dice.per_mille(300)) {
            return Some((route.0, Request::Cancel { id: RequestId(open.number) }));
        }
        let number = if dice.per_mille(150) { serial | HANGS } else { serial };
        Some((route.0, call(world, route, number, INTERVAL * *dice.pick(&[1, 4, LONGEST])?)))
    }

    fn request_number(&self, request: &Request<u64>) -> Option<u64> {
        if let Request::Call { id, .. } = request { Some(id.0) } else { None }
    }

    fn answered_number(&self, notice: &Notice<u64>) -> Option<u64> {
        if let Notice::Ended { id, .. } = notice { Some(id.0) } else { None }
    }

    fn timer_delay(&self, _: Timer) -> Delay {
        Delay::exactly(INTERVAL)
    }

    fn probe(&self, world: &World<Self>, serial: u64) -> Option<(NodeId, Request<u64>)> {
        let route = *self.routes.first()?;
        (all_have_ended(world) && !has_probe(world))
            .then(|| (route.0, call(world, route, serial | PROBE, INTERVAL * LONGEST)))
    }

    fn is_settled(&self, world: &World<Self>) -> bool {
        has_probe(world)
            && world
                .machines()
                .map(|node| node.usage())
                .all(|used| used.open + used.running + used.sessions == 0)
    }

    fn heals_within(&self) -> Duration {
        INTERVAL * LONGEST * 10
    }
}

fn has_probe(world: &World<RpcSpec>) -> bool {
    world.history().calls.iter().any(|call| call.number & PROBE != 0 && call.end == Some(Ok(())))
}
