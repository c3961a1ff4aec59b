//! A leader changes the members: each step is an entry of the log.
//!
//! | step | when it is appended | members |
//! |---|---|---|
//! | requested | an operator asks for it, and no other change is in progress | new learners, new addresses; leaving voters |
//! | promotion | a learner that waits for a vote has caught up | joining voters, and the members that they replace |
//! | end of a joint change | the joint members are committed; by any leader | the new voters |
//!
//! A new leader need not commit an entry of its own before it changes the members. Two changes could then disagree only if
//! their majorities had no common voter. Let Z be the last members that two logs have in common. What follows Z in either
//! log needs a majority of the voters of Z, until its first joint entry is committed. Then a majority of Z has this entry,
//! and elects no leader without it.

use alloc::sync::Arc;
use alloc::vec::Vec;

use super::{ChangeError, MemberChange, Membership, has_majority};
use crate::id::RequestId;
use crate::machine::Context;
use crate::quorum::SlotSet;
use crate::raft::{EntryPayload, Index, Mode, Notice, Payload, Progress, Raft, Refusal, Role};
use crate::time::Time;

/// What shows that a new voter has caught up.
#[derive(Clone, Copy)]
pub(super) enum Evidence {
    /// All committed entries were sent to it. A leader that answers at once knows no more.
    Sent,
    /// It needs no snapshot, so the [barrier](super::barrier) is worth its wait.
    UsesLog,
    /// It has stored the entry at this index.
    Stored(Index),
}

const IN_PROGRESS: Refusal = Refusal::MemberChange(ChangeError::InProgress);

impl<C: Payload> Raft<C> {
    pub(in crate::raft) fn change_members(
        &mut self,
        id: RequestId,
        changes: Vec<MemberChange>,
        cx: &mut impl Context<Self>,
    ) {
        let is_forced = changes.contains(&MemberChange::Force);
        if self.barrier.waiting.is_some() && !is_forced {
            return cx.notify_immediate(Notice::Refused { id, reason: IN_PROGRESS });
        }
        let has_barrier = self.barrier.is_required && !is_forced;
        let evidence = if has_barrier { Evidence::UsesLog } else { Evidence::Sent };
        match self.check_change(&changes, evidence, cx.now()) {
            Ok(members) if has_barrier && members.is_joint() => self.begin_barrier(id, changes, cx),
            Ok(members) => {
                // A forced change replaces one that waits.
                self.refuse_waiting_change(IN_PROGRESS, cx);
                self.accept_change(id, members, cx);
            }
            Err(reason) => cx.notify_immediate(Notice::Refused { id, reason }),
        }
    }

    pub(super) fn accept_change(&mut self, id: RequestId, members: Membership, cx: &mut impl Context<Self>) {
        self.append_members(members, cx);
        cx.notify(Notice::Accepted { id, index: self.last().index, term: self.term });
    }

    /// The members after `changes`, if this node may append them.
    pub(super) fn check_change(
        &self,
        changes: &[MemberChange],
        evidence: Evidence,
        now: Time,
    ) -> Result<Membership, Refusal> {
        self.check_change_allowed()?;
        let is_forced = changes.contains(&MemberChange::Force);
        let is_live = |peer: &Progress| is_forced || self.stores_entries(peer, now);
        let caught_up =
            self.slots_where(self.membership(), |peer| is_live(peer) && peer.keeps_up(self.commit));
        let members =
            self.members_with_stores().changed(changes, caught_up).map_err(Refusal::MemberChange)?;
        self.check_length(&members).map_err(Refusal::MemberChange)?;
        if is_forced || !members.is_joint() {
            return Ok(members);
        }
        // A cluster that depends on a full member already must still be able to remove a dead one.
        let needs_room = self.membership().is_quorum(self.live_with_room(self.membership(), now));
        let live =
            if needs_room { self.live_with_room(&members, now) } else { self.slots_where(&members, is_live) };
        let live = live.intersection(self.caught_up_slots(&members, evidence));
        let silent = members.new_voters.iter().find(|slot| !live.contains(*slot));
        match silent.and_then(|slot| members.members.get(slot)) {
            Some(silent) if !has_majority(live, members.new_voters) => {
                Err(Refusal::MemberChange(ChangeError::NoLiveMajority(silent.node)))
            }
            _ => Ok(members),
        }
    }

    /// The slots in `members` of the nodes that have caught up, by this `evidence`.
    fn caught_up_slots(&self, members: &Membership, evidence: Evidence) -> SlotSet {
        match evidence {
            Evidence::Sent => self.slots_where(members, |peer| peer.keeps_up(self.commit)),
            Evidence::UsesLog => self.slots_where(members, |peer| !matches!(peer.mode, Mode::Snapshot(_))),
            Evidence::Stored(index) => self.slots_of(members, |_, peer| peer.matched >= index),
        }
    }

    /// Whether `peer` replies, and stores the entries that it receives.
    fn stores_entries(&self, peer: &Progress, now: Time) -> bool {
        let replies = peer.replies(now, self.config.election_timeout.max);
        replies && peer.contact.has_stored && !peer.is_stalled(now, self.config.disk_timeout)
    }

    /// The slots in `members` of the nodes that store entries, and have room for more.
    fn live_with_room(&self, members: &Membership, now: Time) -> SlotSet {
        self.slots_of(members, |is_own, peer| {
            (is_own || self.stores_entries(peer, now)) && !peer.contact.is_full
        })
    }

