//! Log replication at the leader: sends entries and heartbeats to followers, and handles their replies (paper, 5.3).
//!
//! **Heartbeats are separate from appends.** A heartbeat names only an entry that its receiver has
//! acknowledged, and the reply does not wait for an fsync. So heartbeats may overtake appends, and a
//! follower's slow disk does not cost the leader its quorum. Lost appends are detected by a *tail probe*, an
//! empty append that asks about the last entry sent. Probes have their own timer (see `on_probe_timeout`).
//!
//! **Heartbeats detect a follower whose disk has lost entries.** A rejected append that contradicts an
//! acknowledgement proves nothing, because it may be a late reply. But a heartbeat names an entry that the
//! follower has already acknowledged, and we never ask it to truncate that entry. If the entry is missing,
//! the follower has lost it. We then start a new replication *session* with that follower, and ignore
//! acknowledgements from earlier sessions.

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
    /// Our own slot in the membership, cached because most steps need it. `None` once we are no longer a
    /// member.
    own_slot: Option<usize>,
    /// The members that replied since the last quorum check.
    recently_active: SlotSet,
    /// The bytes of the gathered commands, and of those after the last [finished](Raft::finished) entry.
    /// `max_uncommitted_bytes` limits this. Entries that were evicted from memory before our election are not
    /// counted.
    pub(super) unfinished_bytes: usize,
    /// For each cache eviction that removed unfinished entries, the last evicted index and their bytes. We
    /// need these sizes to reduce `unfinished_bytes` when the entries finish.
    evicted_unfinished: VecDeque<(Index, usize)>,
    /// The disk read in progress for a peer: its slot, and the first index of the read.
    pending_peer_read: Option<(usize, Index)>,
    /// The snapshot chunk that a peer is waiting for us to read: the peer's slot, and the number of the
    /// chunk.
    pub(super) pending_chunk_read: Option<(usize, u64)>,
    /// The index that a learner must reach in the current catch-up round before it is promoted (see
    /// `promote_learners`). `None` if no learner is waiting.
    pub(super) last_at_probe: Option<Index>,
    /// The session number that a newly added member starts with. It is higher than the session of any member
    /// that was dropped, so that late replies are ignored if that member is added again in the same term.
    first_session: u64,
    /// Whether the disk timer is set.
    pub(super) watches_disk: bool,
    /// The members that replied with a store id other than the recorded one. We remember them so that each is
    /// reported only once.
    pub(crate) other_stores: SlotSet,
    /// The round of the heartbeats that are sent now.
    pub round: u64,
    pub(super) lease: Lease,
    /// When `last_at_probe` was set.
    #[cfg_attr(feature = "serde", serde(default))]
    pub(super) goal_set_at: Time,
    /// The bytes appended while a lagging follower has been delaying our next snapshot (see
    /// `lagging/retention.rs`).
    #[cfg_attr(feature = "serde", serde(default))]
    #[cfg_attr(feature = "arbitrary", arbitrary(default))]
    pub(super) retained_bytes: u64,
}

impl Leader {
    pub(super) const fn own_slot(&self) -> Option<usize> {
        self.own_slot
    }

    /// Returns the members that have replied since the last call, plus our `own` slot, and resets the set.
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

    /// Subtracts the entries up to `index`, which are now finished, from `unfinished_bytes`. `cached_bytes`
    /// is the size of those still in memory. For evicted entries we only know the total of each eviction, so
    /// we subtract it when its last entry finishes.
    #[inline]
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

    /// All slots that this state refers to, apart from the indices of `progress`. The invariant check
    /// verifies that they are members.
    pub(super) fn referenced_slots(&self) -> SlotSet {
        let mut slots = self.recently_active.union(self.other_stores);
        self.pending_peer_read.iter().for_each(|(slot, _)| slots.insert(*slot));
        self.pending_chunk_read.iter().for_each(|(slot, _)| slots.insert(*slot));
        slots
    }

