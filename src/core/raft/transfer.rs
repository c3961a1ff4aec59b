//! Leadership transfer (thesis, 3.10), and priorities.
//!
//! The leader stops accepting proposals, waits until the target has its whole log on disk, and sends it
//! [`TimeoutNow`](Message::TimeoutNow). The target campaigns immediately, and voters may vote for it even if
//! they have just heard from the leader or have promised it a lease. The message may be delayed and arrive at
//! any later time in the term, so the leader never uses a lease again in that term.
//!
//! Priorities play no part in elections, so they cannot prevent one. Instead, a leader transfers its
//! leadership when a voter's heartbeat reply reports a higher [priority](super::Config::priority) than its
//! own.
//!
//! Each node configures only its own priority. If each had a list of everyone's priorities, two nodes with
//! different lists could pass the leadership back and forth forever.

use alloc::vec::Vec;
use core::cmp::Reverse;

use super::{
    ChangeError, FailedCampaigns, Message, Notice, Payload, Raft, Refusal, Role, Status, Term, Timer,
};
use crate::id::{NodeId, RequestId};
use crate::machine::Context;
use crate::time::{Delay, Time};

/// After a failed transfer to a voter with a higher priority, we ignore priorities for this many transfer
/// timeouts. Each further failure doubles the wait, up to a limit, because a voter whose disk is slower than
/// the election timeout may never win.
const BACKOFF_TIMEOUTS: u32 = 32;

/// The state of a leadership transfer. It is not part of `Leader`, because we only learn the outcome after we
/// have stepped down, when we see who the next leader is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub(super) enum Handover {
    Idle,
    /// A transfer to `to` is in progress. `id` is the application's request, or `None` if we started the
    /// transfer because of priorities.
    Active {
        id: Option<RequestId>,
        to: NodeId,
    },
    /// A transfer to a voter with a higher priority has failed, and we ignore priorities until the timer
    /// fires. Otherwise a voter that cannot win would keep interrupting the cluster.
    Backoff,
}

impl<C: Payload> Raft<C> {
    /// The target of the leadership transfer that this node has begun, until the transfer ends.
    #[must_use]
    pub const fn transfer_target(&self) -> Option<NodeId> {
        match self.handover {
            Handover::Active { to, .. } => Some(to),
            Handover::Idle | Handover::Backoff => None,
        }
    }

    /// The voters to which this leader could transfer its leadership: those that have replied within an election timeout. The
    /// longest log comes first. Empty if this node does not lead.
    #[must_use]
    pub fn successors(&self, now: Time) -> Vec<NodeId> {
        let Role::Leader(leader) = &self.role else { return Vec::new() };
        let is_recent = |at| now.since(at) <= self.config.election_timeout.max;
        let peers = self.membership().members().iter().zip(&leader.progress);
        let mut voters: Vec<_> = peers
            .filter(|(member, _)| member.node != self.me && matches!(member.status, Status::Voter))
            .filter(|(_, peer)| peer.last_reply().is_some_and(is_recent))
            .collect();
        voters.sort_by_key(|(_, peer)| Reverse(peer.matched));
        voters.into_iter().map(|(member, _)| member.node).collect()
    }

    pub(super) fn transfer_leadership(&mut self, id: RequestId, to: NodeId, cx: &mut impl Context<Self>) {
        // Neither answer changes or promises any durable state, so they need not wait for an fsync.
        match self.check_transfer(to) {
            Err(reason) => cx.notify_immediate(Notice::Refused { id, reason }),
            Ok(()) if to == self.me => cx.notify_immediate(Notice::Transferred { id }),
            Ok(()) => self.begin_transfer(Some(id), to, cx),
        }
    }

    /// Transfers the leadership to a peer with a higher priority, if the peer has all committed entries.
    pub(super) fn observe_priority(&mut self, slot: usize, priority: u8, cx: &mut impl Context<Self>) {
        if priority > self.config.priority
            && self.handover == Handover::Idle
            && self.has_committed_own_term()
            && let Some((to, matched)) = self.peer_mut(slot).map(|(to, peer)| (to, peer.matched))
            && matched >= self.commit
            && self.check_transfer(to).is_ok()
        {
            self.begin_transfer(None, to, cx);
        }
    }