    /// Refuses a list that outgrows the messages. The later steps of a change never lengthen it.
    fn check_length(&self, members: &Membership) -> Result<(), ChangeError> {
        let bytes = members.encoded_bytes();
        let limit = self.config.max_members_bytes();
        // A list from a time with other limits may be too long already, and an operator must be able to shorten it.
        // The list of the founders is in no message until its first change.
        let logged = self.log.memberships().latest().map_or(0, |members| members.encoded_bytes());
        if bytes <= limit.max(logged) {
            return Ok(());
        }
        let narrow = |bytes| u32::try_from(bytes).unwrap_or(u32::MAX);
        Err(ChangeError::TooLong { bytes: narrow(bytes), limit: narrow(limit) })
    }

    /// The slots in `members` of this leader, and of the peers whose progress is `wanted`.
    fn slots_where(&self, members: &Membership, wanted: impl Fn(&Progress) -> bool) -> SlotSet {
        self.slots_of(members, |is_own, peer| is_own || wanted(peer))
    }

    /// The slots in `members` of the nodes whose progress is `wanted`. Its first argument tells this leader from its peers.
    fn slots_of(&self, members: &Membership, wanted: impl Fn(bool, &Progress) -> bool) -> SlotSet {
        let peers = self.membership().members.iter().zip(self.peers());
        let peers = peers.filter(|(member, peer)| wanted(member.node == self.me, peer));
        peers
            .filter_map(|(member, _)| members.slot_of(member.node))
            .map(SlotSet::of)
            .fold(SlotSet::EMPTY, SlotSet::union)
    }

    /// Whether a change of the members is in progress, as far as this node knows: the latest members are not committed, or
    /// joint. Then the leader refuses another change.
    #[must_use]
    pub fn is_changing_members(&self) -> bool {
        self.log.memberships().latest_index() > self.commit || self.membership().is_joint()
    }

    /// The index of the entry with the latest members, or of a snapshot that contains it.
    #[cfg(feature = "wire")]
    pub(crate) fn members_index(&self) -> Index {
        self.log.memberships().latest_index()
    }

    /// The current members. Until the first change, registration has recorded their stores.
    fn members_with_stores(&self) -> Membership {
        let mut members = Membership::clone(self.membership());
        if self.log.memberships().latest().is_none() {
            for member in &mut members.members {
                member.store = self.registered_store(member.node).unwrap_or_default();
            }
        }
        members
    }

    /// Appends the entry that changes the members. They count at once (paper, section 6).
    fn append_members(&mut self, members: Membership, cx: &mut impl Context<Self>) {
        let members = Arc::new(members);
        let before = Arc::clone(self.membership());
        let next = Index(self.last().index.0.saturating_add(1));
        let finished = self.finished();
        let own = members.slot_of(self.me);
        let own = own.filter(|slot| self.is_own_store(members.members().get(*slot).map(|own| own.store)));
        if let Role::Leader(leader) = &mut self.role {
            leader.change_members(&before, &members, own, next);
            leader.last_at_probe = None;
        }
        self.release_finished(finished);
        self.append_as_leader(EntryPayload::Members(members), cx);
        self.notify_members(cx);
    }

    /// Takes the next step of a change whose last one is committed. Called whenever the commit index of a leader rises.
    pub(in crate::raft) fn continue_change(&mut self, cx: &mut impl Context<Self>) {
        if !self.is_change_due() {
            return;
        }
        if self.membership().is_joint() {
            self.append_members(self.membership().after_joint(), cx);
        } else {
            self.hand_over(cx);
        }
    }

    /// Whether the members are committed, and a further step must follow them.
    pub(in crate::raft) fn is_change_due(&self) -> bool {
        self.is_leader()
            && self.log.memberships().latest_index() <= self.commit
            && (self.membership().is_joint() || !self.has_vote())
    }

    /// Gives a vote to the learners that wait for one and have caught up. Returns whether members were appended.
    ///
    /// Under load, a learner never has all entries. So it catches up in rounds, each to the index that was the last one when
    /// the round began (thesis, 4.2.1). It has caught up if a round took at most an election timeout, or if it lacks only
    /// entries that are on their way.
    pub(in crate::raft) fn promote_learners(&mut self, cx: &mut impl Context<Self>) -> bool {
        let last = self.last().index;
        let is_waiting = self.membership().promoting().next().is_some();
        let is_changing = self.check_change_allowed().is_err();
        let members = Arc::clone(self.membership());
        let Role::Leader(leader) = &mut self.role else { return false };
        if !is_waiting {
            leader.last_at_probe = None;
            return false;
        }
        let (now, timeout) = (cx.now(), self.config.election_timeout.max);
        let goal = leader.last_at_probe.filter(|_| !is_changing);
        let is_quick = now.since(leader.goal_set_at) <= timeout;
        let has_reached = |peer: &Progress| goal.is_some_and(|goal| peer.matched >= goal);
        if goal.is_none()
            || members.promoting().any(|slot| leader.progress.get(slot).is_some_and(has_reached))
        {
            (leader.last_at_probe, leader.goal_set_at) = (Some(last), now);
        }
        let caught_up = self.slots_where(&members, |peer| {
            has_reached(peer)
                && (is_quick || peer.keeps_up(self.commit))
                && peer.contact.silence(now) <= timeout
        });
        let Some(members) = goal.and_then(|_| members.promoted(caught_up)) else { return false };
        self.append_members(members, cx);
        true
    }

    /// Notifies the application of the current members.
    pub(in crate::raft) fn notify_members(&self, cx: &mut impl Context<Self>) {
        cx.notify_immediate(Notice::MembersChanged { members: Arc::clone(self.membership()) });
    }
}
