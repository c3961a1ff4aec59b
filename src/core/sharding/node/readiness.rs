//! The health of a whole node, from that of its replicas: the answer to probes.

use core::time::Duration;

use super::Timing;
use crate::replicated::health::Condition;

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

/// The condition of a node that is otherwise ready, from those of its replicas with shards or with a vote in the map.
///
/// A replica learns only from its leader how far it is behind. A rolling restart must not stop the next node before that. The wait
/// is limited, because a group may have no leader at all.
pub fn condition_after_start(voters: &[Condition], uptime: Duration, timing: &Timing) -> Condition {
    let is_starting = uptime < timing.stuck_after;
    let lacks_leader = |it: &Condition| matches!(it, Condition::NoLeader | Condition::LeaderUnreachable(_));
    if is_starting && voters.iter().any(lacks_leader) { Condition::NoLeader } else { Condition::Ready }
}