    /// Checks that we may transfer the leadership to `to`. A transfer and a membership change never run
    /// concurrently, so the target remains a voter throughout.
    fn check_transfer(&self, to: NodeId) -> Result<(), Refusal> {
        self.check_change_allowed()?;
        let is_voter = self.membership().get(to).is_some_and(|member| member.status == Status::Voter);
        if is_voter { Ok(()) } else { Err(Refusal::NotAVoter) }
    }

    /// Checks that this node leads, and that neither the leader nor the members are being changed.
    pub(super) fn check_change_allowed(&self) -> Result<(), Refusal> {
        if !self.is_leader() {
            Err(Refusal::NotLeader { leader: self.leader() })
        } else if self.transfer_target().is_some() || self.is_handing_over() {
            Err(Refusal::Transferring)
        } else if self.is_changing_members() {
            Err(Refusal::MemberChange(ChangeError::InProgress))
        } else {
            Ok(())
        }
    }

    fn begin_transfer(&mut self, id: Option<RequestId>, to: NodeId, cx: &mut impl Context<Self>) {
        self.handover = Handover::Active { id, to };
        cx.set_timer(Timer::Transfer, self.request_timeout());
        if let Some(slot) = self.membership().slot_of(to) {
            self.continue_transfer(slot, cx);
        }
    }

    /// Tells the peer at `slot` to campaign, if it is the target of the transfer and has our whole log. The
    /// probe timer calls this again, in case the message is lost.
    #[inline]
    pub(super) fn continue_transfer(&mut self, slot: usize, cx: &mut impl Context<Self>) {
        let Some(to) = self.transfer_target() else { return };
        let last = self.last().index;
        if self.peer_mut(slot).is_some_and(|(node, peer)| node == to && peer.matched == last)
            && self.gathered.commands.is_empty()
            && let Role::Leader(leader) = &mut self.role
        {
            leader.lease.is_revoked = true;
            // Voters will ignore their promises for this election, so we have revoked our lease. That is not
            // persisted, and the message need not wait for an fsync, because we never lead this term again
            // after a crash.
            cx.send_immediate(to, Message::TimeoutNow { term: self.term });
        }
    }

    /// Campaigns immediately, because the leader has asked us to take over. A request from an earlier term is
    /// ignored, because the current leader has not given up its lease.
    pub(super) fn on_timeout_now(&mut self, term: Term, cx: &mut impl Context<Self>) {
        if term == self.term && !self.is_leader() && self.has_vote() && !self.disk_hangs {
            self.campaign(true, cx);
        }
    }

    /// Finishes the transfer in progress, if there is one. `leader` is the newly elected leader, or `None` if
    /// the transfer has timed out.
    pub(super) fn end_transfer(&mut self, leader: Option<NodeId>, cx: &mut impl Context<Self>) {
        let Handover::Active { id, to } = self.handover else { return };
        self.handover = Handover::Idle;
        cx.cancel_timer(Timer::Transfer);
        let other = leader.filter(|leader| *leader != self.me);
        let reason = other.map_or(Refusal::TimedOut, |_| Refusal::NotLeader { leader });
        // These notices only report which leader we have seen, so they need not wait for an fsync.
        match (id, leader == Some(to)) {
            (Some(id), true) => cx.notify_immediate(Notice::Transferred { id }),
            (Some(id), false) => cx.notify_immediate(Notice::Refused { id, reason }),
            (None, true) => self.failed_transfers = FailedCampaigns::default(),
            (None, false) => {
                self.handover = Handover::Backoff;
                let timeout = self.failed_transfers.backoff(self.request_timeout()).max;
                self.failed_transfers.increment();
                cx.set_timer(Timer::Transfer, Delay::exactly(timeout.saturating_mul(BACKOFF_TIMEOUTS)));
            }
        }
    }

    pub(super) fn on_transfer_timeout(&mut self, cx: &mut impl Context<Self>) {
        match self.handover {
            Handover::Active { .. } => self.end_transfer(None, cx),
            Handover::Idle | Handover::Backoff => self.handover = Handover::Idle,
        }
    }
}
