//! The commit rule, and the delivery of committed entries to the application in order (paper, 5.3 and 5.4.2).

use super::{
    Entries, Entry, Index, LOG, Message, Notice, Payload, Position, Raft, Rejection, Role, Term, reject,
};
use crate::machine::Context;

impl<C: Payload> Raft<C> {
    /// The leader's commit rule: an entry of its own term that is durable on a quorum is committed, and with it all
    /// entries before it. Returns whether the commit index advanced.
    #[inline]
    pub(super) fn advance_commit(&mut self, cx: &mut impl Context<Self>) -> bool {
        if self.commit == self.last().index {
            return false;
        }
        let Some(index) = self.quorum_match() else { return false };
        // Only commit an entry of our own term by counting replicas. An entry of an earlier term can still be
        // overwritten even if a majority has it (paper, 5.4.2 and figure 8).
        if index <= self.commit || self.log.term_at(index) != Some(self.term) {
            return false;
        }
        self.commit_up_to(index, cx);
        true
    }

    /// The last index that is durable on a quorum, or the commit index if that is higher.
    #[inline]
    fn quorum_match(&self) -> Option<Index> {
        let Role::Leader(leader) = &self.role else { return None };
        let matched = |slot: usize| leader.progress.get(slot).map_or(Index(0), |progress| progress.matched);
        Some(self.membership().reached_by_quorum(self.commit, matched))
    }

    /// Raises the commit index to `index`, but not past the end of the log. It never falls.
    #[inline]
    pub(super) fn commit_up_to(&mut self, index: Index, cx: &mut impl Context<Self>) {
        let index = index.min(self.last().index);
        if index <= self.commit {
            return self.repeat_empty_read(cx);
        }
        self.commit = index;
        self.notify_committed(cx);
    }

    /// Retries the delivery of committed entries if it has stalled. That happens if our last disk read
    /// returned nothing usable, for example because the late result of a read from an earlier leadership was
    /// taken for its result. Leaders and followers call this with every heartbeat.
    pub(super) fn repeat_empty_read(&mut self, cx: &mut impl Context<Self>) {
        if self.applying < self.commit && self.pending_apply_read.is_none() && !self.is_restoring() {
            self.notify_committed(cx);
        }
    }

    /// Sends the peer at `slot` the new commit index, capped at what the peer has acknowledged. There is no
    /// retry, because the next heartbeat carries the index too. The entry is already durable on a quorum, so
    /// the message need not wait for our fsync.
    #[inline]
    pub(super) fn announce_commit(&mut self, slot: usize, cx: &mut impl Context<Self>) {
        let Some(peer) = self.peers().get(slot) else { return };
        let (term, index) = (self.term, self.commit.min(peer.matched));
        if index <= peer.commit_sent {
            return;
        }
        // If the peer's last entry has been compacted, we no longer know its term. Skip the message: the peer
        // is far behind, and a later append will carry the commit index.
        let Some(term_there) = self.log.term_at(index) else { return };
        if let Some((to, progress)) = self.peer_mut(slot) {
            progress.commit_sent = index;
            let committed = Position { term: term_there, index };
            cx.send_immediate(to, Message::Commit { term, committed });
        }
    }

    /// Delivers committed entries to the application in order, in batches of the same size as append
    /// messages. Entries that are no longer in memory are first read from disk. Delivers nothing while the
    /// application has to restore a snapshot, or while delivery is paused.
    pub(super) fn notify_committed(&mut self, cx: &mut impl Context<Self>) {
        self.commit_identity(cx);
        if self.is_restoring() || self.layer.is_delivery_paused {
            return;
        }
        while self.applying < self.commit {
            let first = Index(self.applying.0.saturating_add(1));
            let entries = self.log.batch(first, self.commit, &self.config).entries;
            if entries.is_empty() {
                if self.pending_apply_read.is_none() {
                    self.pending_apply_read = Some(first);
                    cx.load(LOG, first.0, self.commit.0);
                }
                return;
            }
            self.deliver(first, entries, cx);
        }
    }

    #[inline(always)]
    fn deliver(&mut self, first: Index, entries: Entries<C>, cx: &mut impl Context<Self>) {
        self.applying = Index(self.applying.0.saturating_add(entries.len() as u64));
        let term = entries.last().map_or(Term(0), |entry| entry.term);
        // `notify` waits until the entries are on our own disk. Otherwise the application could durably apply
        // an entry that our log then loses in a crash, and recovery would fail.
        cx.notify(Notice::Committed { first, entries });
        self.on_delivered(Position { term, index: self.applying }, cx);
    }

    /// Continues the proposals and reads that wait for the entries up to `last`, which we have just delivered or
    /// the application has just restored.
    #[inline]
    pub(super) fn on_delivered(&mut self, last: Position, cx: &mut impl Context<Self>) {
        self.settle(last, cx);
        self.send_marker(cx);
    }

    /// Handles entries that were read from disk: for the application, for a peer, or for both.
    pub(super) fn on_loaded(&mut self, from: Index, entries: &[Entry<C>], cx: &mut impl Context<Self>) {
        // Ignore entries that were truncated after the read started, or that never were in the log.
        let held = self.last().index.0.checked_sub(from.0).map_or(0, |more| more.saturating_add(1));
        let held = usize::try_from(held).unwrap_or(usize::MAX).min(entries.len());
        let current = entries.iter().take(held).zip(from.0..);
        let current =
            current.take_while(|(entry, at)| self.log.term_at(Index(*at)) == Some(entry.term)).count();
        let entries = entries.get(..current).unwrap_or(&[]);
        if self.pending_apply_read == Some(from) {
            self.pending_apply_read = None;
            self.notify_loaded(from, entries, cx);
        }
        self.send_loaded(from, entries, cx);
    }

    /// Delivers entries that were read from disk. `from` is the next index to apply.
    fn notify_loaded(&mut self, from: Index, entries: &[Entry<C>], cx: &mut impl Context<Self>) {
        let committed = usize::try_from(self.commit.0.saturating_sub(self.applying.0)).unwrap_or(usize::MAX);
        let entries: Entries<C> = entries.iter().take(committed).cloned().collect();
        if entries.is_empty() {
            // The driver returned nothing usable. Leave the retry to the next heartbeat or commit, because
            // retrying here could loop forever.
            return reject(self.me, Rejection::UnexpectedLoad, cx);
        }
        self.deliver(from, entries, cx);
        self.notify_committed(cx);
    }
}
