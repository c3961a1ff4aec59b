//! Models membership changes: the nodes that join, the operator's requests, and the quorums that result.
//!
//! This module computes majorities itself instead of calling the crate under test, so that a bug in the
//! crate's quorum logic is detected.

use std::sync::Arc;

use quorate::Payload;
use quorate::durable::Record;
use quorate::id::{NodeId, RequestId};
use quorate::raft::{
    Entry, EntryPayload, Index, LOG, Member, MemberChange, Membership, Raft, Request, Status, StoreId, Timer,
};

use super::history::{History, NodeSet};
use super::spec::Expect;
use super::worlds::limits;
use super::{Application, Call, RaftOf, RaftSpec};
use quorate_check::check::{Level, by_level};
use quorate_check::node::Node;
use quorate_check::simulate::Rng;
use quorate_check::spec::Property;
use quorate_check::world::{Action, ActionOf, Limits, Script, World};

/// The id of every request that changes members. No proposal has it.
pub(super) const REQUEST: RequestId = RequestId((1 << 40) - 1);

/// The store of every node in these worlds.
const STORE: StoreId = StoreId(0);

/// Who votes in the old majority, and who in the new one.
pub(super) const MAJORITIES: [fn(Status) -> bool; 2] = [
    |status| matches!(status, Status::Voter | Status::Demoting | Status::Leaving),
    |status| matches!(status, Status::Voter | Status::Joining),
];

impl<A: Application> RaftSpec<A> {
    /// Whether the members can change in this world.
    pub(super) fn changes_members(&self) -> bool {
        self.joiners > 0
            || !self.member_changes.is_empty()
            || self.script.iter().flatten().any(|call| matches!(call, Call::Change(_)))
    }

    /// For the prologue: the next action that carries out `member_changes` before the script begins. That is
    /// the next request, or the probe timer if a learner is waiting for promotion.
    pub(super) fn prepare_members(&self, world: &World<Self>) -> Option<ActionOf<Self>> {
        let leader = world.machines().find(|raft| raft.is_leader() && self.checks_reads)?;
        if leader
            .membership()
            .members()
            .iter()
            .any(|member| matches!(member.status, Status::Promoting { .. }))
        {
            return Some(Action::Fire(leader.id(), Timer::Probe, Script::new()));
        }
        let changes = self.member_changes.get(usize::try_from(world.spent().requests).ok()?)?;
        Some(Action::Request(leader.id(), forced(changes), Script::new()))
    }

    /// This node and its configuration. A node that joins the cluster knows no voters.
    pub(super) fn member(&self, node: NodeId) -> Member {
        let mut config = Arc::clone(&self.config);
        if config.slot_of(node).is_none() {
            Arc::make_mut(&mut config).voters.clear();
        }
        if config.priority != self.priority(node) {
            Arc::make_mut(&mut config).priority = self.priority(node);
        }
        Member { me: node, config }
    }

    /// The next request of the operator, if `leader` can carry it out now.
    pub(super) fn next_change(&self, world: &World<Self>, leader: &RaftOf<A>) -> Option<Request<A::Command>> {
        let asked = usize::try_from(world.spent().requests).unwrap_or(usize::MAX);
        // The request count also includes saving a snapshot, so allow for one of those.
        let asked = if self.saves_snapshots { asked.saturating_sub(1) } else { asked };
        let changes = self.member_changes.get(asked).filter(|_| !leader.is_changing_members())?;
        Some(forced(changes))
    }
}

/// A request for `changes` that skips the check for live voters. Exhaustive searches use it, because that
/// check depends on when each peer last replied, and they do not model those times. Simulations send unforced
/// changes.
pub(super) fn forced<C>(changes: &[MemberChange]) -> Request<C> {
    Request::ChangeMembers { id: REQUEST, changes: [changes, &[MemberChange::Force]].concat() }
}

/// Adds `node` as a learner.
pub(super) fn add(node: u64) -> MemberChange {
    MemberChange::Add { node: NodeId(node), store: STORE, address: quorate::Run::EMPTY }
}

pub(super) const fn promote(node: u64, replaces: Option<NodeId>) -> MemberChange {
    MemberChange::Promote { node: NodeId(node), replaces }
}

pub(super) const fn remove(node: u64) -> MemberChange {
    MemberChange::Remove { node: NodeId(node) }
}

/// The latest committed members, and their index. `None` if they have never changed.
pub(super) fn committed<C, R>(history: &History<C, R>) -> Option<(Index, &Membership)> {
    committed_up_to(history, Index(u64::MAX))
}

/// The latest committed membership at or before `last`, and its index.
pub(super) fn committed_up_to<C, R>(history: &History<C, R>, last: Index) -> Option<(Index, &Membership)> {
    let entries = history.committed.iter().take(usize::try_from(last.0).unwrap_or(usize::MAX));
    entries.enumerate().rev().find_map(|(before, chosen)| members_in((before as u64 + 1, &chosen.entry)))
}

