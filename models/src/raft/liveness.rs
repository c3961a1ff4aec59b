//! Liveness properties of Raft: what eventually happens once no node crashes or campaigns any more.
//!
//! The election of a leader is not among them. Without assumptions about time, two candidates can split the votes for
//! ever (Fischer, Lynch and Paterson, 1985). The simulator has time, and checks it.

use quorate::raft::Timer;

use super::{Application, RaftOf, RaftSpec};
use quorate_check::liveness::{Fairness, LeadsTo};
use quorate_check::world::{Action, ActionOf, World};

/// Entries that a leader appended are eventually committed, unless it steps down.
pub const COMMITS: &str = "a leader commits what it appended";
/// Followers eventually have the log and the commit index of their leader.
pub const CATCHES_UP: &str = "followers catch up with their leader";
/// While there is a leader, every node eventually applies the entries that it knows to be committed.
const APPLIES: &str = "committed entries are applied";

/// A node's pending inputs and a leader's timers get strong fairness: they eventually happen if they are
/// enabled again and again. Weak fairness would not be enough, because the bound on messages in flight
/// keeps disabling them.
pub(super) fn fairness<A: Application>(action: &ActionOf<RaftSpec<A>>) -> Fairness {
    match action {
        Action::Inbox(..) | Action::Fire(_, Timer::Heartbeat | Timer::Probe, _) => Fairness::Strong,
        other => Fairness::default_for(other),
    }
}

pub(super) fn liveness_properties<A: Application>(spec: &RaftSpec<A>) -> Vec<LeadsTo<RaftSpec<A>>> {
    // Claim no liveness in worlds that suppress heartbeats or probes, cut links, or stop at an election.
    // A leader there cannot reach all followers, or cannot recover from a lost message.
    if !spec.has_heartbeats || !spec.has_probes || !spec.cut_links.is_empty() || spec.ends_with_election {
        return Vec::new();
    }
    let mut claims = vec![
        LeadsTo {
            name: COMMITS,
            from: has_uncommitted_entries,
            to: |world| !has_uncommitted_entries(world),
            allowed_forever: is_fault_free,
        },
        LeadsTo {
            name: CATCHES_UP,
            from: has_lagging_follower,
            to: |world| !has_lagging_follower(world),
            allowed_forever: is_fault_free,
        },
        LeadsTo {
            name: APPLIES,
            // With some limits, the step that commits an entry always applies it too, so "committed but
            // not applied" would never occur and the claim would be vacuous. So it already starts when an
            // entry is uncommitted.
            from: |world| has_uncommitted_entries(world) || has_unapplied_entries(world),
            to: |world| !has_uncommitted_entries(world) && !has_unapplied_entries(world),
            allowed_forever: is_fault_free,
        },
    ];
    // `CATCHES_UP` makes sense only if there are followers, and if every node is a member throughout,
    // because a non-member receives no entries.
    let all_follow = spec.config.voters.len() > 1 && spec.joiners == 0 && spec.member_changes.is_empty();
    claims.retain(|claim| all_follow || claim.name != CATCHES_UP);
    claims
}

/// Whether this action is neither a crash, nor a request, nor an election timeout.
const fn is_fault_free<M, R>(action: &Action<M, Timer, R>) -> bool {
    !matches!(action, Action::Crash(..) | Action::Request(..) | Action::Fire(_, Timer::Election, _))
}

/// The leader of the latest term that any node is in.
fn leader<A: Application>(world: &World<RaftSpec<A>>) -> Option<&RaftOf<A>> {
    let latest = world.machines().map(RaftOf::<A>::term).max()?;
    world.machines().find(|raft| raft.is_leader() && raft.term() == latest)
}

fn has_uncommitted_entries<A: Application>(world: &World<RaftSpec<A>>) -> bool {
    leader(world).is_some_and(|leader| leader.commit() < leader.last().index)
}

fn has_lagging_follower<A: Application>(world: &World<RaftSpec<A>>) -> bool {
    leader(world).is_some_and(|leader| {
        world.machines().any(|raft| raft.last() != leader.last() || raft.commit() != leader.commit())
    })
}

fn has_unapplied_entries<A: Application>(world: &World<RaftSpec<A>>) -> bool {
    leader(world).is_some() && world.nodes().iter().any(|node| node.applied < node.machine.commit().0)
}
