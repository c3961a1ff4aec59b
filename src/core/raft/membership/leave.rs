//! What happens when a member is removed: a leader that has lost its vote hands over, and the leader stops
//! replicating to removed followers.
//!
//! The leader keeps replicating to a removed member, so that the member learns of its removal. Once the
//! removal is committed, and the member has stored it or has stopped replying, the member is *retired*: the
//! leader sends it nothing more. A former voter that has missed its removal will sooner or later ask for
//! votes. The leader then resumes replication, to inform it.

use super::Status;
use crate::id::NodeId;
use crate::machine::Context;
use crate::raft::{Message, Payload, Raft, Role};

impl<C: Payload> Raft<C> {
    /// Whether we are still the leader although a committed membership change has taken away our vote. We
    /// then refuse new proposals, and step down once the log is committed.
    #[inline]
    pub(in crate::raft) fn is_handing_over(&self) -> bool {
        !self.has_vote() && self.is_change_due()
    }

    /// Steps down once our whole log is committed (thesis, 4.2.2). If a voter has the whole log, tells it to
    /// campaign immediately, so that the cluster need not wait for an election timeout.
    pub(super) fn hand_over(&mut self, cx: &mut impl Context<Self>) {
        let (Role::Leader(leader), members) = (&self.role, self.membership()) else { return };
        if self.commit < self.last().index {
            return;
        }
        let mut peers = members.members().iter().zip(&leader.progress);
        let successor =
            peers.find(|(member, peer)| member.status == Status::Voter && peer.matched == self.commit);
        if let Some((successor, _)) = successor {
            // `TimeoutNow` overrides the promises behind our lease. We need not revoke the lease, because we
            // step down in this same step. The message need not wait for an fsync either, because we never
            // lead this term again, even after a crash.
            cx.send_immediate(successor.node, Message::TimeoutNow { term: self.term });
        }
        self.become_follower(self.term, None, cx);
    }

    /// Whether the member at `slot` is removed, and the latest members are committed.
    pub(in crate::raft) fn is_removed(&self, slot: usize) -> bool {
        self.membership().members().get(slot).is_some_and(|member| member.status == Status::Removed)
            && self.log.memberships().latest_index() <= self.commit
    }

    /// Stops sending to the peer at `slot` if its removal is committed, and it has either stored the removal
    /// or not replied for an election timeout.
    #[inline]
    pub(in crate::raft) fn retire_if_done(&mut self, slot: usize, cx: &mut impl Context<Self>) {
        if self.is_removed(slot) {
            self.retire_removed_if_done(slot, cx);
        }
    }

    #[cold]
    fn retire_removed_if_done(&mut self, slot: usize, cx: &mut impl Context<Self>) {
        let (removal, timeout) = (self.log.memberships().latest_index(), self.config.election_timeout.max);
        let Some((_, peer)) = self.peer_mut(slot) else { return };
        if peer.matched >= removal {
            // Send one last heartbeat with the commit index, because the peer keeps campaigning until it
            // knows that its removal is committed.
            self.send_heartbeat(slot, cx);
        } else if peer.contact.silence(cx.now()) <= timeout {
            return;
        }
        if let Some(peer) = self.progress_mut(slot) {
            peer.is_retired = true;
        }
    }

    /// Called by a new leader, so that it does not start replicating to members that were removed earlier.
    /// Without pre-vote and check-quorum we do replicate to them, because one that has missed its removal
    /// could depose us by campaigning.
    pub(in crate::raft) fn retire_removed(&mut self) {
        for slot in 0..self.membership().members().len() {
            if self.protects_leaders()
                && self.is_removed(slot)
                && let Some(peer) = self.progress_mut(slot)
            {
                peer.is_retired = true;
            }
        }
    }

    /// Resumes replication to `candidate` if we had retired it. Its request for a vote shows that it does not
    /// know about its removal.
    pub(in crate::raft) fn recall(&mut self, candidate: NodeId, cx: &impl Context<Self>) {
        let peer = self.membership().slot_of(candidate).and_then(|slot| self.progress_mut(slot));
        if let Some(peer) = peer.filter(|peer| peer.is_retired) {
            peer.is_retired = false;
            peer.contact.at = cx.now();
        }
    }
}