/// The membership entries that a node's log will have once its pending records are durable.
pub(super) fn logged<A: Application>(node: &Node<RaftSpec<A>>) -> Vec<(Index, &Membership)> {
    let mut all: Vec<_> = node.disk().log(LOG).filter_map(members_in).collect();
    for record in node.pending_records() {
        match record {
            Record::Truncate { log: LOG, from } => all.retain(|(index, _)| index.0 < *from),
            Record::Append { log: LOG, .. } => all.extend(record.appended().filter_map(members_in)),
            _ => {}
        }
    }
    all
}

pub(super) fn members_in<C>((index, entry): (u64, &Entry<C>)) -> Option<(Index, &Membership)> {
    match &entry.payload {
        EntryPayload::Members(members) => Some((Index(index), members)),
        _ => None,
    }
}

/// The voters of one of the [`MAJORITIES`].
pub(super) fn voters(members: &Membership, majority: fn(Status) -> bool) -> impl Iterator<Item = NodeId> {
    members.members().iter().filter(move |member| majority(member.status)).map(|member| member.node)
}

pub(super) fn votes(status: Status) -> bool {
    MAJORITIES.iter().any(|majority| majority(status))
}

pub(super) fn has_joining<C: Payload>(raft: &Raft<C>) -> bool {
    raft.membership().members().iter().any(|member| member.status == Status::Joining)
}

/// Whether the nodes that `agree` are a majority of both the old and the new voters.
pub(super) fn is_quorum(members: &Membership, agree: impl Fn(NodeId) -> bool) -> bool {
    MAJORITIES.into_iter().all(|majority| {
        voters(members, majority).filter(|node| agree(*node)).count() > voters(members, majority).count() / 2
    })
}

/// Returns a predicate on a set of lost nodes: whether the remaining nodes form a quorum of the committed
/// membership, and also of every later membership in any node's log.
pub(super) fn has_quorum_without<A: Application>(world: &World<RaftSpec<A>>) -> impl Fn(&[NodeId]) -> bool {
    let since = committed(world.history()).map_or(Index(0), |(index, _)| index);
    let logs = world
        .nodes()
        .iter()
        .flat_map(|node| node.disk().log(LOG).filter_map(members_in).chain(logged::<A>(node)));
    let later: Vec<_> = logs.filter(|(index, _)| *index > since).collect();
    let holders = holders(world);
    move |lost| {
        let is_left =
            |voters: NodeSet| 2 * lost.iter().filter(|node| voters.contains(**node)).count() < voters.len();
        holders.iter().all(|(voters, _)| is_left(*voters))
            && later.iter().all(|(_, members)| is_quorum(members, |node| !lost.contains(&node)))
    }
}

/// Which voters must hold the committed entries. Returns the new and the old voters, each with the index up
/// to which a majority of them must hold the log.
///
/// A majority of the new voters must hold all committed entries. The old voters only need to hold those up to
/// the latest committed membership entry. After that entry, a leader may have ended the joint change, and
/// then commits with the new voters alone.
pub(super) fn holders<A: Application>(world: &World<RaftSpec<A>>) -> [(NodeSet, Index); 2] {
    let all = Index(u64::MAX);
    let Some((index, members)) = committed(world.history()) else {
        let joined = world.machines().filter(|raft| !raft.config().voters.is_empty()).count();
        return [(NodeSet::first(joined), all); 2];
    };
    let [old, new] = MAJORITIES.map(|majority| {
        let mut set = NodeSet::default();
        voters(members, majority).for_each(|node| set.insert(node));
        set
    });
    [(new, all), (old, index)]
}

/// The situations that worlds with changes must reach.
pub(super) fn properties<A: Application>(spec: &RaftSpec<A>) -> Vec<Property<RaftSpec<A>>> {
    if spec.member_changes.is_empty() {
        return Vec::new();
    }
    let mut all: Vec<Property<RaftSpec<A>>> =
        vec![Property::sometimes("a change of members ends", |world| {
            let ended = |members: &Membership| {
                members
                    .members()
                    .iter()
                    .all(|member| matches!(member.status, Status::Voter | Status::Learner | Status::Removed))
            };
            committed(world.history()).is_some_and(|(_, members)| ended(members))
        })];
    if spec.candidates.iter().any(|(_, node)| spec.config.slot_of(*node).is_none()) {
        all.push(Property::sometimes("a learner leads", |world| {
            world.machines().any(|raft| {
                raft.is_leader() && raft.membership().get(raft.id()).is_some_and(|own| !votes(own.status))
            })
        }));
    }
    all
}

/// A change of random members, which may be invalid.
pub(super) fn any_change<C>(nodes: &[NodeId], dice: &mut Rng) -> Request<C> {
    let mut any = || dice.pick(nodes).copied().unwrap_or_default().0;
    let (node, other) = (any(), any());
    let changes = match dice.between(0, 6) {
        0 => vec![add(node)],
        1 | 2 => vec![add(node), promote(node, Some(NodeId(other)))],
        3 => vec![promote(node, None)],
        4 => vec![add(node), promote(node, None), remove(other)],
        5 => vec![remove(node)],
        _ => vec![MemberChange::Demote { node: NodeId(node) }],
    };
    Request::ChangeMembers { id: REQUEST, changes }
}

