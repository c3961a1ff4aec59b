//! Steers simulations towards states in which three features interact, such as a snapshot, a membership
//! change and a leader change.
//!
//! Random requests rarely reach such states. A leader must accept a change just after it has lost its
//! followers, and its successor must compact its log before the old leader returns. So some runs are *aimed*:
//! they look for an opportunity often, send the change and the snapshot request exactly when the state is
//! right, and send few other requests.

use quorate::Run;
use quorate::durable::Record;
use quorate::id::NodeId;
use quorate::raft::{Index, LOG, MemberChange, Request, Role};

use super::simulation::leader;
use super::{Command, RaftSpec, members, snapshots};
use quorate_check::node::Node;
use quorate_check::simulate::{Feature, to_usize};
use quorate_check::world::World;

/// The share, per mille, of the runs with four or five voters that are turned into aimed runs with three.
pub(super) const AIMED_PER_MILLE: u32 = 500;
/// The chance, per mille, that an aimed run sends an ordinary request when it has no aimed one. `REQUESTS` is
/// the most requests in such a run.
pub(super) const ORDINARY_PER_MILLE: u32 = 25;
pub(super) const REQUESTS: u64 = 180;
/// How often, at least, an aimed run looks for a request to send in each heartbeat interval.
pub(super) const DRAWS_PER_HEARTBEAT: u32 = 4;

/// The states that aimed runs must reach. They are recognised by a follower's pending records, so each lasts
/// only until those records are durable.
pub(super) const ALL: &[Feature<RaftSpec>] = &[
    ("a snapshot replaces an uncommitted change of members", |world| {
        world.nodes().iter().any(|node| is_installing(node) && doomed_change(world, node).is_some())
    }),
    ("entries replace an uncommitted change of members", |world| {
        let mut truncating = world.nodes().iter().filter(|node| truncates(node, 1..=u64::MAX));
        truncating.any(|node| doomed_change(world, node).is_some_and(|index| truncates(node, 1..=index.0)))
    }),
    ("a snapshot brings a joint list of members", |world| {
        world.nodes().iter().any(|node| is_installing(node) && node.machine.membership().is_joint())
    }),
    ("a snapshot is installed while the leader changes the members", |world| {
        leader(world).is_some_and(|raft| raft.is_changing_members())
            && world.nodes().iter().any(|node| is_installing(node))
    }),
];

/// Whether a run is aimed. It needs at least three voters, so that they can elect a successor without the old
/// leader. It also keeps no trailing entries, so that the old leader needs a snapshot when it returns.
pub(super) fn is_aimed(spec: &RaftSpec) -> bool {
    spec.joiners > 0 && spec.config.voters.len() >= 3 && spec.config.trailing_entries == 0
}

/// Whether `node` is installing a snapshot. Only an installation truncates the log from index 0.
fn is_installing(node: &Node<RaftSpec>) -> bool {
    truncates(node, 0..=0)
}

fn truncates(node: &Node<RaftSpec>, within: std::ops::RangeInclusive<u64>) -> bool {
    let mut records = node.pending_records();
    records.any(|record| matches!(record, Record::Truncate { log: LOG, from } if within.contains(from)))
}

/// The index of a change of members on the disk of `node` that can never commit, because a later term has committed without it.
fn doomed_change(world: &World<RaftSpec>, node: &Node<RaftSpec>) -> Option<Index> {
    let committed = &world.history().committed;
    node.disk().log(LOG).find_map(|(index, entry)| {
        members::members_in((index, entry))?;
        let is_doomed = match committed.get(to_usize(index - 1)) {
            Some(chosen) => chosen.entry.term != entry.term,
            None => committed.last()?.entry.term > entry.term,
        };
        is_doomed.then_some(Index(index))
    })
}

/// The request that leads towards the states of [`ALL`] from `world`, if there is one.
pub(super) fn aimed_request(world: &World<RaftSpec>, serial: u64) -> Option<(NodeId, Request<Command>)> {
    compact_behind_change(world).or_else(|| change_at_doubted_leader(world, serial))
}

/// Asks the leader to save a snapshot, if another node holds a membership change that can never commit, or if
/// the snapshot would contain a joint membership.
fn compact_behind_change(world: &World<RaftSpec>) -> Option<(NodeId, Request<Command>)> {
    let leader = leader(world)?;
    let applied = world.node(leader.id())?.applied;
    let saved = leader.snapshot().map_or(0, |snapshot| snapshot.last.index.0);
    let is_joint =
        members::committed_up_to(world.history(), Index(applied)).is_some_and(|(_, it)| it.is_joint());
    let mut doomed = world.nodes().iter().filter_map(|node| Some((node, doomed_change(world, node)?)));
    // No further snapshot is needed once the leader has one that ends in a later term than the doomed change.
    let is_needed = doomed.any(|(node, index)| {
        leader.snapshot().is_none_or(|it| Some(it.last.term) <= node.machine.term_at(index))
    });
    (applied > saved && (is_joint || is_needed)).then(|| (leader.id(), snapshots::save(applied)))
}

/// Asks a leader for a membership change when it may be about to lose its leadership: it has uncommitted
/// entries, or another node is campaigning or in a later term. We only change an address, because the leader
/// accepts that even if no member replies.
fn change_at_doubted_leader(world: &World<RaftSpec>, serial: u64) -> Option<(NodeId, Request<Command>)> {
    let oldest = world.machines().filter(|raft| raft.is_leader()).min_by_key(|raft| raft.term())?;
    let mut rivals = world.machines().filter(|raft| raft.id() != oldest.id());
    let is_doubted =
        rivals.any(|raft| raft.term() > oldest.term() || matches!(raft.role(), Role::PreCandidate { .. }));
    let is_waiting = oldest.commit() < oldest.last().index;
    if !(is_doubted || is_waiting) || oldest.is_changing_members() {
        return None;
    }
    let change = MemberChange::Move { node: oldest.id(), address: Run::one(serial.to_le_bytes()[0]) };
    Some((oldest.id(), Request::ChangeMembers { id: members::REQUEST, changes: vec![change] }))
}
