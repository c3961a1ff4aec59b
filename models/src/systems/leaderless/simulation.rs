//! Deterministic simulation of a cluster, held to a linearizable history. After the faults every store must count, and reads succeed.

use std::sync::Arc;
use std::time::Duration;

use quorate::id::NodeId;
use quorate::internal::hidden::leaderless::Timer;
use quorate::leaderless::Consistency::{Eventual, Linearizable, Regular};
use quorate::leaderless::{Notice, Request};
use quorate::time::Delay;

use super::properties::{End, KEYS};
use super::spec::counts;
use super::{Access, LeaderlessSpec};
use quorate_check::simulate::{FaultModel, Rng, Simulated, to_usize};
use quorate_check::world::World;

const INTERVAL: Duration = Duration::from_millis(100);
/// The bit in the number of a read that tests whether the cluster works again.
const PROBE: u64 = 1 << 61;

impl LeaderlessSpec {
    /// A cluster with any quorums and small limits, whose operator empties disks and rebuilds them.
    pub fn sampled(dice: &mut Rng) -> Self {
        let shapes = [(3, 2, 2), (3, 2, 2), (3, 1, 3), (2, 1, 2), (4, 2, 3), (4, 3, 2), (5, 3, 3)];
        let (nodes, read, write) = dice.pick(&shapes).copied().unwrap_or(shapes[0]);
        let mut of = |all: &[u64]| dice.pick(all).copied().unwrap_or(1);
        let mut spec = match of(&[0, 1, 2, 2, 2, 2, 2, 2]) {
            0 => Self::new(nodes, &[]).with_quorums(1, write - 1, Eventual),
            1 => Self::new(nodes, &[]).with_quorums(read, write, Regular),
            _ => Self::new(nodes, &[]).with_quorums(read, write, Linearizable),
        };
        let config = Arc::make_mut(&mut spec.config);
        (config.retry_interval, config.timeout) = (INTERVAL, INTERVAL * 10);
        config.max_operations = to_usize(of(&[2, 64, 64]));
        config.max_keys = to_usize(of(&[2, 64, 64]));
        config.max_entry_bytes = to_usize(of(&[9, 1000]));
        config.max_backlog_bytes = of(&[2000, 1 << 20]);
        config.set_log_slack_bytes(of(&[0, 500]));
        Self {
            claims: config.quorums.consistency,
            mistaken: config.quorums.members.clone(),
            is_founded: of(&[0, 1, 1]) == 1,
            retries: true,
            rebuilds: true,
            ..spec
        }
    }
}

impl Simulated for LeaderlessSpec {
    fn detection_time(&self) -> Duration {
        INTERVAL
    }

    fn fault_model(&self) -> FaultModel {
        FaultModel { wrong_starts: true, ..FaultModel::intact_disks(self.config.quorums.members.len()) }
    }

    fn requests_max(&self) -> u64 {
        200
    }

    /// Only concurrent calls can violate linearizability without losing a write.
    fn longest_request_interval(&self) -> Duration {
        INTERVAL / 2
    }

    fn next_request(
        &self,
        _: &World<Self>,
        serial: u64,
        dice: &mut Rng,
    ) -> Option<(NodeId, Request<u8, u64>)> {
        let access =
            *dice.pick(&[Access::Get, Access::Get, Access::Get, Access::Put, Access::Put, Access::Delete])?;
        let key = *dice.pick(&[0, 0, 0, 1, 2, KEYS - 1])?;
        Some((*dice.pick(&self.config.quorums.members)?, access.request(serial + 1, key)))
    }

    fn request_number(&self, request: &Request<u8, u64>) -> Option<u64> {
        match request {
            Request::Get { id, .. } | Request::Put { id, .. } | Request::Delete { id, .. } => Some(id.0),
            _ => None,
        }
    }

    fn answered_number(&self, notice: &Notice<u64>) -> Option<u64> {
        match notice {
            Notice::Read { id, .. } | Notice::Written { id, .. } => Some(id.0),
            _ => None,
        }
    }

    fn timer_delay(&self, _: Timer) -> Delay {
        Delay::exactly(INTERVAL)
    }

    fn probe(&self, world: &World<Self>, serial: u64) -> Option<(NodeId, Request<u8, u64>)> {
        let is_idle = world.history().calls.iter().all(|call| !call.is_open());
        (is_idle && !has_probe(world)).then(|| (NodeId(0), Access::Get.request(serial | PROBE, 0)))
    }

    fn is_settled(&self, world: &World<Self>) -> bool {
        has_probe(world) && world.nodes().iter().all(|node| counts(node))
    }

    fn heals_within(&self) -> Duration {
        INTERVAL * 100
    }
}

fn has_probe(world: &World<LeaderlessSpec>) -> bool {
    world.history().calls.iter().any(|call| call.number & PROBE != 0 && matches!(call.end, End::Done { .. }))
}