    /// Moves all per-member state to the slots of the membership `after`. `own` is our new slot, and `next`
    /// is the index of the membership entry, where probing starts for added members.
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

    /// Sends ourselves an acknowledgement of our whole log. It arrives once the log is durable, so our own
    /// copy counts towards a commit only after its fsync (thesis, 10.2.1).
    #[inline]
    pub(super) fn acknowledge_own_log(&self, cx: &mut impl Context<Self>) {
        let (term, store, outcome) = (self.term, self.own_store(), Outcome::Matched(self.last().index));
        cx.send(self.me, Message::AppendEntriesReply { term, session: 0, store, outcome });
    }

    /// Evicts entries from memory if the cache exceeds its limits. Records the size of any unfinished entries
    /// among them, which `reduce_unfinished_bytes` needs later.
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

    /// The last *finished* index: it is committed, and also on our own disk if we appended it in this term.
    /// The limits on uncommitted proposals count all entries after it. If they counted from the commit index,
    /// a leader whose disk hangs would accept proposals without bound, because its followers can commit them.
    #[inline]
    pub(super) fn finished(&self) -> Index {
        // Use our own `next` and not `matched`, which starts at 0. `next` starts after the entries of earlier
        // terms, so those need not wait for our disk.
        self.own_progress().map_or(self.commit, |own| self.commit.min(before(own.next)))
    }

    /// The progress of the leader's own disk. `None` if this node does not lead, or is no longer a member.
    #[inline]
    pub(super) fn own_progress(&self) -> Option<&Progress> {
        let Role::Leader(leader) = &self.role else { return None };
        leader.own_slot.and_then(|slot| leader.progress.get(slot))
    }

    /// Subtracts the newly finished entries from `unfinished_bytes`. `earlier` is the previous value of
    /// `finished`.
    #[inline(always)]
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

    /// Sends every peer the entries that it lacks. If there are none to send but an append is unanswered, the
    /// append or its reply may have been lost, so we send a tail probe. We resend entries only if the reply
    /// shows that they are missing.
    ///
    /// Probes don't use the heartbeat timer, so that one step does not send a peer both a heartbeat and a
    /// probe. A model check that allows few messages in flight could never take such a step.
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
    #[inline]
    pub(super) fn send_entries(&mut self, slot: usize, cx: &mut impl Context<Self>) -> bool {
        // Most calls find nothing to send, so keep that test apart from the loop, which is not inlined.
        self.next_to_send(slot).is_some_and(|next| self.send_entries_from(slot, next, cx))
    }

