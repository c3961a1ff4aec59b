//! Log replication at a follower: checks an append from the leader and adopts its entries (paper, 5.3 and figure 2),
//! and handles heartbeats and new commit indices.
//!
//! A `Commit` message names the term of the committed entry as well as its index. The leader only sends it
//! for an entry that the follower has acknowledged, but the follower's disk may since have been replaced by
//! an older copy with a different entry there. If the terms are equal, the logs are equal up to that entry.

use core::time::Duration;

use super::{
    Entries, Entry, EntryPayload, Index, LOG, Message, Outcome, Payload, Position, Raft, Rejection, Role,
    StoreId, Term, reject,
};
use crate::durable::Record;
use crate::id::NodeId;
use crate::machine::Context;

/// The sender of an append, a heartbeat or a snapshot chunk, and the fields that our reply to it needs.
#[derive(Clone, Copy)]
pub(super) struct LeaderSession {
    pub(super) id: NodeId,
    pub(super) term: Term,
    pub(super) session: u64,
    /// The store of this follower.
    pub(super) store: StoreId,
}

impl LeaderSession {
    pub(super) const fn reply<C>(self, outcome: Outcome) -> Message<C> {
        let Self { term, session, store, .. } = self;
        Message::AppendEntriesReply { term, session, store, outcome }
    }
}

impl<C: Payload> Raft<C> {
    #[inline]
    pub(super) fn on_append_entries(
        &mut self,
        leader: LeaderSession,
        prev: Position,
        entries: Entries<C>,
        commit: Index,
        cx: &mut impl Context<Self>,
    ) {
        let from = leader.id;
        let stale = LeaderSession { term: self.term, ..leader }.reply(Outcome::Stale);
        let Some(end) = self.follow_sender(leader, prev, &entries, stale, cx) else { return };
        let (prev, entries) = match self.skip_compacted(prev, entries) {
            Ok(Some(rest)) => rest,
            // Our snapshot covers all of these entries. They are committed, so they must match the leader's.
            Ok(None) => return cx.send(from, leader.reply(Outcome::Matched(end))),
            Err(reason) => return reject(from, reason, cx),
        };
        // Consistency check (paper, 5.3): accept the entries only if we have the leader's entry before them.
        // By induction, our log then equals the leader's up to there.
        if self.log.term_at(prev.index) != Some(prev.term) {
            return self.reply_mismatch(leader, prev, false, cx);
        }
        // Truncate only from the first entry that actually differs. A late or duplicated append must not
        // remove later entries, which we may have acknowledged.
        match self.first_missing(prev, &entries) {
            Some((first, _)) if first <= self.commit => {
                return reject(from, Rejection::ContradictsCommitted, cx);
            }
            Some((first, 0)) => self.truncate_and_append(first, entries, cx),
            Some((first, skipped)) => {
                self.truncate_and_append(first, entries.part(skipped..entries.len()), cx);
            }
            None => {}
        }
        // `send` holds the acknowledgement back until the entries are durable, because the leader counts it
        // towards a commit. We commit no further than `end`, because our entries after it may be left over
        // from an older leader.
        cx.send(from, leader.reply(Outcome::Matched(end)));
        self.commit_up_to(commit.min(end), cx);
        self.log.evict(&self.config);
    }

    /// Handles a heartbeat. The reply does not wait for an fsync, even if the heartbeat's term is new and not
    /// durable yet. It acknowledges no entries, and says only that we had not voted in a later term when we
    /// sent it. Its lease promise relies only on a record that is already durable (see `renew_promise`).
    pub(super) fn on_heartbeat(
        &mut self,
        leader: LeaderSession,
        round: u64,
        acknowledged: Position,
        commit: Index,
        cx: &mut impl Context<Self>,
    ) {
        let (store, priority) = (leader.store, self.config.priority);
        let reply = |term, round, promise| Message::HeartbeatReply { term, store, round, promise, priority };
        // The reply to a heartbeat from an old term carries round 0. Its sender may since have become the
        // leader of our current term, and would mistake the old round number for one of that term.
        let stale = reply(self.term, 0, Duration::ZERO);
        if self.follow_sender(leader, acknowledged, &[], stale, cx).is_none() {
            return;
        }
        let promise = self.renew_promise(cx);
        cx.send_immediate(leader.id, reply(leader.term, round, promise));
        if !self.log.matches(acknowledged) {
            return self.reply_mismatch(leader, acknowledged, true, cx);
        }
        self.commit_up_to(commit.min(acknowledged.index), cx);
    }

    /// Handles a leader's announcement of a new commit index. The message may be late, and our disk may have
    /// lost entries since it was sent. So we accept it only if we have the committed entry, which implies
    /// that our log equals the leader's up to there.
    #[inline]
    pub(super) fn on_commit(
        &mut self,
        from: NodeId,
        term: Term,
        committed: Position,
        cx: &mut impl Context<Self>,
    ) {
        let follows =
            term == self.term && matches!(self.role, Role::Follower { leader } if leader == Some(from));
        if follows && self.log.term_at(committed.index) == Some(committed.term) {
            self.commit_up_to(committed.index, cx);
        }
    }

