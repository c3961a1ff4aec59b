//! Leader election: election timeouts, pre-vote, votes, and stepping down (paper, 5.2 and 5.4.1).
//!
//! **No node leads a term that its disk can forget.** Otherwise it could lead that term again after a crash, and write
//! other entries at the same indices. A candidate's requests wait until its vote is durable, so every reply proves that
//! it is. A candidate that needs no other vote replies to itself, behind that record.

use alloc::sync::Arc;
use core::hash::{Hash, Hasher};
use core::time::Duration;

use super::lead::Leader;
use super::{Cell, HARD_STATE, Message, Notice, Payload, Position, Raft, Rejection, Term, Timer, reject};
use crate::durable::Record;
use crate::id::NodeId;
use crate::machine::Context;
use crate::quorum::SlotSet;
use crate::time::Delay;

/// The role of a node in its term.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
#[allow(
    clippy::large_enum_variant,
    reason = "a node has one role, and a box would slow each step of a leader"
)]
pub enum Role {
    /// The node has a new store, and takes part in nothing until every other voter has recorded it: see
    /// [`Stores`](super::Stores).
    Registering {
        /// The voters that have recorded the store, including the node itself.
        recorded_by: SlotSet,
        /// The voters that have refused to record it.
        refused_by: SlotSet,
    },
    /// Accepts entries from a leader, and votes.
    Follower {
        /// The leader of the term, if known. With pre-vote or check-quorum on, it is forgotten after the shortest
        /// election timeout without a message.
        leader: Option<NodeId>,
    },
    /// Pre-vote: asks whether it would be elected, before it begins a new term (thesis, 9.6).
    PreCandidate {
        /// The nodes that would vote for it, including itself.
        votes: SlotSet,
    },
    /// Asks for votes in the current term.
    Candidate {
        /// The nodes that voted for it, including itself.
        votes: SlotSet,
    },
    /// Leads the term.
    Leader(Leader),
}

/// The number of successive terms without a leader, as far as this node has seen; or of attempts to register or to transfer.
///
/// It only lengthens timeouts, and a timeout is safe at any time. So comparisons and hashes ignore it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FailedCampaigns(u32);

impl FailedCampaigns {
    /// The longest timeout grows at most 32 times.
    const DOUBLINGS: u32 = 5;

    pub(super) const fn increment(&mut self) {
        self.0 = self.0.saturating_add(1);
    }

    /// The timeout of the next campaign. Each failure doubles the longest wait, to give slow disks and links time.
    pub(super) fn backoff(self, Delay { min, max }: Delay) -> Delay {
        Delay::between(min, max.saturating_mul(1 << self.0.min(Self::DOUBLINGS)))
    }
}

impl PartialEq for FailedCampaigns {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for FailedCampaigns {}

impl Hash for FailedCampaigns {
    fn hash<H: Hasher>(&self, _state: &mut H) {}
}

impl<C: Payload> Raft<C> {
    pub(super) fn start(&mut self, cx: &mut impl Context<Self>) {
        cx.set_timer(Timer::Election, self.config.election_timeout);
        self.promise.on_start(cx.now());
        self.register(cx);
        if self.membership().members().is_empty() {
            cx.notify(Notice::Joining { store: self.own_store() });
        } else if self.log.memberships().latest().is_some() {
            self.notify_members(cx);
        }
        if self.is_restoring()
            && let Some(snapshot) = self.snapshot().copied()
        {
            cx.notify(Notice::Restore { snapshot });
        }
        self.notify_committed(cx);
    }

    pub(super) fn on_election_timeout(&mut self, cx: &mut impl Context<Self>) {
        match &self.role {
            Role::Registering { .. } => self.register(cx),
            Role::Leader(_) => self.check_quorum(cx),
            Role::Follower { leader: Some(_) } if self.protects_leaders() => self.forget_leader(cx),
            _ if self.disk_hangs || !self.may_campaign() || self.promise.is_binding(cx.now()) => {
                cx.set_timer(Timer::Election, self.config.election_timeout);
            }
            _ if self.config.pre_vote => self.start_pre_vote(cx),
            _ => self.campaign(false, cx),
        }
    }

    /// Whether a node that has a leader refuses to elect another.
    pub(super) fn protects_leaders(&self) -> bool {
        self.config.pre_vote || self.config.check_quorum
    }

    /// The leader has sent a message: this node votes for no other for the shortest election timeout.
    pub(super) fn reset_election_timer(&self, cx: &mut impl Context<Self>) {
        let timeout = self.config.election_timeout;
        let shortest = Delay::exactly(timeout.min);
        cx.set_timer(Timer::Election, if self.protects_leaders() { shortest } else { timeout });
    }

    /// The leader has sent nothing for the shortest timeout. From now on this node may vote for another; it waits for a
    /// random part of the remaining timeout before it campaigns itself.
    fn forget_leader(&mut self, cx: &mut impl Context<Self>) {
        self.become_follower(self.term, None, cx);
        let Delay { min, max } = self.config.election_timeout;
        cx.set_timer(Timer::Election, Delay::between(Duration::ZERO, max.saturating_sub(min)));
    }

