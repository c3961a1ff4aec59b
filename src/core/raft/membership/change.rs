//! Membership changes, as pure functions from one list of members to the next.

use alloc::vec::Vec;
use core::fmt;

use super::{MemberInfo, Membership, MembershipError, Status};
use crate::Run;
use crate::id::NodeId;
use crate::quorum::SlotSet;
use crate::raft::StoreId;

/// A change that an operator asks for.
///
/// To replace a member, add the new one and promote it with `replaces`: both in one request.
///
/// If a request promotes learners and also removes or demotes voters, no voter leaves first. If the learners have caught up,
/// all of it is one joint change. Otherwise each removed voter stays until one of the learners replaces it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum MemberChange {
    /// Adds a learner: it receives the log, and has no vote.
    Add {
        /// Its node. An id that was removed comes back only with the same store. A node with an empty disk gets a new id.
        node: NodeId,
        /// Its store, which the new node reports: see [`Notice::Joining`](crate::raft::Notice::Joining).
        store: StoreId,
        /// Its address, for the application.
        #[cfg_attr(feature = "check", permute(skip))]
        address: Run<u8>,
    },
    /// Gives a learner a vote, as soon as it has caught up with the leader.
    Promote {
        /// The learner.
        node: NodeId,
        /// A member that is removed in the same step.
        replaces: Option<NodeId>,
    },
    /// Takes away a member's vote, or its coming promotion. It goes on as a learner.
    Demote {
        /// The member.
        node: NodeId,
    },
    /// Removes a member. A leader may remove itself; then it hands over to another voter.
    Remove {
        /// The member.
        node: NodeId,
    },
    /// Changes the address of a member.
    Move {
        /// The member.
        node: NodeId,
        /// Its new address.
        #[cfg_attr(feature = "check", permute(skip))]
        address: Run<u8>,
    },
    /// Skips the check of [`ChangeError::NoLiveMajority`] for this request. **The cluster is unavailable until a majority
    /// of the new voters runs.** The change still needs a majority of the old voters.
    Force,
}

/// Why a change of the members is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum ChangeError {
    /// Another change is in progress. Try again later.
    InProgress,
    /// The node is no member.
    NotAMember(NodeId),
    /// The node is a member already.
    AlreadyAMember(NodeId),
    /// The id belongs to another store. A node with a new disk needs a new id: the others could confuse its votes with
    /// those of the old disk.
    IdInUse(NodeId),
    /// The node is not a learner, so it cannot be promoted.
    NotALearner(NodeId),
    /// The list of members would be invalid.
    Invalid(MembershipError),
    /// No majority of the new voters stores entries, so the change would stop the cluster. See [`MemberChange::Force`].
    ///
    /// The node is a voter that does not count. It has not replied within the longest election timeout, or has stored none of the
    /// entries that it lacks for [`disk_timeout`](crate::raft::Config::disk_timeout), or its disk is full while a majority has room.
    ///
    /// Or it has not caught up. Bare Raft answers at once, and counts a voter to which it has sent all committed entries: under load
    /// or just after an election, try again. A `Replica` and a `Managed` replica first append an empty entry, and count a voter that
    /// stores it within `disk_timeout`. So only they notice a disk that has hung since the last write.
    NoLiveMajority(NodeId),
    /// This learner has not caught up, and the request demotes a voter, or removes more voters than it promotes learners.
    NotCaughtUp(NodeId),
    /// The address of this node is `0.0.0.0` or `::`. The driver refuses it: Raft itself does not read addresses.
    WildcardAddress(NodeId),
    /// The list of members would not fit into a [message](crate::machine::Machine::fit_to_messages) beside a chunk of a snapshot, so
    /// no member could catch up from a snapshot.
    ///
    /// A member takes its address and about 13 bytes. Messages of 8 KiB have room for 50 members with IPv4 addresses, or for 6 with
    /// addresses of 250 bytes. For more, lower `max_chunk_bytes` on all nodes.
    TooLong {
        /// The length of the encoded list.
        bytes: u32,
        /// The room for it.
        limit: u32,
    },
}

