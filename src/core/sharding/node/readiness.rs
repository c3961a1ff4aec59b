//! The health of a whole node, from that of its replicas: the answer to probes.

use alloc::vec::Vec;
use core::time::Duration;

use crate::durable::Identity;
use crate::raft::{Index, Position, Term};
use crate::replicated::Status;
use crate::replicated::health::{Condition, Vitals};
use crate::time::Time;

/// The condition of a running node, from those of its replicas with shards. A group without a leader, or one halted replica,
/// leaves the node ready: it still serves its other groups.
pub fn node_condition(replicas: &[Condition], is_member: bool, reaches_map: bool) -> Condition {
    let hangs = |it: &&Condition| matches!(it, Condition::Stalled(_) | Condition::DiskHangs(_));
    let lags = |it: &&Condition| {
        matches!(
            it,
            Condition::Loading(_) | Condition::Receiving(_) | Condition::CatchingUp(_) | Condition::DiskFull
        )
    };
    let serves = if replicas.is_empty() { reaches_map } else { replicas.contains(&Condition::Ready) };
    match replicas.iter().find(hangs).or_else(|| replicas.iter().find(lags)) {
        Some(condition) => condition.clone(),
        None if !is_member => Condition::Joining { store: None },
        None if serves => Condition::Ready,
        None => Condition::NoLeader,
    }
}

/// The health of a node without a replica of the map.
pub fn vitals_without_log(Identity { cluster, node }: Identity) -> Vitals {
    let status = Status {
        term: Term(0),
        leader: None,
        applied: Position::default(),
        snapshot: Index(0),
        snapshots_saved: 0,
        snapshots_restored: 0,
        version: 0,
        sessions: 0,
        pending: 0,
        level: 0,
        response_bytes: 0,
        diverged: None,
    };
    Vitals {
        cluster,
        node,
        condition: Condition::NoLeader,
        status,
        commit: Index(0),
        last: Index(0),
        members: Vec::new(),
        room_bytes: None,
        full_disk: None,
        cluster_identity: None,
        at: Time::ZERO,
        is_stopped: false,
        disk_timeout: Duration::MAX,
        stalled_after: Duration::MAX,
    }
}
