//! The members of a cluster, and which of them vote (paper, section 6; thesis, chapter 4).
//!
//! A membership is stored as a log entry, and takes effect as soon as that is appended. Until there is such
//! an entry, the members are the voters that the cluster was created with.
//!
//! Every change of the voters uses joint consensus: during the change, elections and commits need a majority
//! of the old voters and also a majority of the new voters. So the quorums of two consecutive memberships
//! always share a voter, however many voters change together.
//!
//! We use joint consensus even if only one voter changes. That costs one more entry, but saves a second
//! algorithm with its own safety argument.

// | file | concern |
// |---|---|
// | `membership/change.rs` | changes that an operator asks for, and the steps in which they happen |
// | `membership/former.rs` | the nodes whose removal is committed |
// | `membership/lead.rs` | a leader appends these steps |
// | `membership/barrier.rs` | the new majority stores an empty entry before the voters change |
// | `membership/leave.rs` | a removed leader hands over; replication to a removed member ends |
// | `membership/log.rs` | the memberships in the log |

mod barrier;
mod change;
#[cfg(feature = "wire")]
mod former;
mod lead;
mod leave;
mod log;

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::fmt;

use super::{Index, Payload, Position, Raft, Role, StoreId};
use crate::Run;
use crate::id::NodeId;
use crate::quorum::{MAX_NODES, SlotSet, majority};

pub(super) use barrier::Barrier;
pub use change::{ChangeError, MemberChange};
pub(super) use log::Memberships;

/// The longest address of a member, in bytes.
pub const MAX_ADDRESS_BYTES: usize = 256;

/// The members of a cluster.
///
/// The position of a member in the list is its *slot*: see [`SlotSet`].
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(try_from = "Vec<MemberInfo>", into = "Vec<MemberInfo>"))]
pub struct Membership {
    /// Ascending by node.
    members: Vec<MemberInfo>,
    /// The voters before the change that is in progress.
    old_voters: SlotSet,
    /// The voters after that change. Equal to `old_voters` if no change is in progress.
    new_voters: SlotSet,
}

/// A member of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_structs, reason = "its bytes are versioned on disk and on the wire")]
pub struct MemberInfo {
    /// Its node.
    pub node: NodeId,
    /// Its store. Replies from another store of this node do not count.
    pub store: StoreId,
    /// Its address, for the application. Empty if the application never gave one. At most [`MAX_ADDRESS_BYTES`].
    pub address: Run<u8>,
    /// What it takes part in.
    pub status: Status,
}

impl MemberInfo {
    /// The encoded length of this member. The wire format uses varints, with seven bits in each byte.
    fn encoded_bytes(&self) -> usize {
        let number_bytes = |number: u64| number.max(1).ilog2() as usize / 7 + 1;
        let address = number_bytes(self.address.len() as u64) + self.address.len();
        let status = match self.status {
            Status::Promoting { replaces } => 2 + replaces.map_or(0, |node| number_bytes(node.0)),
            _ => 1,
        };
        number_bytes(self.node.0) + number_bytes(self.store.0) + address + status
    }
}

/// What a member takes part in. Every member receives the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_enums, reason = "its bytes are versioned on disk and on the wire")]
pub enum Status {
    /// It votes.
    Voter,
    /// It has no vote.
    Learner,
    /// A learner that gets a vote as soon as it has caught up with the leader.
    Promoting {
        /// The member that is removed in the same step.
        replaces: Option<NodeId>,
    },
    /// It votes, but only in the new majority. Then it is a voter.
    Joining,
    /// It votes, but only in the old majority. Then it is a learner.
    Demoting,
    /// It votes, but only in the old majority. Then it is removed.
    Leaving,
    /// It was removed. It stays in the list until the next change, so that it learns of its removal from the log.
    Removed,
}

impl Status {
    const fn is_old_voter(self) -> bool {
        matches!(self, Self::Voter | Self::Demoting | Self::Leaving)
    }

    const fn is_new_voter(self) -> bool {
        matches!(self, Self::Voter | Self::Joining)
    }
}

/// Why a list of members is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum MembershipError {
    /// The members are not ascending by node, or a node is there twice.
    NotAscending,
    /// There are more than [`MAX_NODES`] members.
    TooMany,
    /// No member would have a vote.
    NoVoters,
    /// An address is longer than [`MAX_ADDRESS_BYTES`].
    AddressTooLong,
}

