//! Fuzzing of the health that a replica publishes, and of what a reader makes of it later.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate::durable::Identity;
use quorate::id::{ClusterId, NodeId};
use quorate::internal::replicated::{Condition, Vitals, Watch, with_disk};
use quorate::time::Time;
use quorate_check::check::Level;
use quorate_check::fuzz::Outcome;
use quorate_check::spec::ensure;
use quorate_check::walk::walk;
use quorate_check::world::{Limits, Rules};

use crate::on_raft::commit::levels;

/// Walks through a rolling upgrade, and then compares the health of each replica with its state.
///
/// # Errors
/// The violated property.
#[inline]
pub fn health(bytes: &[u8]) -> Outcome {
    let Some((&[age, flags], choices)) = bytes.split_first_chunk() else { return Ok(0) };
    let age = Duration::from_secs((age % 100).into());
    let rules = Rules::new(levels::world(Level::Deep).0, Limits::faults(8, 2, 2)).without_symmetry();
    let walk = walk(&rules, choices);
    if let Some(report) = walk.report(&rules) {
        return Err(report);
    }
    for (node, replica) in (0..).map(NodeId).zip(walk.world.machines()) {
        let mut vitals = Vitals::alone(Identity { cluster: ClusterId(1), node }, Time(0));
        ensure(vitals.condition == Condition::Ready, "a node without a group is ready")?;
        Watch::default().publish_on_raft(replica, Time(0), &mut vitals);
        let Vitals { status, condition, .. } = &vitals;
        let raft = replica.raft();
        ensure(status.term == raft.term() && status.leader == raft.leader(), "health names the leader")?;
        ensure(status.level == u32::from(replica.level()), "health names the level")?;
        ensure(status.applied.index <= vitals.commit, "only committed entries are reported as applied")?;
        ensure(*condition != Condition::Ready || raft.leader().is_some(), "a ready replica has a leader")?;
        for member in &vitals.members {
            ensure(member.to_string().starts_with(&member.node.to_string()), "a member's text names it")?;
        }
        vitals.is_stopped = flags & 3 == 0;
        check_reading(&vitals, age, flags & 4 == 0)?;
    }
    Ok(walk.steps() as u64)
}

/// A reader must not take old vitals, or those of a stopped node, for a sign of life.
fn check_reading(vitals: &Vitals, age: Duration, is_stopping: bool) -> Result<(), &'static str> {
    let read = vitals.read(Time(0).after(age), is_stopping, None);
    let is_stalled = age > vitals.disk_timeout + quorate::internal::on_raft::PULSE;
    let expected = match (vitals.is_stopped, is_stalled, is_stopping) {
        (true, ..) => Condition::Stopped,
        (_, true, _) => Condition::Stalled(age),
        (_, _, true) => Condition::Stopping,
        _ => vitals.condition.clone(),
    };
    ensure(read.condition == expected, "the gravest condition is reported")?;
    let is_current = !vitals.is_stopped && !is_stalled;
    ensure(is_current || read.members.iter().all(|it| it.is_live.is_none()), "old vitals vouch for no peer")?;

    let with_hung_disk = with_disk(read.condition.clone(), age, Duration::ZERO);
    let is_dead = vitals.is_stopped || age >= Duration::from_secs(60);
    ensure(with_hung_disk.is_live() != is_dead, "a node is live until it stops or hangs for a minute")?;
    ensure(with_hung_disk != Condition::Ready || age.is_zero(), "a node with a hung disk is not ready")?;

    let others = [Condition::Ready, Condition::NoLeader, Condition::Removed, Condition::DiskFull];
    let all: Vec<_> = others.into_iter().chain([read.condition, with_hung_disk]).collect();
    let names: BTreeSet<_> = all.iter().map(Condition::name).collect();
    let texts: BTreeSet<_> = all.iter().map(Condition::to_string).collect();
    ensure(names.len() == texts.len(), "each condition has a name and a text of its own")
}