    /// Validates a message from a leader, becomes its follower, and restarts the election timer. Returns the
    /// index of the last of `entries`, or `None` if the message must be ignored. If the sender's term is
    /// older than ours, replies with `stale`.
    #[inline(always)]
    pub(super) fn follow_sender(
        &mut self,
        leader: LeaderSession,
        prev: Position,
        entries: &[Entry<C>],
        stale: Message<C>,
        cx: &mut impl Context<Self>,
    ) -> Option<Index> {
        let LeaderSession { id: from, term, .. } = leader;
        if term < self.term && from != self.me {
            // Tell the deposed leader about our newer term, so that it steps down. The reply acknowledges
            // nothing, so it need not wait for an fsync.
            cx.send_immediate(from, stale);
            return None;
        }
        let end = validated_last_index(term, prev, entries);
        let invalid = if from == self.me {
            Some(Rejection::FromMyself)
        } else if term == self.term && self.is_leader() {
            Some(Rejection::TwoLeaders)
        } else {
            end.is_none().then_some(Rejection::MalformedEntries)
        };
        if let Some(reason) = invalid {
            reject(from, reason, cx);
            return None;
        }
        let newer = term > self.term;
        if newer || self.leader() != Some(from) {
            self.become_follower(term, Some(from), cx);
        }
        if newer {
            self.persist_hard_state(cx);
        }
        self.reset_election_timer(cx);
        end
    }

    /// Replies that we don't have the entry `prev`, with a hint that lets the leader skip a whole term at a
    /// time (paper, 5.3; thesis, 3.5). `acknowledged` means that we had acknowledged that entry earlier, so
    /// our disk has lost it.
    fn reply_mismatch(
        &mut self,
        leader: LeaderSession,
        prev: Position,
        acknowledged: bool,
        cx: &mut impl Context<Self>,
    ) {
        if prev.index <= self.commit {
            return reject(leader.id, Rejection::ContradictsCommitted, cx);
        }
        let hint = self.log.find_conflict_by_term(prev.index, prev.term);
        let outcome =
            if acknowledged { Outcome::Lost { hint } } else { Outcome::Conflict { at: prev.index, hint } };
        // The reply acknowledges nothing and only makes the leader resend entries, so it need not wait for an
        // fsync.
        cx.send_immediate(leader.id, leader.reply(outcome));
    }

    /// Strips from an append the entries that we have already compacted into a snapshot. Returns the new
    /// `prev` and the remaining entries, or `None` if none remain. The compacted entries are committed, so it
    /// is an error if the append disagrees about the term of the last one.
    #[inline]
    fn skip_compacted(
        &self,
        prev: Position,
        entries: Entries<C>,
    ) -> Result<Option<(Position, Entries<C>)>, Rejection> {
        let start = self.log.start();
        let Some(replaced @ 1..) = start.index.0.checked_sub(prev.index.0) else {
            return Ok(Some((prev, entries)));
        };
        let replaced = usize::try_from(replaced).unwrap_or(usize::MAX);
        if replaced >= entries.len() {
            return Ok(None);
        }
        let is_same = entries.get(replaced - 1).is_some_and(|last| last.term == start.term);
        let rest = || Some((start, entries.part(replaced..entries.len())));
        if is_same { Ok(rest()) } else { Err(Rejection::ContradictsCommitted) }
    }

    /// Finds the first of `entries` that is missing from our log or conflicts with it. Returns its log index
    /// and its offset in `entries`, or `None` if we have them all.
    fn first_missing(&self, prev: Position, entries: &[Entry<C>]) -> Option<(Index, usize)> {
        let mut index = prev.index;
        for (skipped, entry) in entries.iter().enumerate() {
            index = Index(index.0.saturating_add(1));
            if self.log.term_at(index) != Some(entry.term) {
                return Some((index, skipped));
            }
        }
        None
    }

    /// Writes `entries` from index `first` on, after truncating the conflicting entries there.
    #[inline]
    fn truncate_and_append(&mut self, first: Index, entries: Entries<C>, cx: &mut impl Context<Self>) {
        let members = self.log.memberships().latest_index();
        if first <= self.last().index {
            cx.persist(Record::Truncate { log: LOG, from: first.0 });
            self.log.truncate(first);
        }
        cx.persist(Record::Append { log: LOG, index: first.0, entries: entries.clone() });
        self.log.push(entries);
        if members >= first || members != self.log.memberships().latest_index() {
            self.notify_members(cx);
        }
    }
}

/// The index of the last of `entries`; `None` if their terms or indices are invalid.
fn validated_last_index<C>(term: Term, prev: Position, entries: &[Entry<C>]) -> Option<Index> {
    let ascend = |before: Term, entry: &Entry<C>| {
        (before <= entry.term && !matches!(entry.payload, EntryPayload::Chunk(_))).then_some(entry.term)
    };
    let ordered = entries.iter().try_fold(prev.term, ascend).is_some_and(|last| last <= term);
    let starts = (prev.index.0 == 0) == (prev.term.0 == 0);
    let begun = entries.first().is_none_or(|first| first.term.0 > 0);
    let end = prev.index.0.checked_add(entries.len() as u64).filter(|end| *end < u64::MAX)?;
    (ordered && starts && begun).then_some(Index(end))
}