    #[inline(never)]
    fn send_entries_from(&mut self, slot: usize, first: Index, cx: &mut impl Context<Self>) -> bool {
        let mut sent = false;
        let mut unsent = Some(first);
        while let Some(next) = unsent {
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
            unsent = self.next_to_send(slot);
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

    /// Sends a tail probe: an empty append after the last entry sent, whose reply reveals whether appends
    /// were lost. A peer that is receiving a snapshot is asked about its last chunk instead.
    fn send_tail_probe(&mut self, slot: usize, cx: &mut impl Context<Self>) {
        let start = self.log.start().index;
        let Some((_, progress)) = self.peer_mut(slot) else { return };
        let before = progress.last_sent();
        match progress.mode {
            Mode::Snapshot(Transfer { sent: true, .. }) => self.ask_for_chunk(slot, cx),
            Mode::Snapshot(_) => {}
            // The last entry that we sent has since been compacted, so we cannot name it in an append. Send
            // the snapshot instead.
            _ if before < start => self.read_chunk_for_peer(slot, cx),
            _ => self.send_append(slot, before, Batch::new(), cx),
        }
    }

    /// Sends a heartbeat. It refers only to entries that the peer has acknowledged, so it is valid even if it
    /// overtakes appends. It need not wait for an fsync, because our term is already durable.
    pub(super) fn send_heartbeat(&mut self, slot: usize, cx: &mut impl Context<Self>) {
        let Role::Leader(Leader { round, .. }) = self.role else { return };
        let Some(index) = self.peer_mut(slot).map(|(_, progress)| progress.matched) else { return };
        // If the acknowledged entry has been compacted, we no longer know its term. Name index 0 instead,
        // which matches every log.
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

    #[inline(always)]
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
        // If the read returned nothing, leave the retry to the probe timer. Retrying here could loop forever.
        if !entries.is_empty() {
            self.send_entries_after(slot, cx);
        }
    }

    /// Sends entries to every peer, in round-robin order starting after `slot`. Only one disk read is in
    /// flight at a time, so a peer that never catches up would otherwise starve the others of reads.
    pub(super) fn send_entries_after(&mut self, slot: usize, cx: &mut impl Context<Self>) {
        for slot in (slot + 1..self.members_len()).chain(0..=slot) {
            self.send_entries(slot, cx);
        }
    }

    /// Handles what any reply tells us: we step down if its term is newer, and otherwise note for
    /// check-quorum that the peer is alive.
    #[inline]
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

    #[inline]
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
        // Ignore a reply from an earlier session. The peer has lost entries since, so what it acknowledged
        // then may be gone.
        let progress = leader.progress.get(slot).filter(|progress| progress.session == session);
        let Some((next, known)) = progress.map(|it| (it.next, it.acknowledged())) else { return };
        // A genuine message from ourselves comes from `acknowledge_own_log`, and covers at least what our
        // disk has already confirmed. Ignore anything else.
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

    #[inline(always)]
    fn on_matched(&mut self, slot: usize, index: Index, cx: &mut impl Context<Self>) {
        let finished = self.finished();
        if let Some(progress) = self.progress_mut(slot) {
            progress.update_matched(index);
        }
        self.watch_disk(self.own_slot() == Some(slot), cx);
        let advanced = self.advance_commit(cx);
        self.release_finished(finished);
        // Append the gathered proposals now, unless `continue_change` below is about to append a membership
        // entry. One step would then send each peer two appends, which we avoid for the sake of model checks
        // (see `on_probe_timeout`).
        let is_due = !self.gathered.is_empty() && !self.is_change_due() && !self.is_busy();
        let appended = is_due && self.append_gathered(cx);
        let slots = if advanced || appended { 0..self.members_len() } else { slot..slot + 1 };
        let own = self.own_slot();
        let voters = self.membership().voters();
        for slot in slots.filter(|slot| Some(*slot) != own) {
            if !voters.contains(slot) {
                self.retire_if_done(slot, cx);
            }
            if !self.send_entries(slot, cx) && self.config.eager_commit {
                self.announce_commit(slot, cx);
            }
        }
        if appended {
            self.evict();
        }
        if advanced {
            self.continue_change(cx);
            // The commit may unblock pending reads: they wait for the first commit of our term, and a new
            // membership changes which replies form a quorum.
            if !self.reads.is_empty() {
                self.confirm_reads(cx);
                self.send_reads(cx);
            }
        }
        self.continue_transfer(slot, cx);
    }

    /// The peer's disk has lost acknowledged entries, so we resend them. Committed entries stay committed,
    /// because we have them. The notice is only a diagnostic, and need not wait for an fsync.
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
        // The peer's entries after `hint` cannot match ours. Neither can our entries whose term is later than
        // the hint's. So skip back to our last entry that passes both tests.
        let fits = self.log.find_conflict_by_term(hint.index, hint.term).index;
        if let Some(progress) = self.progress_mut(slot)
            && progress.handle_conflict(at, fits)
            && !self.send_entries(slot, cx)
        {
            // We could not send entries yet, because they must first be read from disk. Probe meanwhile,
            // since the reply may already show that the logs match here.
            self.send_tail_probe(slot, cx);
        }
    }

    fn members_len(&self) -> usize {
        self.membership().members().len()
    }

    /// The id and the progress of the member at `slot`; `None` for the leader itself and for a retired member.
    #[inline]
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