impl fmt::Display for ChangeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::InProgress => f.write_str("another change of members is in progress: try again later"),
            Self::NotAMember(node) => write!(f, "{node} is not a member"),
            Self::AlreadyAMember(node) => write!(f, "{node} is a member already"),
            Self::IdInUse(node) => {
                write!(f, "{node} was a member with another disk: give the node with the new disk a new id")
            }
            Self::NotALearner(node) => write!(f, "{node} is not a learner: only a learner can be promoted"),
            Self::Invalid(reason) => reason.fmt(f),
            Self::NoLiveMajority(node) => write!(
                f,
                "{node} does not reply, stores no entries, is behind or is full, so the new voters would have no majority: start, repair, remove or replace it first, or force the change"
            ),
            Self::NotCaughtUp(node) => {
                write!(f, "{node} has not caught up: add and promote it first, then remove or demote voters")
            }
            Self::WildcardAddress(node) => {
                write!(
                    f,
                    "the address of {node} is a wildcard, such as 0.0.0.0: name one that the other nodes can reach"
                )
            }
            Self::TooLong { bytes, limit } => write!(
                f,
                "the members would take {bytes} bytes, but a message has room for {limit}: remove a member first, shorten the addresses, or lower max_chunk_bytes on all nodes"
            ),
        }
    }
}

impl core::error::Error for ChangeError {}

impl Membership {
    /// Applies `changes` in order, and returns the new membership. Members that were already `Removed` are
    /// dropped from the list. `caught_up` has the slots of the learners that could be given a vote right
    /// away.
    pub(super) fn changed(&self, changes: &[MemberChange], caught_up: SlotSet) -> Result<Self, ChangeError> {
        let mut members = self.members.clone();
        for change in changes {
            apply(&mut members, change)?;
        }
        exchange_voters(&mut members, changes, |node| {
            self.slot_of(node).is_some_and(|slot| caught_up.contains(slot))
        })?;
        let is_kept = |member: &MemberInfo| {
            let was_removed = self.get(member.node).is_some_and(|before| before.status == Status::Removed);
            member.status != Status::Removed || !was_removed
        };
        members.retain(is_kept);
        Self::try_from(members).map_err(ChangeError::Invalid)
    }

    /// Promotes the learners in `caught_up` that are waiting for a vote, and starts removing the members that
    /// they replace. `None` if no such learner is waiting.
    pub(super) fn promoted(&self, caught_up: SlotSet) -> Option<Self> {
        let mut members = self.members.clone();
        let mut replaced = Vec::new();
        let mut changes = false;
        for (slot, member) in members.iter_mut().enumerate() {
            if let Status::Promoting { replaces } = member.status
                && caught_up.contains(slot)
            {
                member.status = Status::Joining;
                replaced.extend(replaces);
                changes = true;
            }
        }
        for member in members.iter_mut().filter(|member| replaced.contains(&member.node)) {
            member.status = removed(member.status);
        }
        Self::try_from(members).ok().filter(|_| changes)
    }

    /// The membership that ends a joint change, in which only the new voters have a vote.
    pub(super) fn after_joint(&self) -> Self {
        let mut members = self.members.clone();
        for member in &mut members {
            member.status = match member.status {
                Status::Joining => Status::Voter,
                Status::Demoting => Status::Learner,
                Status::Leaving => Status::Removed,
                other => other,
            };
        }
        // This cannot fail: a joint membership has at least one new voter, and that one stays a voter.
        Self::try_from(members).unwrap_or_else(|_| self.clone())
    }

    /// The slots of the learners that will be promoted once they have caught up.
    pub(super) fn promoting(&self) -> impl Iterator<Item = usize> {
        let members = self.members.iter().enumerate();
        members.filter(|(_, member)| matches!(member.status, Status::Promoting { .. })).map(|(slot, _)| slot)
    }
}

