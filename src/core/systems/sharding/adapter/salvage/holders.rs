//! A recovery fails closed: every *holder*, which is a node or group that may have a copy of the lost keys,
//! must have answered or have been removed by an operator.
//!
//! The reason is that a rescue destroys all other copies. The survivors of the emptied group are deleted, and
//! the source of a move drops its shard. A node that is merely switched off may have every write, and only an
//! operator knows whether it will return. So we derive the holders from the layout alone, and treat each as
//! silent until it answers.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::{Claims, Remedy};
use crate::id::{GroupId, NodeId};
use crate::replicated::backup::{NewerSource, RecoverySource, SourceVerdict};
use crate::sharding::{Export, Layout, MoveId, StepReply};

/// The advice that an operator sees for a member that has not answered.
pub const SILENT_MEMBER: &str = "it has not answered: start it and run `recover`, or remove it";

/// A node or group that may have a copy of the lost keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Holder {
    /// A member of a lost group.
    Member(GroupId, NodeId),
    /// The source of an unfinished move into a lost group. This group is not lost itself, so we ask it with a
    /// linearizable read instead of asking each member.
    Source(GroupId, MoveId),
}

/// The members of `group` that no operator has removed.
pub fn members_left(layout: &Layout, group: GroupId) -> Vec<NodeId> {
    let members = layout.group(group).into_iter().flat_map(|group| group.members.iter().copied());
    members.filter(|id| layout.node(*id).is_some_and(|node| !node.is_written_off())).collect()
}

impl Claims {
    /// Adds the report of `node`, a member of the lost `group`, as a source, and returns its index. If the
    /// report has no log position, the member still counts as not having answered.
    pub fn list_member(&mut self, group: GroupId, node: NodeId, source: RecoverySource) -> usize {
        let holder = Holder::Member(group, node);
        if source.last.is_some() {
            self.silent.remove(&holder);
        } else if let Some(silent) = self.silent.get_mut(&holder) {
            silent.clone_from(&source);
        }
        self.list(source)
    }

    /// [Asks the previous owners](Self::ask_previous_owners), trying each member that this node `reaches`.
    /// The read is linearizable, so one reply is enough. If an owner does not reply, we record which of its
    /// nodes the operator should start.
    pub fn ask_sources(
        &mut self,
        layout: &Layout,
        reaches: impl Fn(NodeId) -> bool,
        mut read: impl FnMut(NodeId, GroupId, Export) -> Option<StepReply>,
    ) {
        self.ask_previous_owners(|owner, export| {
            let mut reached = members_left(layout, owner).into_iter().filter(|node| reaches(*node));
            reached.find_map(|node| read(node, owner, export.clone()))
        });
        for (&place, &(owner, id)) in &self.previous_owners {
            let Some(silent) = self.silent.get_mut(&Holder::Source(owner, id)) else { continue };
            let mut absent = members_left(layout, owner);
            if !absent.iter().all(|node| reaches(*node)) {
                absent.retain(|node| !reaches(*node));
            }
            *silent = silent_source(owner, id, &absent);
            self.sources[place].clone_from(silent);
        }
    }

    /// Checks that every holder has answered. Otherwise only an operator may [accept the loss](Self::accept_loss).
    pub fn check_answers(&self) -> Result<(), NewerSource> {
        let silent = self.silent.values().next();
        silent.map_or(Ok(()), |source| Err(NewerSource { source: Box::new(source.clone()) }))
    }

    /// Checks that a restore deletes no newer copy. The best survivors and the sections of the backup must have been added.
    pub fn check_restore(&self) -> Result<(), NewerSource> {
        // Report a silent holder before a newer survivor. Accepting the loss overrides both errors, so an
        // operator who saw only the newer survivor would unknowingly give up the silent holder's data too.
        self.check_answers()?;
        self.plan(Remedy::Restore).check()
    }

    /// The lost groups that may have any of the keys.
    pub fn groups_with_keys(&self) -> Vec<GroupId> {
        self.groups.iter().filter(|(_, ranges)| !ranges.is_empty()).map(|(group, _)| *group).collect()
    }

