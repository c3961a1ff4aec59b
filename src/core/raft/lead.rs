//! Log replication at the leader: sends entries and heartbeats to followers, and handles their replies (paper, 5.3).
//!
//! **Heartbeats are separate from appends.** A heartbeat names only entries that its receiver has acknowledged, and the
//! reply does not wait for the disk. So heartbeats may overtake appends, and a slow disk deposes no leader. Another
//! timer finds lost appends by a tail probe. With one timer, a step would send a peer two messages, which a world with
//! few messages in flight would withhold.
//!
//! **A follower proves that its disk lost entries.** A conflict that contradicts an acknowledgement may be a late
//! message. But a follower without the entry that a heartbeat names has lost it, because a leader's log only grows.
//! Each loss begins a new replication session, in which older acknowledgements do not count.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use super::lease::Lease;
use super::log::{self, Batch, Log};
use super::{
    Entries, Entry, EntryPayload, FailedCampaigns, Index, LOG, Membership, Message, Mode, Notice, Outcome,
    Payload, Position, Progress, Raft, Rejection, Role, Status, Term, Timer, Transfer, reject,
};
use crate::durable::Record;
use crate::id::NodeId;
use crate::machine::Context;
use crate::quorum::SlotSet;
use crate::time::{Delay, Time};

/// The state that only a leader has.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct Leader {
    /// The replication progress of each member, by slot. For the leader itself, `matched` is the last index on its own
    /// disk.
    pub progress: Vec<Progress>,
    /// The leader's own slot, which most steps need; `None` once it is no longer a member.
    own_slot: Option<usize>,
    /// The members that replied since the last quorum check.
    recently_active: SlotSet,
    /// The bytes of the commands after the last [finished](Raft::finished) one. Commands that were evicted from memory before
    /// the election are not counted.
    pub(super) unfinished_bytes: usize,
    /// The last index and the bytes of the counted commands that each eviction has removed from memory since the election.
    /// An eviction of 0 bytes is left out.
    evicted_unfinished: VecDeque<(Index, usize)>,
    /// The disk read in progress for a peer: its slot, and the first index of the read.
    pending_peer_read: Option<(usize, Index)>,
    /// The same for a chunk of the snapshot: the slot, and the number of the chunk.
    pub(super) pending_chunk_read: Option<(usize, u64)>,
    /// The last index when the round of catching up began: the goal of a learner that waits for a vote. `None` if there is no such learner.
    pub(super) last_at_probe: Option<Index>,
    /// The first replication session of a member that is added: later than any of a member that was dropped. So late replies
    /// of that member do not count if it is added again in the same term.
    first_session: u64,
    /// Whether the disk timer is set.
    pub(super) watches_disk: bool,
    /// The members that replied from another store than the recorded one. Each is reported once.
    pub(crate) other_stores: SlotSet,
    /// The round of the heartbeats that are sent now.
    pub round: u64,
    pub(super) lease: Lease,
    /// When `last_at_probe` was set.
    #[cfg_attr(feature = "serde", serde(default))]
    pub(super) goal_set_at: Time,
    /// The growth of the log while the next snapshot has had to wait for followers.
    #[cfg_attr(feature = "serde", serde(default))]
    #[cfg_attr(feature = "arbitrary", arbitrary(default))]
    pub(super) retained_bytes: u64,
}

impl Leader {
    pub(super) const fn own_slot(&self) -> Option<usize> {
        self.own_slot
    }

    /// The members that replied since the last call, and the leader's `own` slot.
    pub(super) fn take_recently_active(&mut self, own: SlotSet) -> SlotSet {
        let mut heard = core::mem::take(&mut self.recently_active);
        own.iter().for_each(|slot| heard.insert(slot));
        heard
    }

    /// Remembers that a member replied from another store. Returns whether this is new.
    pub(super) const fn record_other_store(&mut self, slot: usize) -> bool {
        let is_new = !self.other_stores.contains(slot);
        self.other_stores.insert(slot);
        is_new
    }

    /// Subtracts the entries up to `index`, which are now finished. `cached_bytes` are the bytes of those in memory. Those
    /// of an eviction are subtracted together, once all of them are finished.
    fn reduce_unfinished_bytes(&mut self, index: Index, cached_bytes: usize) {
        let mut bytes = cached_bytes;
        while let Some((at, evicted)) = self.evicted_unfinished.front().copied()
            && at <= index
        {
            self.evicted_unfinished.pop_front();
            bytes = bytes.saturating_add(evicted);
        }
        self.unfinished_bytes = self.unfinished_bytes.saturating_sub(bytes);
    }