fn apply(members: &mut Vec<MemberInfo>, change: &MemberChange) -> Result<(), ChangeError> {
    match change {
        MemberChange::Add { node, store, address } => return add(members, *node, *store, address),
        MemberChange::Promote { node, replaces } => {
            if let Some(replaced) = replaces {
                present(members, *replaced)?;
            }
            let member = present(members, *node)?;
            if !matches!(member.status, Status::Learner | Status::Promoting { .. }) {
                return Err(ChangeError::NotALearner(*node));
            }
            member.status = Status::Promoting { replaces: replaces.filter(|other| other != node) };
        }
        MemberChange::Demote { node } => {
            let member = present(members, *node)?;
            member.status = match member.status {
                Status::Voter => Status::Demoting,
                Status::Promoting { .. } => Status::Learner,
                other => other,
            };
        }
        MemberChange::Remove { node } => {
            let member = present(members, *node)?;
            member.status = removed(member.status);
        }
        MemberChange::Move { node, address } => present(members, *node)?.address = address.clone(),
        MemberChange::Force => {}
    }
    Ok(())
}

/// Handles a request that both promotes learners and removes or demotes voters, so that no voter leaves
/// before its replacement has a vote.
///
/// If all these learners have caught up, everything happens in one joint change. Otherwise each removed voter
/// keeps its vote, and is paired with a learner that will replace it later. The request fails if a voter
/// cannot be paired: there are too few learners, or it is being demoted.
fn exchange_voters(
    members: &mut [MemberInfo],
    changes: &[MemberChange],
    is_caught_up: impl Fn(NodeId) -> bool,
) -> Result<(), ChangeError> {
    let leaves = |member: &MemberInfo| matches!(member.status, Status::Leaving | Status::Demoting);
    if !members.iter().any(leaves) {
        return Ok(());
    }
    let is_named = |learner| {
        changes.iter().any(|change| matches!(change, MemberChange::Promote { node, .. } if *node == learner))
    };
    let promotion = |member: &MemberInfo| match member.status {
        Status::Promoting { replaces } if is_named(member.node) => Some((member.node, replaces)),
        _ => None,
    };
    let mut promotions: Vec<_> = members.iter().filter_map(promotion).collect();
    let Some(lagging) = promotions.iter().map(|(node, _)| *node).find(|node| !is_caught_up(*node)) else {
        for member in members {
            if promotions.iter().any(|(_, replaces)| *replaces == Some(member.node)) {
                member.status = removed(member.status);
            } else if promotion(member).is_some() {
                member.status = Status::Joining;
            }
        }
        return Ok(());
    };
    for voter in members.iter_mut().filter(|member| leaves(member)) {
        if promotions.iter().all(|(_, replaces)| *replaces != Some(voter.node)) {
            let free = promotions.iter_mut().find(|(_, replaces)| replaces.is_none());
            let (_, replaces) =
                free.filter(|_| voter.status == Status::Leaving).ok_or(ChangeError::NotCaughtUp(lagging))?;
            *replaces = Some(voter.node);
        }
        voter.status = Status::Voter;
    }
    for (node, replaces) in promotions {
        present(members, node)?.status = Status::Promoting { replaces };
    }
    Ok(())
}

fn add(
    members: &mut Vec<MemberInfo>,
    node: NodeId,
    store: StoreId,
    address: &Run<u8>,
) -> Result<(), ChangeError> {
    let added = MemberInfo { node, store, address: address.clone(), status: Status::Learner };
    match members.binary_search_by_key(&node, |member| member.node) {
        Err(at) => members.insert(at, added),
        Ok(at) => match members.get_mut(at) {
            Some(member) if member.store != store => return Err(ChangeError::IdInUse(node)),
            Some(member) if member.status == Status::Removed => *member = added,
            _ => return Err(ChangeError::AlreadyAMember(node)),
        },
    }
    Ok(())
}

/// Finds the member `node`. Fails if there is none, or if it has been removed.
fn present(members: &mut [MemberInfo], node: NodeId) -> Result<&mut MemberInfo, ChangeError> {
    let member = members.iter_mut().find(|member| member.node == node && member.status != Status::Removed);
    member.ok_or(ChangeError::NotAMember(node))
}

/// The next status of a member that is being removed. A voter first becomes `Leaving`, because it still
/// counts in the old majority during the joint change.
const fn removed(status: Status) -> Status {
    match status {
        Status::Voter | Status::Demoting | Status::Leaving => Status::Leaving,
        Status::Learner | Status::Promoting { .. } | Status::Joining | Status::Removed => Status::Removed,
    }
}
