//! Deterministic simulation of replicas: long runs by a seed, with injected faults, after which all must become equal.

use std::time::Duration;

use quorate::crdt::sync::{Notice, Request};
use quorate::id::NodeId;
use quorate::internal::hidden::sync::Timer;
use quorate::time::Delay;

use super::properties::is_silent;
use super::spec::{CrdtSpec, change, numbered, toggle};
use super::{Op, Store};
use quorate_check::simulate::{FaultModel, Rng, Simulated, to_u32, to_usize};
use quorate_check::world::World;

/// The limit on requests while faults are injected. The properties join all past changes after each event, so
/// this bounds the cost of an event.
const REQUESTS: u64 = 60;
/// The value that we write once the faults have stopped. It must reach every replica.
const PROBE: u8 = u8::MAX;
/// How long the replicas may take to converge once the faults have stopped, in multiples of the longest sync
/// interval.
const HEALING_INTERVALS: u32 = 20;

impl CrdtSpec {
    /// Replicas with parameters drawn for one run, such as their number and small limits.
    pub fn sampled(dice: &mut Rng) -> Self {
        let mut of = |all: &[u64]| dice.pick(all).copied().unwrap_or(1);
        let replicas = of(&[2, 3, 3, 4, 5]);
        let (least, spread) = (Duration::from_millis(of(&[10, 100, 1000])), to_u32(of(&[0, 5, 10])));
        let (recent, entries, unwritten) = (of(&[1, 2, 8, 1024]), of(&[1, 3, 16, 1024]), of(&[1, 4, 1024]));
        let (collects, events, epochs) = (of(&[0, 1, 1]) == 1, of(&[1, 1, 4]), of(&[1, 1, 2]));
        let mut ops: Vec<Op> =
            (0..3).flat_map(|key| [Op::Write(key, 0), Op::Write(key, 0), Op::Delete(key)]).collect();
        if collects {
            ops.truncate(to_usize(of(&[0, 3, 6])));
            ops.extend([Op::Add(0), Op::Remove(0), Op::Add(1), Op::Remove(1), Op::Increment, Op::Increment]);
            ops.extend((of(&[0, 1]) == 1).then_some(Op::Reset));
        }
        let spec = Self { retires: collects && of(&[0, 1]) == 1, ..Self::new(replicas) }.with_ops(&ops);
        let (resend, discards) = (to_u32(of(&[0, 1, 2, 2])), of(&[0, 0, 1]) == 1);
        let fan_out = to_usize(of(&[1, 2, 8, 8]));
        spec.configured(|config| {
            config.fan_out = fan_out;
            config.set_resend_after_intervals(resend);
            if discards {
                config.set_discard_after_prunings(1);
            }
            if collects {
                config.set_collect_after_events(events);
                config.prune_after_epochs = to_usize(epochs);
            }
            config.sync_interval = Delay::between(least, least + least * spread / 10);
            config.set_max_recent_deltas(to_usize(recent));
            config.set_max_log_entries(entries);
            config.set_max_unwritten(to_usize(unwritten));
        })
    }
}

impl Simulated for CrdtSpec {
    fn detection_time(&self) -> Duration {
        self.config.sync_interval.min
    }

    /// Inject starts from an empty disk or a backup too. A replica must survive them, and may lose only the
    /// changes that it had not sent.
    fn fault_model(&self) -> FaultModel {
        FaultModel { wrong_starts: true, ..FaultModel::intact_disks(self.config.replicas.len()) }
    }

    fn requests_max(&self) -> u64 {
        REQUESTS
    }

    fn next_request(
        &self,
        world: &World<Self>,
        serial: u64,
        dice: &mut Rng,
    ) -> Option<(NodeId, Request<Op>)> {
        let nodes: Vec<NodeId> = world.ids().collect();
        let node = dice.pick(&nodes).copied()?;
        if self.retires && dice.per_mille(150) {
            let replica = world.machines().nth(to_usize(node.0))?;
            return Some((node, toggle(replica, serial, *dice.pick(&nodes)?)));
        }
        Some((node, numbered(serial, *dice.pick(self.ops.first()?)?)))
    }

    fn request_number(&self, request: &Request<Op>) -> Option<u64> {
        match request {
            Request::Change { id, .. } | Request::Retire { id, .. } | Request::Admit { id, .. } => Some(id.0),
            _ => None,
        }
    }

    fn answered_number(&self, notice: &Notice<Store>) -> Option<u64> {
        match notice {
            Notice::Changed { id } | Notice::Refused { id, .. } => Some(id.0),
            _ => None,
        }
    }

    fn timer_delay(&self, _timer: Timer) -> Delay {
        self.config.sync_interval
    }

    fn probe(&self, world: &World<Self>, serial: u64) -> Option<(NodeId, Request<Op>)> {
        for replica in world.machines() {
            if let Some(retired) = world.ids().find(|node| replica.members().all(|member| member != *node)) {
                return Some((replica.actor().node, toggle(replica, serial, retired)));
            }
        }
        let node = world.ids().next()?;
        (!has_probe(world)).then(|| (node, change(serial, Op::Write(0, PROBE))))
    }

    fn is_settled(&self, world: &World<Self>) -> bool {
        has_probe(world) && is_silent(world)
    }

    fn heals_within(&self) -> Duration {
        self.config.sync_interval.max * HEALING_INTERVALS
    }
}

fn has_probe(world: &World<CrdtSpec>) -> bool {
    world.machines().all(|replica| replica.state().view().registers.contains(&(0, PROBE)))
}
