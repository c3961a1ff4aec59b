//! The end of a membership: a leader without a vote hands over, and replication to a removed member ends.
//!
//! A removed member is *retired* once it has its committed removal, or no longer replies. The leader sends it nothing. A
//! voter that has missed its removal asks for votes sooner or later. Then the leader resumes replication to inform it.

use super::Status;
use crate::id::NodeId;
use crate::machine::Context;
use crate::raft::{Message, Payload, Raft, Role};

impl<C: Payload> Raft<C> {
    /// Whether this node leads, although the committed members give it no vote. It accepts no further proposals.
    pub(in crate::raft) fn is_handing_over(&self) -> bool {
        !self.has_vote() && self.is_change_due()
    }

    /// Steps down once the whole log is committed (thesis, 4.2.2). A voter with that log campaigns at once.
    pub(super) fn hand_over(&mut self, cx: &mut impl Context<Self>) {
        let (Role::Leader(leader), members) = (&self.role, self.membership()) else { return };
        if self.commit < self.last().index {
            return;
        }
        let mut peers = members.members().iter().zip(&leader.progress);
        let successor =
            peers.find(|(member, peer)| member.status == Status::Voter && peer.matched == self.commit);
        if let Some((successor, _)) = successor {
            // The lease ends in this step, with the leadership.
            cx.send_immediate(successor.node, Message::TimeoutNow { term: self.term });
        }
        self.become_follower(self.term, None, cx);
    }

    /// Whether the member at `slot` is removed, and the latest members are committed.
    pub(in crate::raft) fn is_removed(&self, slot: usize) -> bool {
        self.membership().members().get(slot).is_some_and(|member| member.status == Status::Removed)
            && self.log.memberships().latest_index() <= self.commit
    }

    /// Retires the peer at `slot`, if it is removed and either has that entry or is silent.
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
            // The peer campaigns until it knows that its removal is committed.
            self.send_heartbeat(slot, cx);
        } else if peer.contact.silence(cx.now()) <= timeout {
            return;
        }
        if let Some(peer) = self.progress_mut(slot) {
            peer.is_retired = true;
        }
    }

    /// A new leader does not resume replication to removed members, unless their campaigns could depose it.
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

    /// Resumes replication to `candidate`, if it is retired.
    pub(in crate::raft) fn recall(&mut self, candidate: NodeId, cx: &impl Context<Self>) {
        let peer = self.membership().slot_of(candidate).and_then(|slot| self.progress_mut(slot));
        if let Some(peer) = peer.filter(|peer| peer.is_retired) {
            peer.is_retired = false;
            peer.contact.at = cx.now();
        }
    }
}
