//! Derives the health of a whole node from the health of its replicas, for liveness and readiness probes.

use core::time::Duration;

use super::Timing;
use crate::replicated::health::Condition;

/// The condition of a running node, given the conditions of its replicas that hold shards. One group without
/// a leader, or one halted or diverged replica, leaves the node ready as long as another replica is ready, because it
/// still serves that group.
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
        None if replicas.contains(&Condition::Diverged) => Condition::Diverged,
        None => Condition::NoLeader,
    }
}

/// An extra readiness check for a node that has just started. `voters` has the conditions of its replicas
/// that hold shards or vote in the map.
///
/// A replica learns how far it is behind only from its leader, and a rolling restart must not stop the next
/// node before that. So we are not ready while any of these replicas lacks a leader. We wait at most
/// `stuck_after`, because a group may have no leader at all.
pub fn condition_after_start(voters: &[Condition], uptime: Duration, timing: &Timing) -> Condition {
    let is_starting = uptime < timing.stuck_after;
    let lacks_leader = |it: &Condition| matches!(it, Condition::NoLeader | Condition::LeaderUnreachable(_));
    if is_starting && voters.iter().any(lacks_leader) { Condition::NoLeader } else { Condition::Ready }
}
