//! States in which three features meet, such as a snapshot, a change of members and a change of the leader.
//!
//! Random requests seldom reach them: a leader must accept a change just when it has lost its followers, and its successor must
//! compact its log before the old leader returns. So some runs are *aimed*: they draw requests often, send these two
//! whenever their moment has come, and omit most others.

use quorate::Run;
use quorate::durable::Record;
use quorate::id::NodeId;
use quorate::raft::{Index, LOG, MemberChange, Request, Role};

use super::simulation::leader;
use super::{Command, RaftSpec, members, snapshots};
use quorate_check::node::Node;
use quorate_check::simulate::{Feature, to_usize};
use quorate_check::world::World;

/// How many of a thousand runs with four or five voters are aimed instead.
pub(super) const AIMED_PER_MILLE: u32 = 500;
/// How many of a thousand draws of an aimed run yield an ordinary request, and the most requests of such a run.
pub(super) const ORDINARY_PER_MILLE: u32 = 25;
pub(super) const REQUESTS: u64 = 180;
/// The least number of draws in each interval between two heartbeats.
pub(super) const DRAWS_PER_HEARTBEAT: u32 = 4;

/// Each state lasts from a step of a follower until the records of that step are durable.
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

/// Whether a run is aimed. A majority of its voters can go on without the leader, and retains no entries behind a snapshot.
pub(super) fn is_aimed(spec: &RaftSpec) -> bool {
    spec.joiners > 0 && spec.config.voters.len() >= 3 && spec.config.trailing_entries == 0
}

/// Only the installation of a snapshot truncates a log from index 0.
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

/// The leader saves a snapshot while another node holds a change that cannot commit, or while its applied members are joint.
fn compact_behind_change(world: &World<RaftSpec>) -> Option<(NodeId, Request<Command>)> {
    let leader = leader(world)?;
    let applied = world.node(leader.id())?.applied;
    let saved = leader.snapshot().map_or(0, |snapshot| snapshot.last.index.0);
    let is_joint =
        members::committed_up_to(world.history(), Index(applied)).is_some_and(|(_, it)| it.is_joint());
    let mut doomed = world.nodes().iter().filter_map(|node| Some((node, doomed_change(world, node)?)));
    // One snapshot of the new term suffices.
    let is_needed = doomed.any(|(node, index)| {
        leader.snapshot().is_none_or(|it| Some(it.last.term) <= node.machine.term_at(index))
    });
    (applied > saved && (is_joint || is_needed)).then(|| (leader.id(), snapshots::save(applied)))
}

/// A leader gets a change while its entries wait, or while another node campaigns or leads. A new address needs no reply
/// of any member, so it is accepted.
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
