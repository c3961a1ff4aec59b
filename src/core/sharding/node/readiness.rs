//! The health of a whole node, from that of its replicas: the answer to probes.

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