    /// Removes the claims of previous owners that have not answered, so that older sources can supply those
    /// keys.
    pub fn accept_loss(&mut self) {
        let silent: Vec<_> = self.silent_sources().map(|(place, _)| place).collect();
        self.claims.retain(|claim| !silent.contains(&claim.place));
    }

    /// Checks that a newer `layout` has no holder that we did not know when the recovery began. Fails with
    /// the group of such a holder, because nobody has asked it for its copy.
    pub fn check_holders(&self, layout: &Layout) -> Result<(), GroupId> {
        let later = Self::of_lost_groups(layout, self.only);
        let unasked = later.holders.difference(&self.holders).next();
        unasked.map_or(Ok(()), |(Holder::Member(group, _) | Holder::Source(group, _))| Err(*group))
    }

    /// Checks that this node, `me`, may run the recovery of `group`. It must be a survivor of the group,
    /// unless no survivor has answered and another group may supply keys. The error lists the survivors that
    /// have answered.
    pub fn check_place(&self, layout: &Layout, group: GroupId, me: NodeId) -> Result<(), Vec<NodeId>> {
        let mut survivors = members_left(layout, group);
        survivors.retain(|id| *id == me || !self.silent.contains_key(&Holder::Member(group, *id)));
        let has_other_owner =
            self.groups.keys().any(|other| *other != group) || !self.previous_owners.is_empty();
        let is_suitable = survivors.contains(&me) || (survivors.is_empty() && has_other_owner);
        if is_suitable { Ok(()) } else { Err(survivors) }
    }

    /// In a salvage: the nodes that may hold keys according to the saved layout, but are not among those
    /// whose directories we have `seen`.
    pub fn unseen_members(&self, seen: &[NodeId]) -> Vec<NodeId> {
        let groups = self.saved.groups().filter(|(_, group)| group.shards > 0 || group.moving.is_some());
        let members: BTreeSet<_> = groups.flat_map(|(id, _)| members_left(&self.saved, id)).collect();
        members.into_iter().filter(|node| !seen.contains(node)).collect()
    }

    /// For each previous owner that has not answered: its index in `sources`, and the move in which it gave
    /// its shard away.
    pub(in crate::systems::sharding::adapter) fn silent_sources(
        &self,
    ) -> impl Iterator<Item = (usize, MoveId)> {
        let owners = self.previous_owners.iter();
        owners
            .filter(|(_, (owner, id))| self.silent.contains_key(&Holder::Source(*owner, *id)))
            .map(|(place, (_, id))| (*place, *id))
    }

    /// Computes the holders from `layout`, and marks each as not having answered yet. We skip the members of
    /// a lost group that has none of the keys.
    pub(super) fn add_holders(&mut self, layout: &Layout) {
        for group in self.groups_with_keys() {
            for node in members_left(layout, group) {
                self.silent.insert(Holder::Member(group, node), silent_member(group, node));
            }
        }
        for &(owner, id) in self.previous_owners.values() {
            let source = silent_source(owner, id, &members_left(layout, owner));
            self.silent.insert(Holder::Source(owner, id), source);
        }
        self.holders = self.silent.keys().copied().collect();
    }
}

fn silent_member(group: GroupId, node: NodeId) -> RecoverySource {
    RecoverySource {
        name: node.to_string(),
        group: Some(group),
        remark: Some(SILENT_MEMBER.into()),
        verdict: SourceVerdict::Uncertain,
        ..RecoverySource::default()
    }
}

fn silent_source(owner: GroupId, id: MoveId, absent: &[NodeId]) -> RecoverySource {
    let nodes = absent.iter().map(ToString::to_string).collect::<Vec<String>>().join(", ");
    RecoverySource {
        name: owner.to_string(),
        remark: Some(format!(
            "it may have the shard of {id}, but no leader of it has answered: start {nodes} and run `recover`, or remove \
             those that are dead"
        )),
        verdict: SourceVerdict::Uncertain,
        ..RecoverySource::default()
    }
}
