//! Linearizable reads that write nothing to the log: ReadIndex (thesis, 6.4).
//!
//! A leader notes its commit index, and then sends a numbered *round* of heartbeats. Once a quorum has
//! answered, no newer leader can have committed anything before the read arrived, so the read may be served
//! at the noted index. A follower asks its leader for such an index. Each node has at most one batch of reads
//! in flight. Reads that arrive meanwhile form the next batch, because a message that was sent before a read
//! arrived proves nothing about that read.
//!
//! A batch that has no answer after the longest election timeout is refused. A `Replica` has its own
//! deadlines for reads, so as a follower it resends the batch instead. That is safe because no read joins a
//! batch in flight: every copy is sent after all of the batch's reads have arrived, so the answer to any copy
//! confirms them.
//!
//! No message about a read waits for an fsync, because a committed index stays committed whatever our disk
//! loses in a crash. A confirmed read then waits for its entries to reach the application (see `release.rs`).
//!
//! Without leases, the round number grows only for a batch of reads and not with every heartbeat, which would
//! give the model checker infinitely many states. It restarts in each term, so a follower answers a heartbeat
//! from an earlier term with round 0, which confirms nothing.
//!
//! A follower must not mistake a late answer from before its restart for the answer to a new batch. So a
//! batch id includes an *incarnation*, a durable counter that the follower increments before it forwards its
//! first read after a start. A random number would save that write, but a model check could not cover it.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::mem::{swap, take};

use super::{
    Cell, INCARNATION, Index, Message, Notice, Payload, Position, Progress, Raft, Refusal, Role, Term, Timer,
};
use crate::durable::Record;
use crate::id::{NodeId, RequestId};
use crate::machine::Context;
use crate::time::Delay;

/// Identifies a batch of reads that a follower forwards. A node never uses an id twice, not even after a restart: a late
/// answer would confirm a new read with an old index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_structs, reason = "its bytes are versioned on the wire")]
pub struct BatchId {
    /// Grows with each start of the node after which it forwards reads. It is durable before it is sent.
    pub incarnation: u64,
    /// Counts the batches since that start.
    pub number: u64,
}

/// The reads that are not confirmed yet. Empty unless a leader is known.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub(super) struct Reads {
    in_flight: Batch,
    waiting: Batch,
    /// The id of the last batch that we forwarded to a leader. Its incarnation is the last one that we
    /// persisted, or 0 if we never have.
    pub(super) forwarded: BatchId,
    pub(super) incarnation: Incarnation,
}

/// Whether we have persisted a new incarnation since we started. Reads can only be forwarded once it is
/// `Durable`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub(super) enum Incarnation {
    #[default]
    Old,
    Writing,
    Durable,
}

/// Reads that are confirmed together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
struct Batch {
    /// The reads of this node's application.
    local: Vec<RequestId>,
    /// At a leader, the latest batch of each follower.
    followers: BTreeMap<NodeId, BatchId>,
    /// At a leader, the heartbeat round that was started for these reads, and the commit index at that time.
    /// Replies to this or a later round confirm the reads.
    round: Option<(u64, Index)>,
}

impl Batch {
    fn is_empty(&self) -> bool {
        self.local.is_empty() && self.followers.is_empty()
    }

    /// Refuses our own application's reads. That promises nothing, so it need not wait for an fsync.
    /// Followers' batches are just dropped, because followers time out by themselves.
    fn refuse<C: Payload>(&mut self, reason: Refusal, cx: &mut impl Context<Raft<C>>) {
        self.round = None;
        self.local.drain(..).for_each(|id| cx.notify_immediate(Notice::Refused { id, reason }));
        self.followers.clear();
    }
}

impl Reads {
    pub(super) fn is_empty(&self) -> bool {
        self.in_flight.is_empty() && self.waiting.is_empty()
    }

    #[cfg(feature = "check")]
    pub(super) fn permute(&mut self, by: &crate::id::Permutation<'_>) {
        for Batch { followers, .. } in [&mut self.in_flight, &mut self.waiting] {
            *followers = followers.iter().map(|(node, batch)| (by.apply(*node), *batch)).collect();
        }
    }
}

impl<C: Payload> Raft<C> {
    /// The number of unanswered reads of this node's application.
    #[must_use]
    pub const fn pending_reads(&self) -> usize {
        self.reads.in_flight.local.len() + self.reads.waiting.local.len() + self.held.reads.len()
    }