    /// The last index and the bytes of each eviction that removed unfinished commands.
    pub(super) fn evicted_unfinished(&self) -> impl Iterator<Item = (Index, usize)> {
        self.evicted_unfinished.iter().copied()
    }

    /// Whether a peer waits for a read from the leader's disk.
    pub(super) const fn awaits_read(&self) -> bool {
        self.pending_peer_read.is_some() || self.pending_chunk_read.is_some()
    }

    /// All slots that this state refers to, other than by `progress`.
    pub(super) fn referenced_slots(&self) -> SlotSet {
        let mut slots = self.recently_active.union(self.other_stores);
        self.pending_peer_read.iter().for_each(|(slot, _)| slots.insert(*slot));
        self.pending_chunk_read.iter().for_each(|(slot, _)| slots.insert(*slot));
        slots
    }

    /// Gives each member its new slot. `own` is that of the leader, and `next` the index of the entry that changes the members.
    pub(super) fn change_members(
        &mut self,
        before: &Membership,
        after: &Membership,
        own: Option<usize>,
        next: Index,
    ) {
        self.own_slot = own;
        let dropped = before.members().iter().zip(&self.progress);
        let dropped = dropped.filter(|(member, _)| after.slot_of(member.node).is_none());
        let sessions = dropped.map(|(_, progress)| progress.session.saturating_add(1));
        self.first_session = sessions.fold(self.first_session, u64::max);
        let to = |slot: usize| before.members().get(slot).and_then(|member| after.slot_of(member.node));
        let added = Progress { session: self.first_session, ..Progress::unknown(next) };
        let mut progress = alloc::vec![added; after.members().len()];
        for (slot, known) in self.progress.drain(..).enumerate() {
            if let Some(place) = to(slot).and_then(|slot| progress.get_mut(slot)) {
                *place = known;
            }
        }
        for (peer, member) in progress.iter_mut().zip(after.members()) {
            peer.is_retired &= member.status == Status::Removed;
        }
        self.progress = progress;
        self.other_stores = SlotSet::EMPTY;
        let mut heard = SlotSet::EMPTY;
        self.recently_active.iter().filter_map(to).for_each(|slot| heard.insert(slot));
        self.recently_active = heard;
        self.pending_peer_read = self.pending_peer_read.and_then(|(slot, from)| Some((to(slot)?, from)));
        self.pending_chunk_read = self.pending_chunk_read.and_then(|(slot, chunk)| Some((to(slot)?, chunk)));
    }

    /// Renames slots: `to` maps each slot to its new one.
    #[cfg(feature = "check")]
    pub(super) fn permute(&mut self, to: impl Fn(usize) -> usize) {
        let mut renamed = self.progress.clone();
        for (slot, progress) in self.progress.drain(..).enumerate() {
            if let Some(place) = renamed.get_mut(to(slot)) {
                *place = progress;
            }
        }
        self.progress = renamed;
        self.own_slot = self.own_slot.map(&to);
        for slots in [&mut self.recently_active, &mut self.other_stores] {
            let mut renamed = SlotSet::EMPTY;
            slots.iter().for_each(|slot| renamed.insert(to(slot)));
            *slots = renamed;
        }
        self.pending_peer_read = self.pending_peer_read.map(|(slot, from)| (to(slot), from));
        self.pending_chunk_read = self.pending_chunk_read.map(|(slot, chunk)| (to(slot), chunk));
    }
}

