//! Linearizable reads that write nothing to the log: ReadIndex (thesis, 6.4).
//!
//! A leader notes its commit index, and then confirms with a *round* of heartbeats that no later leader exists. A follower
//! asks its leader for such an index. Each node has one batch of reads in flight. Reads that arrive meanwhile form the next
//! batch, since a message that was sent before a read arrived proves nothing about that read.
//!
//! A batch that has no answer after the longest election timeout is refused. A `Replica` has deadlines of its own, so its follower
//! repeats the batch instead. The batch takes no further read, so each copy leaves after all of its reads have arrived, and the
//! answer to any copy confirms them.
//!
//! All effects are immediate: a committed index stays committed, whatever this node's disk loses.
//!
//! Rounds advance with reads and not with heartbeats, since a number for each heartbeat would make every world
//! infinite. They begin again in each term, so the reply to a heartbeat of an earlier term names none.
//!
//! Forwarded reads carry a durable incarnation. A random number alone would need no write, but no exhaustive check
//! could cover it.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::mem::swap;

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

/// The unanswered reads of a node. There are none unless the node knows a leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub(super) struct Reads {
    in_flight: Batch,
    waiting: Batch,
    /// The last batch that was forwarded. Its incarnation is the one emitted to disk; 0 if there is none.
    pub(super) forwarded: BatchId,
    pub(super) incarnation: Incarnation,
}

/// How far the incarnation has been renewed since the node started.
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
    /// At a leader, the first round that confirms these reads, and the commit index when it began.
    round: Option<(u64, Index)>,
}

impl Batch {
    fn is_empty(&self) -> bool {
        self.local.is_empty() && self.followers.is_empty()
    }

    fn answer<C: Payload>(&mut self, term: Term, index: Index, cx: &mut impl Context<Raft<C>>) {
        self.round = None;
        self.local.drain(..).for_each(|id| cx.notify_immediate(Notice::ReadReady { id, index }));
        while let Some((to, batch)) = self.followers.pop_first() {
            cx.send_immediate(to, Message::ReadIndexReply { term, batch, index });
        }
    }

    /// Followers receive no refusal: they have timeouts of their own.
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
        self.reads.in_flight.local.len() + self.reads.waiting.local.len()
    }

    pub(super) fn read(&mut self, id: RequestId, cx: &mut impl Context<Self>) {
        if self.may_read_locally(cx.now()) {
            cx.notify_immediate(Notice::ReadReady { id, index: self.commit });
        } else if self.leader().is_none() {
            cx.notify_immediate(Notice::Refused { id, reason: Refusal::NotLeader { leader: None } });
        } else if self.pending_reads() >= self.config.max_pending_reads {
            cx.notify_immediate(Notice::Refused { id, reason: Refusal::Full });
        } else {
            self.next_batch(cx).local.push(id);
            self.send_reads(cx);
        }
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
        if self.may_read_locally(cx.now()) {
            return cx.send_immediate(from, Message::ReadIndexReply { term, batch, index: self.commit });
        }
        // The follower waits only for its latest batch.
        let latest = self.next_batch(cx).followers.entry(from).or_default();
        *latest = batch.max(*latest);
        self.send_reads(cx);
    }

    /// The batch for a read that arrives now.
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

    /// Until then, a leader's commit index may be below that of an earlier leader.
    pub(super) fn has_committed_own_term(&self) -> bool {
        self.log.term_at(self.commit) == Some(self.term)
    }

    fn begin_round(&mut self, cx: &mut impl Context<Self>) {
        let Role::Leader(leader) = &mut self.role else { return };
        swap(&mut self.reads.in_flight, &mut self.reads.waiting);
        leader.round = leader.round.saturating_add(1);
        self.reads.in_flight.round = Some((leader.round, self.commit));
        self.record_heartbeat_time(cx.now());
        // If these heartbeats are lost, the periodic ones repeat the round.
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
            self.reads.in_flight.answer(self.term, index, cx);
            self.continue_reads(cx);
        }
    }

    /// Whether this node leads, and forms a quorum with the peers that `supports` selects.
    ///
    /// The latest members count, also if they have changed since the peers replied. The next leader has all committed entries,
    /// so these members or the ones before them elect it, and quorums of the two have a common voter.
    pub(super) fn is_supported(&self, supports: impl Fn(&Progress) -> bool) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        let mut supporters = self.own_vote();
        let peers = leader.progress.iter().enumerate().filter(|(_, peer)| supports(peer));
        peers.for_each(|(slot, _)| supporters.insert(slot));
        self.membership().is_quorum(supporters)
    }

    fn forward_reads(&mut self, leader: NodeId, cx: &mut impl Context<Self>) {
        // Incarnations begin at a random number, so that they also differ from those on a disk that was lost.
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
            // The application should not have to wait for a heartbeat before it can apply the index.
            self.on_commit(from, committed.term, committed, cx);
            self.reads.in_flight.answer(self.term, committed.index, cx);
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

    /// At a follower with a batch in flight: its leader, the same message again, and the time until the next repetition.
    ///
    /// The caller sends that message in place of a step with [`Timer::Read`], and sets the timer again. No refusal then bounds the
    /// reads behind the batch, so this drops those for which `is_awaited` is false.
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

    /// Continues with the next batch, after one has ended.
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