    /// Starts a pre-vote. The requests are sent immediately, since nothing about a pre-vote is durable.
    fn start_pre_vote(&mut self, cx: &mut impl Context<Self>) {
        cx.set_timer(Timer::Election, self.failed_campaigns.backoff(self.config.election_timeout));
        let Some(term) = self.next_term() else { return };
        self.role = Role::PreCandidate { votes: self.own_vote() };
        let last = self.last();
        for peer in self.other_voters() {
            cx.send_immediate(peer, Message::PreVote { term, last });
        }
        self.count_pre_votes(cx);
    }

    fn count_pre_votes(&mut self, cx: &mut impl Context<Self>) {
        if let Role::PreCandidate { votes } = self.role
            && self.membership().is_quorum(votes)
        {
            self.campaign(false, cx);
        }
    }

    /// Starts an election: begins a new term and votes for itself.
    ///
    /// The node becomes leader only when a reply arrives, and each reply proves that its own vote is durable: the
    /// requests leave behind the vote. A leader whose disk could forget its term would write other entries in the same
    /// term after a crash. A node that is a quorum alone therefore sends the reply to itself.
    pub(super) fn campaign(&mut self, transfer: bool, cx: &mut impl Context<Self>) {
        cx.set_timer(Timer::Election, self.failed_campaigns.backoff(self.config.election_timeout));
        self.failed_campaigns.increment();
        let Some(term) = self.next_term() else { return };
        self.has_yielded = false;
        self.term = term;
        self.vote = Some(self.me);
        self.persist_hard_state(cx);
        self.role = Role::Candidate { votes: self.own_vote() };
        self.on_leader_changed(cx);
        let last = self.last();
        for peer in self.other_voters() {
            cx.send(peer, Message::RequestVote { term, last, transfer });
        }
        if self.membership().is_quorum(self.own_vote()) {
            cx.send(self.me, Message::RequestVoteReply { term, granted: true, store: self.own_store() });
        }
    }

    fn count_votes(&mut self, cx: &mut impl Context<Self>) {
        if let Role::Candidate { votes } = self.role
            && self.membership().is_quorum(votes)
        {
            self.become_leader(cx);
            for slot in 0..self.membership().members().len() {
                if let Some(peer) = self.progress_mut(slot) {
                    peer.contact.at = cx.now();
                    peer.contact.has_replied = votes.contains(slot);
                    peer.contact.has_stored = votes.contains(slot);
                }
            }
        }
    }

    pub(super) fn on_pre_vote(
        &mut self,
        from: NodeId,
        term: Term,
        last: Position,
        cx: &mut impl Context<Self>,
    ) {
        if from == self.me {
            return reject(from, Rejection::FromMyself, cx);
        }
        self.recall(from, cx);
        self.observe_candidate(last);
        let is_bound = self.has_other_leader(from) || self.promise.is_binding(cx.now());
        let granted = term > self.term && last >= self.last() && !is_bound;
        let term = if granted { term } else { self.term };
        cx.send_immediate(from, Message::PreVoteReply { term, granted });
        if granted && from < self.me {
            self.yield_round();
        }
    }

    /// Gives up this node's own pre-vote. Two nodes that grant each other's would both campaign, and split the vote.
    ///
    /// The rival may reach no quorum, and ask again and again. So a node yields only once in a term, and its timer keeps running.
    fn yield_round(&mut self) {
        if matches!(self.role, Role::PreCandidate { .. }) && !self.has_yielded {
            self.has_yielded = true;
            self.role = Role::Follower { leader: None };
        }
    }

    pub(super) fn on_pre_vote_reply(
        &mut self,
        slot: usize,
        term: Term,
        granted: bool,
        cx: &mut impl Context<Self>,
    ) {
        if !granted {
            return self.observe_term(term, cx);
        }
        let asked_for = self.next_term();
        if let Role::PreCandidate { votes } = &mut self.role
            && Some(term) == asked_for
        {
            votes.insert(slot);
            self.count_pre_votes(cx);
        }
    }

    pub(super) fn on_request_vote(
        &mut self,
        from: NodeId,
        term: Term,
        last: Position,
        transfer: bool,
        cx: &mut impl Context<Self>,
    ) {
        if from == self.me {
            return reject(from, Rejection::FromMyself, cx);
        }
        self.recall(from, cx);
        let store = self.own_store();
        // A candidate that was cut off from the leader must not depose it (thesis, 4.2.3).
        let keeps_leader = self.config.check_quorum && self.has_other_leader(from);
        if !transfer && (keeps_leader || self.promise.is_binding(cx.now())) {
            let (term, granted) = (self.term, false);
            return cx.send_immediate(from, Message::RequestVoteReply { term, granted, store });
        }
        let newer = term > self.term;
        if newer {
            self.become_follower(term, None, cx);
        }
        self.observe_candidate(last);
        let free_to_vote = self.vote.is_none() || self.vote == Some(from);
        let granted = term == self.term && free_to_vote && last >= self.last();
        if granted {
            let repeated = self.vote == Some(from);
            self.vote = Some(from);
            if !repeated {
                self.persist_hard_state(cx);
            }
            cx.set_timer(Timer::Election, self.failed_campaigns.backoff(self.config.election_timeout));
            cx.send(from, Message::RequestVoteReply { term, granted, store });
        } else {
            if newer {
                self.persist_hard_state(cx);
            }
            cx.send_immediate(from, Message::RequestVoteReply { term: self.term, granted, store });
        }
    }