impl<C: Payload> Raft<C> {
    /// Becomes the leader of the current term, and appends an entry of that term (paper, 5.4.2 and 8; thesis, 6.4).
    pub(super) fn become_leader(&mut self, cx: &mut impl Context<Self>) {
        self.failed_campaigns = FailedCampaigns::default();
        let next = Index(self.last().index.0.saturating_add(1));
        let progress = self.membership().members().iter().map(|_| Progress::unknown(next)).collect();
        self.role = Role::Leader(Leader {
            progress,
            own_slot: self.own_slot(),
            recently_active: SlotSet::EMPTY,
            unfinished_bytes: self.log.cached_bytes(self.commit, self.last().index),
            evicted_unfinished: VecDeque::new(),
            pending_peer_read: None,
            pending_chunk_read: None,
            last_at_probe: None,
            first_session: 0,
            watches_disk: false,
            other_stores: SlotSet::EMPTY,
            round: 0,
            lease: Lease::default(),
            goal_set_at: Time::ZERO,
            retained_bytes: 0,
        });
        self.retire_removed();
        self.on_leader_changed(cx);
        if self.config.check_quorum {
            cx.set_timer(Timer::Election, self.config.election_timeout);
        } else {
            cx.cancel_timer(Timer::Election);
        }
        cx.set_timer(Timer::Heartbeat, Delay::exactly(self.config.heartbeat_interval));
        cx.set_timer(Timer::Probe, Delay::exactly(self.config.heartbeat_interval));
        self.append_as_leader(EntryPayload::Noop, cx);
    }

    /// Appends an entry to the leader's log, and sends it to followers while its own disk is still writing.
    pub(super) fn append_as_leader(&mut self, payload: EntryPayload<C>, cx: &mut impl Context<Self>) {
        self.append_to_log(Entries::one(Entry { term: self.term, payload }), cx);
        self.replicate(cx);
        self.evict();
    }

    /// Appends new entries to the leader's log. The caller sends them.
    pub(super) fn append_to_log(&mut self, entries: Entries<C>, cx: &mut impl Context<Self>) {
        let first = Index(self.last().index.0.saturating_add(1));
        cx.persist(Record::Append { log: LOG, index: first.0, entries: entries.clone() });
        self.expect_storing(cx.now());
        self.spend_budget(&entries, cx.now());
        self.log.push(entries);
        self.acknowledge_own_log(cx);
    }

    /// Sends an acknowledgement from the leader to itself. It arrives once its whole log is durable (thesis, 10.2.1).
    pub(super) fn acknowledge_own_log(&self, cx: &mut impl Context<Self>) {
        let (term, store, outcome) = (self.term, self.own_store(), Outcome::Matched(self.last().index));
        cx.send(self.me, Message::AppendEntriesReply { term, session: 0, store, outcome });
    }

    /// Evicts entries if they exceed the cache. Remembers the bytes of unfinished ones until they are finished.
    pub(super) fn evict(&mut self) {
        if self.log.is_within_limits(&self.config) {
            return;
        }
        let finished = self.finished();
        let unfinished_bytes = |log: &Log<C>| log.cached_bytes(finished, log.last().index);
        let before = unfinished_bytes(&self.log);
        self.log.evict(&self.config);
        let evicted = before.saturating_sub(unfinished_bytes(&self.log));
        if let Role::Leader(leader) = &mut self.role
            && evicted > 0
        {
            leader.evicted_unfinished.push_back((self.log.evicted(), evicted));
        }
    }

    /// The last entry that is committed and also on the leader's own disk, as far as it was appended in this term. The entries
    /// after it are limited. Otherwise a leader whose disk hangs would accept proposals without end, since its followers commit
    /// them.
    pub(super) fn finished(&self) -> Index {
        // The leader's own `next` begins behind the entries of earlier terms.
        self.own_progress().map_or(self.commit, |own| self.commit.min(before(own.next)))
    }

    /// The progress of the leader's own disk. `None` if this node does not lead, or is no longer a member.
    pub(super) fn own_progress(&self) -> Option<&Progress> {
        let Role::Leader(leader) = &self.role else { return None };
        leader.own_slot.and_then(|slot| leader.progress.get(slot))
    }

    /// No longer counts the entries that have been finished since `earlier` was the last one.
    pub(super) fn release_finished(&mut self, earlier: Index) {
        let finished = self.finished();
        if finished > earlier
            && let Role::Leader(leader) = &mut self.role
        {
            leader.reduce_unfinished_bytes(finished, self.log.cached_bytes(earlier, finished));
        }
    }

    /// Sends every peer the entries that it lacks, as far as flow control allows.
    pub(super) fn replicate(&mut self, cx: &mut impl Context<Self>) {
        for slot in 0..self.members_len() {
            self.send_entries(slot, cx);
        }
    }