    pub(super) fn read(&mut self, id: RequestId, cx: &mut impl Context<Self>) {
        // A refusal promises nothing, so it need not wait for an fsync.
        if self.may_read_locally(cx.now()) && self.can_hold_read() {
            self.answer_read(id, self.commit, cx);
        } else if self.leader().is_none() {
            cx.notify_immediate(Notice::Refused { id, reason: Refusal::NotLeader { leader: None } });
        } else if self.pending_reads() >= self.config.max_pending_reads {
            cx.notify_immediate(Notice::Refused { id, reason: Refusal::Full });
        } else {
            self.next_batch(cx).local.push(id);
            self.send_reads(cx);
        }
    }

    /// Whether a read that needs no round of heartbeats stays within `max_pending_reads`. For a machine that
    /// embeds Raft it always does, because we answer it in the same step.
    fn can_hold_read(&self) -> bool {
        self.layer.tracks_requests || self.pending_reads() < self.config.max_pending_reads
    }

    pub(super) fn on_read_index(
        &mut self,
        from: NodeId,
        term: Term,
        batch: BatchId,
        cx: &mut impl Context<Self>,
    ) {
        let is_peer = from != self.me && self.membership().slot_of(from).is_some();
        if !self.is_leader() || term != self.term || !is_peer {
            return;
        }
        // If we hold a lease or are the only voter, no heartbeats are needed. The index is committed, so the
        // reply need not wait for an fsync.
        if self.may_read_locally(cx.now()) {
            return cx.send_immediate(from, Message::ReadIndexReply { term, batch, index: self.commit });
        }
        // Keep only the follower's highest batch id. It has one batch in flight at a time, so it has given up
        // on earlier ones.
        let latest = self.next_batch(cx).followers.entry(from).or_default();
        *latest = batch.max(*latest);
        self.send_reads(cx);
    }

    /// The batch that a newly arrived read joins. Starts the read timer if no other read is pending.
    fn next_batch(&mut self, cx: &mut impl Context<Self>) -> &mut Batch {
        if self.reads.is_empty() {
            cx.set_timer(Timer::Read, self.request_timeout());
        }
        &mut self.reads.waiting
    }

    /// Begins to confirm the waiting reads, unless others are in flight.
    pub(super) fn send_reads(&mut self, cx: &mut impl Context<Self>) {
        if self.reads.waiting.is_empty() || !self.reads.in_flight.is_empty() {
            return;
        }
        match self.role {
            Role::Leader(_) if self.has_committed_own_term() => self.begin_round(cx),
            Role::Follower { leader: Some(leader) } => self.forward_reads(leader, cx),
            _ => {}
        }
    }

    /// Whether we have committed an entry of our own term. Until then, our commit index may be behind what an
    /// earlier leader has committed, so a read at that index could be stale (thesis, 6.4).
    pub(super) fn has_committed_own_term(&self) -> bool {
        self.log.term_at(self.commit) == Some(self.term)
    }

    fn begin_round(&mut self, cx: &mut impl Context<Self>) {
        let Role::Leader(leader) = &mut self.role else { return };
        swap(&mut self.reads.in_flight, &mut self.reads.waiting);
        leader.round = leader.round.saturating_add(1);
        self.reads.in_flight.round = Some((leader.round, self.commit));
        self.record_heartbeat_time(cx.now());
        // No retry is needed if these heartbeats are lost, because the periodic heartbeats carry this round
        // or a later one.
        for slot in self.membership().voters().iter() {
            self.send_heartbeat(slot, cx);
        }
        self.confirm_reads(cx);
    }

    /// Answers a leader's reads in flight, if a quorum has replied to their round or a later one.
    pub(super) fn confirm_reads(&mut self, cx: &mut impl Context<Self>) {
        if let Some((round, index)) = self.reads.in_flight.round
            && self.is_supported(|peer| peer.round >= round)
        {
            self.answer_batch(index, cx);
            self.continue_reads(cx);
        }
    }

    /// Answers the batch in flight, which is confirmed at `index`.
    fn answer_batch(&mut self, index: Index, cx: &mut impl Context<Self>) {
        self.reads.in_flight.round = None;
        let mut local = take(&mut self.reads.in_flight.local);
        local.drain(..).for_each(|id| self.answer_read(id, index, cx));
        // Keep the allocation for a later batch.
        self.reads.in_flight.local = local;
        // `index` is committed and stays so even if we crash, so the replies need not wait for an fsync.
        while let Some((to, batch)) = self.reads.in_flight.followers.pop_first() {
            cx.send_immediate(to, Message::ReadIndexReply { term: self.term, batch, index });
        }
    }

