//! How a leader carries out a membership change. Each step of the change is one log entry.
//!
//! | step | when it is appended | members |
//! |---|---|---|
//! | requested | an operator asks for it, and no other change is in progress | new learners, new addresses; leaving voters |
//! | promotion | a learner that waits for a vote has caught up | joining voters, and the members that they replace |
//! | end of a joint change | the joint members are committed; by any leader | the new voters |
//!
//! A new leader may change the membership without first committing an entry of its own term. That would be
//! unsafe if two leaders could make conflicting changes whose quorums share no voter. Joint consensus rules
//! this out. Let Z be the last membership that their two logs have in common. In either log, every decision
//! after Z needs a majority of Z's voters, until that log's first joint entry is committed. From then on a
//! majority of Z's voters has that entry, and will not elect a leader that lacks it.

use alloc::sync::Arc;
use alloc::vec::Vec;

use super::{ChangeError, MemberChange, Membership, has_majority};
use crate::id::RequestId;
use crate::machine::Context;
use crate::quorum::SlotSet;
use crate::raft::settle::OpenProposal;
use crate::raft::{EntryPayload, Index, Mode, Notice, Payload, Progress, Raft, Refusal, Role};
use crate::time::Time;

/// What we accept as evidence that a voter of the new membership has caught up.
#[derive(Clone, Copy)]
pub(super) enum Evidence {
    /// We have sent the voter all committed entries. This is the best we know if we must answer the request
    /// immediately.
    Sent,
    /// The voter is not receiving a snapshot. This is only a first check, of whether it is worth starting the
    /// [barrier](super::barrier).
    UsesLog,
    /// The voter has acknowledged the barrier's entry at this index.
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
        // A refused change is in no log, so the refusals below need not wait for an fsync.
        let is_forced = changes.contains(&MemberChange::Force);
        if self.barrier.waiting.is_some() && !is_forced {
            return cx.notify_immediate(Notice::Refused { id, reason: IN_PROGRESS });
        }
        let has_barrier = self.barrier.is_required && !is_forced;
        let evidence = if has_barrier { Evidence::UsesLog } else { Evidence::Sent };
        match self.check_change(&changes, evidence, cx.now()) {
            Ok(members) if has_barrier && members.is_joint() => self.begin_barrier(id, changes, cx),
            Ok(members) => {
                // If another change is waiting at the barrier, this one is forced and supersedes it.
                self.refuse_waiting_change(IN_PROGRESS, cx);
                self.accept_change(id, members, cx);
            }
            Err(reason) => cx.notify_immediate(Notice::Refused { id, reason }),
        }
    }

    pub(super) fn accept_change(&mut self, id: RequestId, members: Membership, cx: &mut impl Context<Self>) {
        self.append_members(members, cx);
        let index = self.last().index;
        let term = self.term;
        cx.notify(Notice::Accepted { id, index, term });
        if !self.layer.tracks_requests {
            let accepted_at = cx.now();
            self.open_proposals.push_back(OpenProposal { id, term, first: index, last: index, accepted_at });
        }
    }

    /// Checks that `changes` may be appended now, and returns the resulting membership. If the voters change
    /// and the request is not forced, a majority of the new voters must be live and caught up, because the
    /// cluster could otherwise commit nothing more.
    pub(super) fn check_change(
        &self,
        changes: &[MemberChange],
        evidence: Evidence,
        now: Time,
    ) -> Result<Membership, Refusal> {
        self.check_change_allowed()?;
        let is_forced = changes.contains(&MemberChange::Force);
        let is_live = |peer: &Progress| is_forced || self.stores_entries(peer, now);
        let caught_up = self.slots_where(self.membership(), |peer| {
            is_live(peer) && peer.keeps_up(self.commit) && !peer.contact.is_held
        });
        let members =
            self.members_with_stores().changed(changes, caught_up).map_err(Refusal::MemberChange)?;
        self.check_length(&members).map_err(Refusal::MemberChange)?;
        if is_forced || !members.is_joint() {
            return Ok(members);
        }
        // A voter with a full disk normally does not count as live. But if the current quorum already depends
        // on such a voter, we count it, so that the operator can still remove a dead member.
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

    /// The slots in `members` of the nodes that have caught up, according to `evidence`.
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

    /// The slots in `members` of the nodes that are storing entries, and whose disk is not full.
    fn live_with_room(&self, members: &Membership, now: Time) -> SlotSet {
        self.slots_of(members, |is_own, peer| {
            (is_own || self.stores_entries(peer, now)) && !peer.contact.is_full
        })
    }

    /// Rejects a list of members that is too long to fit into a message. Checking the first step of a change
    /// is enough, because later steps never make the list longer.
    fn check_length(&self, members: &Membership) -> Result<(), ChangeError> {
        let bytes = members.encoded_bytes();
        let limit = self.config.max_members_bytes();
        // The current list may already exceed the limit, if it was written under a different configuration.
        // Allow any list that is no longer than that one, so that an operator can shorten it. The list of
        // founding voters does not get this exemption, because it has never been sent in a message.
        let logged = self.log.memberships().latest().map_or(0, |members| members.encoded_bytes());
        if bytes <= limit.max(logged) {
            return Ok(());
        }
        let narrow = |bytes| u32::try_from(bytes).unwrap_or(u32::MAX);
        Err(ChangeError::TooLong { bytes: narrow(bytes), limit: narrow(limit) })
    }

    /// The slots in `members` of the peers whose progress satisfies `wanted`, plus our own slot.
    fn slots_where(&self, members: &Membership, wanted: impl Fn(&Progress) -> bool) -> SlotSet {
        self.slots_of(members, |is_own, peer| is_own || wanted(peer))
    }

    /// The slots in `members` of the current members that satisfy `wanted`. Its first argument is true for
    /// ourselves.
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

    /// The index of the latest membership entry. If that has been compacted, the last index of the snapshot.
    #[cfg(feature = "wire")]
    pub(crate) fn members_index(&self) -> Index {
        self.log.memberships().latest_index()
    }

    /// The current membership, with store ids. Before the first change the membership has none, so they are
    /// filled in from registration.
    fn members_with_stores(&self) -> Membership {
        let mut members = Membership::clone(self.membership());
        if self.log.memberships().latest().is_none() {
            for member in &mut members.members {
                member.store = self.registered_store(member.node).unwrap_or_default();
            }
        }
        members
    }

    /// Appends a membership entry. The new membership takes effect immediately, without waiting for its
    /// commit (paper, section 6).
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

    /// Continues a membership change once its latest entry is committed: ends the joint phase, or steps down
    /// if we have lost our vote. Called whenever the leader's commit index advances.
    #[inline]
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

    /// Whether the latest membership is committed and requires another step from us: it is joint, or it gives
    /// us no vote.
    #[inline]
    pub(in crate::raft) fn is_change_due(&self) -> bool {
        self.is_leader()
            && self.log.memberships().latest_index() <= self.commit
            && (self.membership().is_joint() || !self.has_vote())
    }

    /// Promotes the learners that are waiting for a vote and have caught up. Returns whether a membership
    /// entry was appended.
    ///
    /// Under load, a learner never has all entries. So it catches up in rounds (thesis, 4.2.1), and the goal
    /// of each round is our last index when the round began. A learner has caught up if it reached the goal
    /// within an election timeout, or if it reached the goal and we have already sent it all committed
    /// entries.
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
                && !peer.contact.is_held
        });
        let Some(members) = goal.and_then(|_| members.promoted(caught_up)) else { return false };
        self.append_members(members, cx);
        true
    }

    /// Notifies the application of the current membership. The notice need not wait for an fsync, because it
    /// does not claim that the membership is committed, and the driver needs the addresses in order to
    /// replicate.
    pub(in crate::raft) fn notify_members(&self, cx: &mut impl Context<Self>) {
        cx.notify_immediate(Notice::MembersChanged { members: Arc::clone(self.membership()) });
    }
}