    pub(super) fn on_heartbeat_timeout(&mut self, cx: &mut impl Context<Self>) {
        if !self.is_leader() {
            return;
        }
        self.record_heartbeat_time(cx.now());
        cx.set_timer(Timer::Heartbeat, Delay::exactly(self.config.heartbeat_interval));
        for slot in 0..self.members_len() {
            self.send_heartbeat(slot, cx);
        }
        self.repeat_empty_read(cx);
    }

    /// Sends every peer the entries that it lacks. If there are none to send, but an append is unanswered, it or the answer
    /// may be lost: a tail probe asks for the last entry sent. Entries are repeated only if the peer lacks them.
    ///
    /// This has a timer of its own, so that no step sends a peer two messages. Otherwise a check with few messages in
    /// flight would withhold such a step.
    pub(super) fn on_probe_timeout(&mut self, cx: &mut impl Context<Self>) {
        if !self.is_leader() {
            return;
        }
        cx.set_timer(Timer::Probe, Delay::exactly(self.config.heartbeat_interval));
        self.continue_barrier(cx);
        if self.propose_identity(cx) || self.promote_learners(cx) {
            return;
        }
        self.append_gathered(cx);
        for slot in 0..self.members_len() {
            self.retire_if_done(slot, cx);
            let awaits_reply = self.peer_mut(slot).is_some_and(|(_, progress)| progress.awaits_reply());
            if !self.send_entries(slot, cx) && awaits_reply {
                self.send_tail_probe(slot, cx);
            }
            self.continue_transfer(slot, cx);
        }
        self.evict();
    }

    /// Sends the peer at `slot` the entries that it lacks, as far as flow control allows. Returns whether anything was
    /// sent.
    pub(super) fn send_entries(&mut self, slot: usize, cx: &mut impl Context<Self>) -> bool {
        let mut sent = false;
        while let Some(next) = self.next_to_send(slot) {
            if self.needs_snapshot(slot, next) {
                self.read_chunk_for_peer(slot, cx);
                break;
            }
            if self.log.is_evicted(next) {
                self.read_for_peer(slot, next, cx);
                break;
            }
            let batch = self.log.batch(next, self.last().index, &self.config);
            if batch.entries.is_empty() {
                break;
            }
            self.send_append(slot, before(next), batch, cx);
            sent = true;
        }
        sent
    }

    /// The next index to send to the peer at `slot`, if anything is unsent and flow control allows an append now.
    #[inline]
    fn next_to_send(&self, slot: usize) -> Option<Index> {
        let progress = self.peers().get(slot).filter(|progress| progress.has_unsent(self.last().index))?;
        let is_peer = self.membership().members().get(slot).is_some_and(|member| member.node != self.me);
        (is_peer && progress.can_send(&self.config)).then_some(progress.next)
    }

    /// Sends an append without entries behind the last entry sent. Its reply reveals whether appends were lost. A peer that
    /// receives a snapshot is asked for its last chunk instead.
    fn send_tail_probe(&mut self, slot: usize, cx: &mut impl Context<Self>) {
        let start = self.log.start().index;
        let Some((_, progress)) = self.peer_mut(slot) else { return };
        let before = progress.last_sent();
        match progress.mode {
            Mode::Snapshot(Transfer { sent: true, .. }) => self.ask_for_chunk(slot, cx),
            Mode::Snapshot(_) => {}
            // A snapshot has replaced the entry since, so no append can ask for it.
            _ if before < start => self.read_chunk_for_peer(slot, cx),
            _ => self.send_append(slot, before, Batch::new(), cx),
        }
    }

    /// Sends a heartbeat. It names only what the peer has acknowledged, so it may overtake appends.
    pub(super) fn send_heartbeat(&mut self, slot: usize, cx: &mut impl Context<Self>) {
        let Role::Leader(Leader { round, .. }) = self.role else { return };
        let Some(index) = self.peer_mut(slot).map(|(_, progress)| progress.matched) else { return };
        // If a snapshot has replaced the entry, the heartbeat names none.
        let acknowledged =
            self.log.term_at(index).map_or_else(Position::default, |term| Position { term, index });
        let (term, commit, eager_commit) =
            (self.term, self.commit.min(acknowledged.index), self.config.eager_commit);
        let Some((to, progress)) = self.peer_mut(slot) else { return };
        if eager_commit {
            progress.commit_sent = progress.commit_sent.max(commit);
        }
        let session = progress.session | self.address_of(slot);
        cx.send_immediate(to, Message::Heartbeat { term, session, round, acknowledged, commit });
    }