    pub(super) fn on_request_vote_reply(
        &mut self,
        slot: usize,
        term: Term,
        granted: bool,
        cx: &mut impl Context<Self>,
    ) {
        self.observe_term(term, cx);
        if let Role::Candidate { votes } = &mut self.role
            && term == self.term
            && granted
        {
            votes.insert(slot);
            self.count_votes(cx);
        }
    }

    /// Becomes a follower in `term` and persists it, if `term` is later than the node's own.
    pub(super) fn observe_term(&mut self, term: Term, cx: &mut impl Context<Self>) {
        if term > self.term {
            self.become_follower(term, None, cx);
            self.persist_hard_state(cx);
        }
    }

    /// Becomes a follower in `term`, which is not earlier than the node's own. The caller persists a new term.
    pub(super) fn become_follower(
        &mut self,
        term: Term,
        leader: Option<NodeId>,
        cx: &mut impl Context<Self>,
    ) {
        let known = (self.term, self.leader());
        if leader.is_some() {
            self.failed_campaigns = FailedCampaigns::default();
        }
        if term > self.term {
            self.term = term;
            self.vote = None;
            self.has_yielded = false;
            if leader.is_none() {
                self.failed_campaigns.increment();
            }
        }
        if self.is_leader() {
            cx.cancel_timer(Timer::Heartbeat);
            cx.cancel_timer(Timer::Probe);
            cx.cancel_timer(Timer::Disk);
            cx.set_timer(Timer::Election, self.config.election_timeout);
        }
        self.role = Role::Follower { leader };
        if known != (term, leader) {
            self.on_leader_changed(cx);
        }
        self.refuse_gathered(cx);
        self.refuse_waiting_change(super::Refusal::NotLeader { leader }, cx);
    }

    /// Notifies the application of a new term or leader, and answers the requests that depend on the leader.
    pub(super) fn on_leader_changed(&mut self, cx: &mut impl Context<Self>) {
        let leader = self.leader();
        cx.notify_immediate(Notice::LeaderChanged { term: self.term, leader });
        self.refuse_reads(cx);
        if leader.is_some() {
            self.blocks_election = false;
            self.end_transfer(leader, cx);
        }
    }

    /// Check-quorum: the leader steps down if it has received nothing from a quorum since the last check (thesis, 6.2).
    fn check_quorum(&mut self, cx: &mut impl Context<Self>) {
        let members = Arc::clone(self.membership());
        let check = self.config.check_quorum;
        let own = self.own_vote();
        if let Role::Leader(leader) = &mut self.role
            && check
        {
            let heard = leader.take_recently_active(own);
            if members.is_quorum(heard) {
                cx.set_timer(Timer::Election, self.config.election_timeout);
            } else {
                self.become_follower(self.term, None, cx);
            }
        }
    }

    pub(super) fn persist_hard_state(&self, cx: &mut impl Context<Self>) {
        let value = Cell::HardState { term: self.term, vote: self.vote };
        cx.persist(Record::Put { cell: HARD_STATE, value });
    }

    /// The leader of this term, as far as this node knows.
    #[must_use]
    pub const fn leader(&self) -> Option<NodeId> {
        match &self.role {
            Role::Follower { leader } => *leader,
            Role::Leader(_) => Some(self.me),
            Role::Registering { .. } | Role::PreCandidate { .. } | Role::Candidate { .. } => None,
        }
    }

    /// Whether a node other than `candidate` is the leader, as far as this node knows. Then this node votes for nobody
    /// (thesis, 9.6).
    fn has_other_leader(&self, candidate: NodeId) -> bool {
        self.leader().is_some_and(|leader| leader != candidate)
    }

    fn next_term(&self) -> Option<Term> {
        self.term.0.checked_add(1).map(Term)
    }

    pub(super) fn own_vote(&self) -> SlotSet {
        self.own_slot().map_or(SlotSet::EMPTY, SlotSet::of)
    }

    /// The other voters. The iterator shares the members and does not borrow `self`.
    fn other_voters(&self) -> impl Iterator<Item = NodeId> + use<C> {
        let (members, me) = (Arc::clone(self.membership()), self.me);
        let voters = members.voters().iter();
        let voters = voters.filter_map(move |slot| members.members().get(slot).map(|member| member.node));
        voters.filter(move |node| *node != me)
    }
}