    /// Whether we are the leader, and form a quorum together with the peers that satisfy `supports`.
    ///
    /// It is safe to use the latest membership, even if it has changed since the peers replied. Any later
    /// leader has all committed entries, so it is elected under this membership or the one before it, and the
    /// quorums of two consecutive memberships always share a voter.
    pub(super) fn is_supported(&self, supports: impl Fn(&Progress) -> bool) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        let mut supporters = self.own_vote();
        let peers = leader.progress.iter().enumerate().filter(|(_, peer)| supports(peer));
        peers.for_each(|(slot, _)| supporters.insert(slot));
        self.membership().is_quorum(supporters)
    }

    fn forward_reads(&mut self, leader: NodeId, cx: &mut impl Context<Self>) {
        // Derive the first incarnation from our random store id, so that we also don't reuse the batch ids of
        // a disk that this node has lost.
        let first = self.own_store().0 >> 1;
        let Reads { in_flight, waiting, forwarded, incarnation } = &mut self.reads;
        match incarnation {
            Incarnation::Old => {
                *incarnation = Incarnation::Writing;
                forwarded.incarnation = forwarded.incarnation.max(first).saturating_add(1);
                cx.persist(Record::Put {
                    cell: INCARNATION,
                    value: Cell::Incarnation(forwarded.incarnation),
                });
                cx.send(self.me, Message::Persisted { cell: INCARNATION });
            }
            Incarnation::Writing => {}
            Incarnation::Durable => {
                swap(in_flight, waiting);
                forwarded.number = forwarded.number.saturating_add(1);
                // The incarnation is already durable, and the request depends on no other record, so it need
                // not wait for an fsync.
                cx.send_immediate(leader, Message::ReadIndex { term: self.term, batch: *forwarded });
            }
        }
    }

    pub(super) fn on_incarnation_persisted(&mut self, cx: &mut impl Context<Self>) {
        if self.reads.incarnation == Incarnation::Writing {
            self.reads.incarnation = Incarnation::Durable;
            self.send_reads(cx);
        }
    }

    pub(super) fn on_read_index_reply(
        &mut self,
        from: NodeId,
        batch: BatchId,
        committed: Position,
        cx: &mut impl Context<Self>,
    ) {
        let follows = committed.term == self.term && self.role == Role::Follower { leader: Some(from) };
        if follows && batch == self.reads.forwarded && !self.reads.in_flight.is_empty() {
            // The reply also tells us that this index is committed. Advance our commit index now, so that the
            // application need not wait for a heartbeat before it can apply the entry and serve the read.
            self.on_commit(from, committed.term, committed, cx);
            self.answer_batch(committed.index, cx);
            self.continue_reads(cx);
        }
    }

    /// Refuses the oldest batch.
    pub(super) fn on_read_timeout(&mut self, cx: &mut impl Context<Self>) {
        let Reads { in_flight, waiting, .. } = &mut self.reads;
        let oldest = if in_flight.is_empty() { waiting } else { in_flight };
        oldest.refuse(Refusal::TimedOut, cx);
        self.continue_reads(cx);
    }

    /// Lets a follower resend its batch in flight instead of timing it out. Returns the leader, the message
    /// to resend, and the next timeout. `None` if we are not a follower with a batch in flight.
    ///
    /// The caller sends that message instead of stepping [`Timer::Read`], and sets the timer again. The reads
    /// that wait for the next batch then never time out, and could pile up. So this drops those for which
    /// `is_awaited` is false.
    #[cfg(feature = "wire")]
    pub(crate) fn repeat_reads(
        &mut self,
        is_awaited: impl Fn(RequestId) -> bool,
    ) -> Option<(NodeId, Message<C>, Delay)> {
        let Role::Follower { leader: Some(leader) } = self.role else { return None };
        if self.reads.in_flight.is_empty() {
            return None;
        }
        self.reads.waiting.local.retain(|id| is_awaited(*id));
        let copy = Message::ReadIndex { term: self.term, batch: self.reads.forwarded };
        Some((leader, copy, self.request_timeout()))
    }

    /// Called when a batch has been answered or refused. Starts the next batch, if reads are waiting.
    fn continue_reads(&mut self, cx: &mut impl Context<Self>) {
        if self.reads.is_empty() {
            return cx.cancel_timer(Timer::Read);
        }
        cx.set_timer(Timer::Read, self.request_timeout());
        self.send_reads(cx);
    }

    /// Refuses all reads, because the leader has changed.
    pub(super) fn refuse_reads(&mut self, cx: &mut impl Context<Self>) {
        if !self.reads.is_empty() {
            let reason = Refusal::NotLeader { leader: self.leader() };
            self.reads.in_flight.refuse(reason, cx);
            self.reads.waiting.refuse(reason, cx);
            cx.cancel_timer(Timer::Read);
        }
    }

    /// How long a batch of reads or a leadership transfer may take.
    pub(super) fn request_timeout(&self) -> Delay {
        let Delay { min, max } = self.config.election_timeout;
        Delay::exactly(max.max(min))
    }
}