    #[inline]
    fn send_append(
        &mut self,
        slot: usize,
        before: Index,
        Batch { entries, bytes }: Batch<C>,
        cx: &mut impl Context<Self>,
    ) {
        let Some(prev_term) = self.log.term_at(before) else { return };
        let count = entries.len();
        let last = Index(before.0.saturating_add(count as u64));
        let prev = Position { term: prev_term, index: before };
        let (term, commit, eager_commit) = (self.term, self.commit, self.config.eager_commit);
        let Some((to, progress)) = self.peer_mut(slot) else { return };
        progress.record_sent(count, last, bytes);
        if eager_commit {
            progress.commit_sent = progress.commit_sent.max(commit.min(last));
        }
        let session = progress.session | self.address_of(slot);
        super::oversize::send_append(to, Message::AppendEntries { term, session, prev, entries, commit }, cx);
    }

    /// Reads evicted entries from disk for the peer at `slot`. Only one such read is in progress at a time.
    #[cold]
    fn read_for_peer(&mut self, slot: usize, from: Index, cx: &mut impl Context<Self>) {
        let most = self.config.max_append_entries as u64;
        let upto = from.0.saturating_add(most - 1).min(self.last().index.0);
        if let Role::Leader(leader) = &mut self.role
            && leader.pending_peer_read.is_none()
        {
            leader.pending_peer_read = Some((slot, from));
            cx.load(LOG, from.0, upto);
            self.watch_disk(false, cx);
        }
    }

    /// Sends entries that were read from disk to the peer that waits for them.
    pub(super) fn send_loaded(&mut self, from: Index, entries: &[Entry<C>], cx: &mut impl Context<Self>) {
        let Role::Leader(leader) = &mut self.role else { return };
        let Some((slot, asked)) = leader.pending_peer_read else { return };
        if asked != from {
            return;
        }
        leader.pending_peer_read = None;
        self.watch_disk(true, cx);
        if self.next_to_send(slot) == Some(from) {
            let batch = log::batch(entries, &self.config);
            if !batch.entries.is_empty() {
                self.send_append(slot, before(from), batch, cx);
            }
        }
        // If the read returned nothing, the next timeout repeats it.
        if !entries.is_empty() {
            self.send_entries_after(slot, cx);
        }
    }

    /// Sends entries to every peer, beginning after `slot`: so a peer that never catches up does not starve the others of
    /// reads.
    pub(super) fn send_entries_after(&mut self, slot: usize, cx: &mut impl Context<Self>) {
        for slot in (slot + 1..self.members_len()).chain(0..=slot) {
            self.send_entries(slot, cx);
        }
    }

    /// Handles what every reply shows: the follower's term, and that it is alive. This says nothing about its log.
    fn observe_reply(&mut self, slot: usize, term: Term, cx: &mut impl Context<Self>) {
        self.observe_term(term, cx);
        if let Role::Leader(leader) = &mut self.role
            && term == self.term
            && self.config.check_quorum
        {
            leader.recently_active.insert(slot);
        }
    }

    pub(super) fn on_heartbeat_reply(
        &mut self,
        slot: usize,
        term: Term,
        round: u64,
        promise: Duration,
        priority: u8,
        cx: &mut impl Context<Self>,
    ) {
        self.observe_reply(slot, term, cx);
        if let Role::Leader(leader) = &mut self.role
            && term == self.term
            && round <= leader.round
            && let Some(peer) = leader.progress.get_mut(slot)
        {
            peer.round = peer.round.max(round);
            self.record_promise(slot, round, promise);
            self.confirm_reads(cx);
            self.observe_priority(slot, priority, cx);
        }
    }