impl fmt::Display for MembershipError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotAscending => f.write_str("the members are not ascending, or one is there twice"),
            Self::TooMany => write!(f, "there would be more than {MAX_NODES} members: remove some first"),
            Self::NoVoters => f.write_str("no voter would be left: add or promote one first"),
            Self::AddressTooLong => write!(f, "an address is longer than {MAX_ADDRESS_BYTES} bytes"),
        }
    }
}

impl core::error::Error for MembershipError {}

impl TryFrom<Vec<MemberInfo>> for Membership {
    type Error = MembershipError;

    fn try_from(members: Vec<MemberInfo>) -> Result<Self, MembershipError> {
        let of = |votes: fn(Status) -> bool| {
            let mut voters = SlotSet::EMPTY;
            let slots = members.iter().enumerate().filter(|(_, member)| votes(member.status));
            slots.for_each(|(slot, _)| voters.insert(slot));
            voters
        };
        let (old_voters, new_voters) = (of(Status::is_old_voter), of(Status::is_new_voter));
        if members.len() > MAX_NODES {
            Err(MembershipError::TooMany)
        } else if !members.is_sorted_by(|a, b| a.node < b.node) {
            Err(MembershipError::NotAscending)
        } else if members.iter().any(|member| member.address.len() > MAX_ADDRESS_BYTES) {
            Err(MembershipError::AddressTooLong)
        } else if old_voters.is_empty() || new_voters.is_empty() {
            Err(MembershipError::NoVoters)
        } else {
            Ok(Self { members, old_voters, new_voters })
        }
    }
}

impl From<Membership> for Vec<MemberInfo> {
    fn from(membership: Membership) -> Self {
        membership.members
    }
}

impl Membership {
    /// The membership of a new cluster. Its store ids are placeholders, because registration records the real
    /// ones (see `recorded_store`).
    pub(super) fn of_voters(voters: &[NodeId]) -> Self {
        let member = |node: &NodeId| MemberInfo {
            node: *node,
            store: StoreId::default(),
            address: Run::EMPTY,
            status: Status::Voter,
        };
        // An empty list is invalid and gives the default, empty membership. Such a node waits until a leader
        // adds it.
        Self::try_from(voters.iter().map(member).collect::<Vec<_>>()).unwrap_or_default()
    }

    /// The members, ascending by node.
    #[must_use]
    pub fn members(&self) -> &[MemberInfo] {
        &self.members
    }

    /// The length of all members in the wire format.
    pub(super) fn encoded_bytes(&self) -> usize {
        self.members.iter().map(MemberInfo::encoded_bytes).sum()
    }

    /// The position of a node in the list of members.
    #[must_use]
    #[inline]
    pub fn slot_of(&self, node: NodeId) -> Option<usize> {
        // A linear search is faster than a binary search here, because there are few members.
        self.members.iter().position(|member| member.node == node)
    }

    /// The member with this node.
    #[must_use]
    pub fn get(&self, node: NodeId) -> Option<&MemberInfo> {
        self.slot_of(node).and_then(|slot| self.members.get(slot))
    }

    /// Whether a change of voters is in progress: decisions need two majorities.
    #[must_use]
    pub fn is_joint(&self) -> bool {
        self.old_voters != self.new_voters
    }

    /// The members with a vote in the old majority, in the new one, or in both.
    #[must_use]
    pub const fn voters(&self) -> SlotSet {
        self.old_voters.union(self.new_voters)
    }

    /// Whether these members can decide: a majority of the old voters, and one of the new ones.
    #[must_use]
    pub const fn is_quorum(&self, members: SlotSet) -> bool {
        has_majority(members, self.old_voters) && has_majority(members, self.new_voters)
    }

    /// The highest index that a quorum has reached, or `floor` if that is higher. `reached` gives the index of
    /// the member at a slot.
    #[inline]
    pub(super) fn reached_by_quorum(&self, floor: Index, reached: impl Fn(usize) -> Index) -> Index {
        let new = reached_by_majority(self.new_voters, floor, &reached);
        if self.is_joint() { new.min(reached_by_majority(self.old_voters, floor, &reached)) } else { new }
    }
}

