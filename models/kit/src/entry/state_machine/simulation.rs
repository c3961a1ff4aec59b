//! The deterministic simulation of a model on Raft. All times are proportional to the tick of its scope.

use std::sync::atomic::AtomicBool;
use std::time::Duration;

use quorate::id::{ClusterId, NodeId};
use quorate::raft;
use quorate::replicated::{self, Config, Replica};
use quorate::time::Delay;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use super::cluster::{CLIENTS, Clients, REPLICAS, Timer};
use super::hosted::Hosted;
use super::spec::{ModelSpec, Node, now, satisfies};
use super::system::Move;
use super::typed::Definition;
use crate::simulate::{
    ExplainedFailure, FaultModel, Options, Rng, SeedReport, Seeds, Simulated, Simulation, rules, to_usize,
};
use crate::trace::Replayer;
use crate::world::World;

/// Per mille of requests that crash a client (or, for `SKEWS_PER_MILLE`, change its clock skew), if the scope
/// allows that fault.
const CRASHES_PER_MILLE: u32 = 20;
const SKEWS_PER_MILLE: u32 = 80;

pub(super) fn config(seed: u64, tick: Duration) -> Config {
    let mut rng = Rng::new(seed, "replicas");
    let mut any = |all: &[u64]| rng.pick(all).copied().unwrap_or(0);
    let mut raft = raft::Config::new(ClusterId(1), (0..REPLICAS).map(NodeId));
    (raft.election_timeout, raft.heartbeat_interval) = (Delay::between(tick / 2, tick), tick / 5);
    (raft.trailing_entries, raft.max_chunk_bytes) = (any(&[0, 4]), to_usize(any(&[512, 1 << 16])));
    let mut config = Config::new(raft);
    (config.retry_interval, config.request_timeout, config.clock_interval) = (tick / 2, tick * 2, tick);
    config.compact_after_bytes = any(&[200, 1000, u64::MAX]);
    config
}

pub(super) fn on_raft(
    protocol: &'static str,
    draw: fn(&mut Rng) -> ModelSpec,
    sample: fn(u64) -> Definition,
) -> Box<dyn Simulation> {
    Box::new(OnRaft { seeds: Seeds::new(protocol, draw), sample })
}

/// The `Simulation` of a model. A trace file stores only the seed of the model's parameters, so replaying it
/// needs `sample` to generate them again.
struct OnRaft {
    seeds: Seeds<ModelSpec>,
    sample: fn(u64) -> Definition,
}

impl Simulation for OnRaft {
    fn run(&self, seed: u64, options: &Options, stop: &AtomicBool) -> Option<SeedReport> {
        self.seeds.run(seed, options, stop)
    }

    fn explain(&self, seed: u64, options: &Options) -> Option<ExplainedFailure> {
        self.seeds.explain(seed, options)
    }

    fn safety_properties(&self, seed: u64) -> Vec<&'static str> {
        self.seeds.safety_properties(seed)
    }

    fn replayer(&self, parameters: serde_json::Value) -> Result<Box<dyn Replayer>, serde_json::Error> {
        Ok(Box::new(rules(ModelSpec::cluster(self.sample, serde_json::from_value(parameters)?))))
    }
}

impl Serialize for ModelSpec {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.cluster.as_ref().map(|(seed, _)| seed).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for ModelSpec {
    fn deserialize<D: Deserializer<'de>>(_deserializer: D) -> Result<Self, D::Error> {
        Err(de::Error::custom("a seed does not name its model"))
    }
}

fn replicas(world: &World<ModelSpec>) -> impl Iterator<Item = &Replica<Hosted>> {
    world
        .machines()
        .filter_map(|node| if let Node::Replica(replica, _) = node { Some(&**replica) } else { None })
}

fn clients(world: &World<ModelSpec>) -> Option<&Clients> {
    if let Node::Clients(clients) = &world.node(CLIENTS)?.machine { Some(clients) } else { None }
}

impl ModelSpec {
    fn any_action(&self, world: &World<Self>, rng: &mut Rng) -> Option<(NodeId, Move)> {
        let scope = &self.definition.scope;
        let clients = clients(world).filter(|clients| clients.waiting.len() < scope.in_flight as usize)?;
        let of =
            |client| clients.actions(client, now(world)).into_iter().map(move |it| Move::Act(client, it));
        let actions: Vec<_> = (0..scope.clients).flat_map(of).collect();
        Some((CLIENTS, rng.pick(&actions)?.clone()))
    }
}

impl Simulated for ModelSpec {
    fn detection_time(&self) -> Duration {
        self.definition.scope.tick / 2
    }

    fn fault_model(&self) -> FaultModel {
        let intact = FaultModel::intact_disks(to_usize(REPLICAS));
        FaultModel { clock_back: false, largest_clock_step: Some(Duration::ZERO), ..intact }
    }

    /// The client node must not crash, because it also holds the model's external resources and ghost state.
    /// Individual clients crash through a [`Move`] instead.
    fn can_crash(&self, node: NodeId) -> bool {
        node != CLIENTS
    }

    /// We don't use the simulator's clock drift. The clients' clocks are skewed through a [`Move`] instead,
    /// which respects the scope's bound.
    fn has_exact_clocks(&self) -> bool {
        true
    }

    fn fault_target(&self, world: &World<Self>) -> Option<(NodeId, u64)> {
        let leaders = replicas(world).map(Replica::raft).filter(|raft| raft.is_leader());
        leaders.map(|raft| (raft.id(), raft.term().0)).max_by_key(|(_, term)| *term)
    }

    fn longest_request_interval(&self) -> Duration {
        self.definition.scope.tick / 6
    }

    fn next_request(&self, world: &World<Self>, _serial: u64, rng: &mut Rng) -> Option<(NodeId, Move)> {
        let scope = &self.definition.scope;
        let client = to_usize(rng.below(scope.clients as u64));
        if scope.faults.crashes > 0 && rng.per_mille(CRASHES_PER_MILLE) {
            return Some((CLIENTS, Move::Crash(client)));
        }
        if scope.drift > 0 && rng.per_mille(SKEWS_PER_MILLE) {
            return Some((CLIENTS, Move::Skew(client, scope.time(scope.drift).0 / 2 * rng.below(3))));
        }
        self.any_action(world, rng)
    }

    fn timer_delay(&self, timer: Timer) -> Delay {
        use replicated::Timer::{Raft, Work};
        let tick = self.definition.scope.tick;
        match timer {
            Timer::Replica(Raft(raft::Timer::Heartbeat | raft::Timer::Probe)) => Delay::exactly(tick / 5),
            Timer::Replica(Work) => Delay::exactly(Duration::ZERO),
            _ => Delay::between(tick / 2, tick),
        }
    }

    fn probe(&self, world: &World<Self>, serial: u64) -> Option<(NodeId, Move)> {
        self.any_action(world, &mut Rng::new(serial, "probe"))
    }

    /// Settled means that there is a leader, every replica has applied every entry, and `Model::is_settled`
    /// holds.
    fn is_settled(&self, world: &World<Self>) -> bool {
        let entries = world.history().0.as_ref().map(|observer| observer.entries);
        self.fault_target(world).is_some()
            && replicas(world).all(|it| it.state().0.as_ref().map(|state| state.progress.entries) == entries)
            && satisfies(world, &|definition, moment| definition.code.is_settled(moment))
    }

    fn heals_within(&self) -> Duration {
        self.definition.scope.tick * 400
    }
}