    pub(super) fn on_append_entries_reply(
        &mut self,
        slot: usize,
        from: NodeId,
        term: Term,
        session: u64,
        outcome: Outcome,
        cx: &mut impl Context<Self>,
    ) {
        self.observe_reply(slot, term, cx);
        let last = self.last().index;
        let Role::Leader(leader) = &self.role else { return };
        if term != self.term {
            return;
        }
        // An acknowledgement from before the peer lost entries is no longer true.
        let progress = leader.progress.get(slot).filter(|progress| progress.session == session);
        let Some((next, known)) = progress.map(|it| (it.next, it.acknowledged())) else { return };
        // To itself, a leader acknowledges its whole log, and nothing else.
        if from == self.me && !matches!(outcome, Outcome::Matched(index) if index >= before(next)) {
            return;
        }
        match outcome {
            Outcome::Matched(index) if index > last => reject(from, Rejection::AcknowledgesTooMuch, cx),
            Outcome::Matched(index) => self.on_matched(slot, index, cx),
            Outcome::Conflict { at, hint } => self.on_conflict(slot, at, hint, cx),
            Outcome::Lost { hint } => self.on_lost(slot, from, hint, cx),
            Outcome::Chunk { last, next, missing } => {
                self.on_chunk_reply(slot, from, last, next, missing, cx);
            }
            Outcome::Stale => {}
        }
        self.observe_outcome(slot, known, outcome, cx);
        self.continue_barrier(cx);
    }

    #[inline]
    fn on_matched(&mut self, slot: usize, index: Index, cx: &mut impl Context<Self>) {
        let finished = self.finished();
        if let Some(progress) = self.progress_mut(slot) {
            progress.update_matched(index);
        }
        self.watch_disk(self.own_slot() == Some(slot), cx);
        let advanced = self.advance_commit(cx);
        self.release_finished(finished);
        // The next change of members is an append of its own. No step sends a peer two.
        let is_due = !self.gathered.is_empty() && !self.is_change_due() && !self.is_busy();
        let appended = is_due && self.append_gathered(cx);
        let slots = if advanced || appended { 0..self.members_len() } else { slot..slot + 1 };
        for slot in slots {
            self.retire_if_done(slot, cx);
            if !self.send_entries(slot, cx) && self.config.eager_commit {
                self.announce_commit(slot, cx);
            }
        }
        if appended {
            self.evict();
        }
        if advanced {
            self.continue_change(cx);
            // Reads wait for the first commit of the term, and new members have other quorums.
            if !self.reads.is_empty() {
                self.confirm_reads(cx);
                self.send_reads(cx);
            }
        }
        self.continue_transfer(slot, cx);
    }

    /// The peer's disk has lost acknowledged entries. Committed entries stay committed: the leader has them, and
    /// repairs the peer's log.
    #[cold]
    fn on_lost(&mut self, slot: usize, from: NodeId, hint: Position, cx: &mut impl Context<Self>) {
        let left = self.log.find_conflict_by_term(hint.index, hint.term).index;
        let Some(progress) = self.progress_mut(slot) else { return };
        cx.notify_immediate(Notice::LostEntries { peer: from, acknowledged: progress.matched, intact: left });
        progress.handle_lost_entries(left);
        if !self.send_entries(slot, cx) {
            self.send_tail_probe(slot, cx);
        }
    }

    #[cold]
    fn on_conflict(&mut self, slot: usize, at: Index, hint: Position, cx: &mut impl Context<Self>) {
        // No entry of the peer after the hint can match. Before it, no entry of this leader with a later term than the
        // hint's can.
        let fits = self.log.find_conflict_by_term(hint.index, hint.term).index;
        if let Some(progress) = self.progress_mut(slot)
            && progress.handle_conflict(at, fits)
            && !self.send_entries(slot, cx)
        {
            // The entries must first be read from disk. The reply may show that the logs match.
            self.send_tail_probe(slot, cx);
        }
    }

    fn members_len(&self) -> usize {
        self.membership().members().len()
    }

    /// The id and the progress of the member at `slot`; `None` for the leader itself and for a retired member.
    pub(super) fn peer_mut(&mut self, slot: usize) -> Option<(NodeId, &mut Progress)> {
        let peer = self.membership().members().get(slot).map(|member| member.node);
        let peer = peer.filter(|peer| *peer != self.me)?;
        self.progress_mut(slot).filter(|progress| !progress.is_retired).map(|progress| (peer, progress))
    }

    pub(super) fn progress_mut(&mut self, slot: usize) -> Option<&mut Progress> {
        match &mut self.role {
            Role::Leader(leader) => leader.progress.get_mut(slot),
            _ => None,
        }
    }
}

const fn before(index: Index) -> Index {
    Index(index.0.saturating_sub(1))
}