/// Raises `floor` to the next index of a voter for as long as a majority of `voters` is beyond it. Most
/// acknowledgements commit nothing or one batch, so this takes one or two passes, which is cheaper than a sort.
#[inline]
fn reached_by_majority(voters: SlotSet, mut floor: Index, reached: &impl Fn(usize) -> Index) -> Index {
    let needed = majority(voters.len());
    loop {
        let mut ahead = 0;
        let mut lowest = Index(u64::MAX);
        for index in voters.iter().map(reached).filter(|index| *index > floor) {
            ahead += 1;
            lowest = lowest.min(index);
        }
        // If exactly a majority is ahead, the voter at `lowest` is needed for it, so no later index qualifies.
        match ahead.cmp(&needed) {
            Ordering::Less => return floor,
            Ordering::Equal => return lowest,
            Ordering::Greater => floor = lowest,
        }
    }
}

const fn has_majority(members: SlotSet, voters: SlotSet) -> bool {
    members.intersection(voters).len() >= majority(voters.len())
}

impl<C: Payload> Raft<C> {
    /// The members that count now: those of the latest such entry in the log, whether it is committed or not; else those in
    /// the snapshot; else the voters that the cluster was created with. A node that is to join has none.
    ///
    /// This is looked up each time, since truncation can bring earlier members back, even the first ones.
    #[must_use]
    pub fn membership(&self) -> &Arc<Membership> {
        self.log.memberships().latest().unwrap_or(&self.first_members.0)
    }

    /// Our own position in the list of members. `None` if we are not listed, or are listed with a different
    /// store id.
    #[inline]
    pub(super) fn own_slot(&self) -> Option<usize> {
        if let Role::Leader(leader) = &self.role {
            return leader.own_slot();
        }
        self.find_own_slot()
    }

    pub(super) fn find_own_slot(&self) -> Option<usize> {
        self.membership()
            .slot_of(self.me)
            .filter(|slot| self.is_own_store(self.recorded_store(*slot, self.me)))
    }

    pub(super) fn is_own_store(&self, recorded: Option<StoreId>) -> bool {
        recorded == Some(self.own_store())
    }

    /// The store id that the cluster has on record for the member `node` at `slot`. Only that store counts
    /// towards a quorum, because a different store of the same node may have forgotten its votes and entries.
    #[inline]
    pub(super) fn recorded_store(&self, slot: usize, node: NodeId) -> Option<StoreId> {
        match self.log.memberships().latest() {
            Some(membership) => membership.members().get(slot).map(|member| member.store),
            None => self.registered_store(node),
        }
    }

    /// Whether this node has a vote.
    #[inline]
    pub(super) fn has_vote(&self) -> bool {
        self.own_slot().is_some_and(|slot| self.membership().voters().contains(slot))
    }

    /// Lets a learner campaign, if it knows no leader and a candidate with an older log asks for its vote.
    /// The candidate's log ends at `last`.
    ///
    /// This breaks a deadlock. The candidate's log has an uncommitted entry that promotes us, so it may need
    /// our vote, which we must refuse. The other voters may in turn be unable to win without the candidate's
    /// vote. Campaigning is safe, because like any candidate we need a quorum of the voters in our own log,
    /// and our own vote does not count. If we win, we commit an entry and then hand over.
    pub(super) fn observe_candidate(&mut self, last: Position) {
        self.blocks_election |= last < self.last() && self.leader().is_none() && !self.may_campaign();
    }

    /// Whether we may campaign. Normally that requires a vote. We may also campaign if an uncommitted
    /// membership entry has taken our vote away, because we may be the only node with the latest log, and
    /// then nobody else could be elected (thesis, 4.2.2). For learners, see [`Self::observe_candidate`].
    pub(super) fn may_campaign(&self) -> bool {
        if self.blocks_election && self.own_slot().is_some_and(|slot| !self.is_removed(slot)) {
            return true;
        }
        let memberships = self.log.memberships();
        let latest = memberships.latest_index();
        let had_vote = || {
            let before = memberships.at(Index(latest.0.saturating_sub(1)));
            let before = before.as_ref().unwrap_or(&self.first_members.0);
            before.slot_of(self.me).is_some_and(|slot| before.voters().contains(slot))
        };
        self.has_vote() || (latest > self.commit && self.own_slot().is_some() && had_vote())
    }
}

#[cfg(test)]
mod tests;