/// A random change that is likely to be accepted, because it suits the status that `raft` has on record for
/// the chosen node.
pub(super) fn fitting_change<C: Payload>(raft: &Raft<C>, nodes: &[NodeId], dice: &mut Rng) -> Request<C> {
    let node = dice.pick(nodes).copied().unwrap_or_default();
    let replaces =
        dice.pick(raft.membership().members()).map(|member| member.node).filter(|_| dice.per_mille(300));
    let changes = match (raft.membership().get(node).map(|member| member.status), dice.below(4)) {
        (None | Some(Status::Removed), 0 | 1) => vec![add(node.0)],
        (None | Some(Status::Removed), _) => vec![add(node.0), promote(node.0, replaces)],
        (_, 0) => vec![remove(node.0)],
        (Some(Status::Learner), 1) => {
            [promote(node.0, None)].into_iter().chain(replaces.map(|other| remove(other.0))).collect()
        }
        (Some(Status::Learner), _) => vec![promote(node.0, replaces)],
        (_, 1) => vec![MemberChange::Move { node, address: quorate::Run::one(u8::from(replaces.is_some())) }],
        _ => vec![MemberChange::Demote { node }],
    };
    Request::ChangeMembers { id: REQUEST, changes }
}

/// A cycle through every kind of membership change, with one for each request of a random walk. Some will be
/// refused, depending on which earlier ones took effect.
pub(super) fn every_kind_of_change() -> Vec<Vec<MemberChange>> {
    let kinds = [
        vec![add(2), promote(2, None)],
        vec![remove(1)],
        vec![add(3), promote(3, Some(NodeId(2)))],
        vec![MemberChange::Demote { node: NodeId(0) }],
        vec![promote(0, None)],
        vec![add(1), promote(1, Some(NodeId(3)))],
        vec![remove(0)],
    ];
    kinds.iter().cycle().take(20).cloned().collect()
}

/// Whether `node` must follow this leader: it is a member and was not removed.
pub(super) fn is_expected<C: Payload>(leader: &Raft<C>, node: NodeId) -> bool {
    leader.membership().get(node).is_some_and(|member| member.status != Status::Removed)
}

fn changing(nodes: u64, joiners: u64, terms: u64, changes: &[&[MemberChange]]) -> RaftSpec {
    let member_changes = changes.iter().map(|changes| changes.to_vec()).collect();
    RaftSpec { joiners, member_changes, starts_with_leader: true, ..RaftSpec::new(nodes, terms) }
}

/// The smallest membership change: a single voter adds a learner, and promotes it.
pub(super) fn learner(level: Level) -> (RaftSpec, Limits) {
    let spec = changing(1, 1, 2, &[&[add(1), promote(1, None)]]);
    (spec, limits(2, by_level(level, 1, 2, 2), by_level(level, 0, 1, 1), 1))
}

/// Like [`learner`], but the new node may have to catch up from a snapshot, which may or may not contain the
/// membership change.
pub(super) fn learner_snapshot(level: Level) -> (RaftSpec, Limits) {
    let spec = learner(level).0.configured(|config| config.trailing_entries = 0).without_heartbeats();
    (
        RaftSpec { saves_snapshots: true, ..spec },
        limits(by_level(level, 1, 2, 2), 1, by_level(level, 0, 0, 1), 2),
    )
}

/// A new node replaces one of two voters, so the old and the new majority differ during the joint change.
pub(super) fn joint(level: Level) -> (RaftSpec, Limits) {
    let spec = changing(2, 1, 2, &[&[add(2), promote(2, Some(NodeId(1)))]]);
    (spec, limits(2, by_level(level, 0, 1, 1), by_level(level, 0, 0, 1), 1))
}

/// The leader removes itself. It must commit the change without counting its own vote in the new majority,
/// and then hand over.
pub(super) fn membership(level: Level) -> (RaftSpec, Limits) {
    let spec = changing(3, 0, 2, &[&[remove(0)]]);
    let spec = RaftSpec { expect: Expect { reelects: true, ..Expect::default() }, ..spec };
    (spec.without_heartbeats(), limits(2, by_level(level, 0, 1, 1), by_level(level, 0, 0, 1), 1))
}

/// A member is removed, dropped from the list, and added again, all in one term. Late replies from before its
/// removal must not count afterwards.
pub(super) fn rejoin(level: Level) -> (RaftSpec, Limits) {
    let drops = MemberChange::Move { node: NodeId(0), address: quorate::Run::EMPTY };
    let changes: [&[MemberChange]; 3] = [&[remove(1)], &[drops], &[add(1)]];
    let spec = RaftSpec { keeps_late_replies: true, ..changing(2, 0, 1, &changes) };
    (spec.without_heartbeats(), limits(by_level(level, 2, 3, 3), by_level(level, 0, 1, 1), 0, 3))
}
