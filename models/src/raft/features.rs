//! Predicates for the features of Raft that can be active in a state. A simulation reports which pairs of
//! them it has seen active together.

use quorate::raft::{Mode, Role, Status};

use super::{Raft, RaftSpec, reads};
use quorate_check::node::PendingInput;
use quorate_check::simulate::Feature;
use quorate_check::world::World;

pub(super) const ALL: &[Feature<RaftSpec>] = &[
    ("election", |world| world.machines().any(|raft| matches!(raft.role(), Role::Candidate { .. }))),
    ("deposed leader", |world| {
        let latest = world.history().leaders.last();
        leaders(world).any(|raft| latest.is_some_and(|(term, _)| *term > raft.term()))
    }),
    ("uncommitted entry", |world| leaders(world).any(|raft| raft.commit() < raft.last().index)),
    ("lease", reads::holds_promise),
    ("read at a leader", |world| leaders(world).any(|raft| raft.pending_reads() > 0)),
    ("forwarded read", |world| world.machines().any(|raft| !raft.is_leader() && raft.pending_reads() > 0)),
    ("leadership transfer", |world| world.machines().any(|raft| raft.transfer_target().is_some())),
    ("learner", |world| {
        let mut members = leaders(world).flat_map(|raft| raft.membership().members());
        members.any(|member| matches!(member.status, Status::Learner | Status::Promoting { .. }))
    }),
    ("joint consensus", |world| world.machines().any(|raft| raft.membership().is_joint())),
    ("compacted log", |world| world.machines().any(|raft| raft.log_start().index.0 > 0)),
    ("snapshot transfer", |world| world.machines().any(sends_snapshot)),
    ("disk read", |world| {
        world.nodes().iter().any(|node| matches!(node.inbox.front(), Some(PendingInput::Loaded { .. })))
    }),
];

fn leaders(world: &World<RaftSpec>) -> impl Iterator<Item = &Raft> {
    world.machines().filter(|raft| raft.is_leader())
}

fn sends_snapshot(raft: &Raft) -> bool {
    let Role::Leader(leader) = raft.role() else { return false };
    leader.progress.iter().any(|peer| matches!(peer.mode, Mode::Snapshot(_)))
}
