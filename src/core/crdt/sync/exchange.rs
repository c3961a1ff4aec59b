//! What a replica sends to whom, and when.

use alloc::vec::Vec;
use core::mem::take;

use super::digest::has_newer;
use super::{AntiEntropy, Changes, Digest, EpochEnds, Membership, Message, Notice, Purpose, Timer};
use crate::crdt::{Crdt, Delta, DotStore, Scope};
use crate::id::NodeId;
use crate::machine::Context;

impl<S: DotStore> AntiEntropy<S> {
    pub(super) fn on_exchange(
        &mut self,
        from: NodeId,
        digest: Digest,
        purpose: Purpose,
        mut changes: Changes<S>,
        ends: EpochEnds,
        cx: &mut impl Context<Self>,
    ) {
        if let Err(field) = self.take_check(&mut changes) {
            // We drop the message and change nothing, so the notice need not wait for an fsync.
            return cx.notify_immediate(Notice::ChangedType { from, field: field.into() });
        }
        // If too many entries are waiting for an fsync, drop the received changes. Our digest will still lack
        // them, so we request them again later.
        if !self.is_full() {
            let before = self.log_end;
            self.join_decisions(&digest.decisions, cx);
            changes.unpack();
            self.join(from, &digest, changes, ends, cx);
            if self.log_end != before {
                self.note_news(from, None);
            }
        }
        let mine = self.digest();
        let (lacks_here, lacks_there) = (mine.lacks(&digest), digest.lacks(&mine));
        // We push no changes to a peer while it has a chunked transfer to confirm. So whatever it still lacks
        // is not in flight, and we can send that without announcing it first (see `flight.rs`).
        let follows_transfer = self.awaits_transfer(from);
        self.confirm_flight(from, &digest);
        // Replace the peer's previous digest instead of merging the two. A peer that was restored from a
        // backup has fewer events than it reported before.
        self.known.insert(from, digest);
        self.note_digest(from, mine);
        let reply = match purpose {
            // An answer contains everything that we asked for, so it never triggers another `Ask`. If we
            // still lack events after an answer, the sync timer asks again.
            Purpose::Push | Purpose::Ask if lacks_here => Some(Purpose::Ask),
            Purpose::Ask => Some(Purpose::Answer),
            Purpose::Answer if lacks_there => Some(Purpose::Push),
            Purpose::Push | Purpose::Answer => None,
        };
        if let Some(reply) = reply.filter(|_| !self.is_in_flight(from)) {
            let is_announced = !follows_transfer && self.announces(from, purpose, cx);
            let replies = if is_announced { &mut self.owed_announcements } else { &mut self.owed };
            let owed = replies.entry(from).or_insert(reply);
            *owed = reply.max(*owed);
        }
        self.collect_garbage(cx);
        // During an fsync, `cx.send` would queue the reply in memory, and replies could pile up behind a hung
        // disk. So leave the reply in `owed` then, and `on_written` sends it.
        if self.unwritten == 0 {
            self.send_owed(cx);
        }
    }

    /// Joins and persists the changes that `from` has sent. `digest` is the sender's digest from the same
    /// message.
    fn join(
        &mut self,
        from: NodeId,
        digest: &Digest,
        mut changes: Changes<S>,
        ends: EpochEnds,
        cx: &mut impl Context<Self>,
    ) {
        let is_early = match changes {
            Changes::State(snapshot) => return self.join_snapshot(snapshot, ends, cx),
            // Causal delivery: if the sender has events that neither we nor this delta have, the delta may
            // depend on them. Drop the delta. We will get it again together with the missing events.
            Changes::Delta(ref delta) => {
                !delta.events().is_superset(&digest.seen.difference(self.state().seen()))
            }
            Changes::None | Changes::Patch(_) => false,
        };
        let is_joinable = !is_early && self.has_generations(digest);
        let before = (is_joinable && self.cuts_a_list(&changes)).then(|| self.state().clone());
        if !is_joinable || !changes.join_into(&mut self.data.state) {
            return;
        }
        if let Changes::Delta(delta) = &changes {
            self.note_news(from, Some(delta));
        }
        if let Some(moves) = before.and_then(|before| self.return_strays(&before)) {
            self.unsent.join(&moves);
            // Persist the received changes and our repair moves in one log entry. If a crash kept only the
            // former, we would no longer know where the displaced items belong (see `list/strays.rs`).
            match &mut changes {
                Changes::Delta(delta) => delta.join(&moves),
                Changes::Patch(patch) => _ = patch.rest.join(&moves),
                Changes::None | Changes::State(_) => {}
            }
        }
        self.record(changes, cx);
    }

    /// Whether `changes` would remove some but not all positions of a list, as a garbage collection does.
    /// That can displace items, which we then have to move back (see `list/strays.rs`).
    fn cuts_a_list(&self, changes: &Changes<S>) -> bool {
        match changes {
            Changes::Delta(delta) if self.has_lists && !delta.history.overtaken.is_empty() => {
                self.state().is_cut_by(&delta.store, &delta.history, Scope::Delta)
            }
            Changes::Patch(patch) if self.has_lists => {
                self.state().is_cut_by(&patch.rest.store, &patch.rest.history, Scope::States)
            }
            _ => false,
        }
    }

    /// Moves back the list items whose parent position was collected since the state `before` (see
    /// `list/strays.rs`). Returns the moves, which the caller must persist.
    pub(super) fn return_strays(&mut self, before: &Crdt<S>) -> Option<Delta<S>> {
        Some(self.data.state.return_strays(before, &mut self.own.0)).filter(|moves| !moves.is_empty())
    }

    /// Handles our own `Written` message, which proves that the log is durable up to `upto`, and sends what
    /// we have held back. These messages wait for at most one more fsync, and we get here only once per
    /// fsync, so they cannot pile up behind a hung disk.
    pub(super) fn on_written(&mut self, upto: u64, cx: &mut impl Context<Self>) {
        let unwritten = self.log_end.saturating_sub(upto);
        self.unwritten = usize::try_from(unwritten).unwrap_or(usize::MAX);
        self.push(cx);
        self.send_owed(cx);
        if self.unwritten > 0 {
            cx.send(self.me, Message::Written { upto: self.log_end });
        }
        self.collect_garbage(cx);
    }

    /// Sends each neighbour our new changes and, in a large group, the changes that we relay for other nodes.
    fn push(&mut self, cx: &mut impl Context<Self>) {
        let (own, news) = (take(&mut self.unsent), take(&mut self.relay.news));
        if own.is_empty() && news.is_empty() {
            return;
        }
        if !own.is_empty() {
            self.wake_retired(cx);
        }
        for peer in self.neighbours() {
            // Don't relay changes back to the peer that sent them. Otherwise, under load, two neighbours
            // would bounce an ever larger delta between them.
            let mut relayed = news.iter().filter(|(from, _)| **from != peer).peekable();
            let has_news = !own.is_empty() || relayed.peek().is_some();
            // Skip a peer to which we owe a reply, because that reply will contain these changes. Also skip
            // it during a chunked transfer: it would drop the changes, since it still lacks earlier ones.
            if has_news && !self.owed.contains_key(&peer) && !self.is_transferring(peer) {
                let mut delta = own.clone();
                relayed.for_each(|(_, other)| delta.join(other));
                let is_bare = delta.is_empty() || self.awaits_transfer(peer);
                let changes = if is_bare { Changes::None } else { Changes::Delta(delta) };
                self.send(peer, Purpose::Push, changes, cx);
            }
        }
    }

    fn send_owed(&mut self, cx: &mut impl Context<Self>) {
        for (peer, reply) in take(&mut self.owed_announcements) {
            // An announcement carries no changes, so send it as a `Push`. The peer responds to a `Push` by
            // asking for what it lacks, which it does not do after an `Answer`.
            let purpose = if reply == Purpose::Answer { Purpose::Push } else { reply };
            self.send(peer, purpose, Changes::None, cx);
        }
        for (peer, purpose) in take(&mut self.owed) {
            let changes = self.known.get(&peer).map_or(Changes::None, |known| self.lacking(known));
            let has_changes = !matches!(changes, Changes::None);
            // If the peer cannot reconstruct our digest from its hash, it drops the message, and we would
            // resend the changes only after a timeout. Where that may happen, send the whole digest.
            let may_mismatch = |known| self.has_long_digest() && !self.is_guessable_from(known, cx);
            if has_changes && self.known.get(&peer).is_some_and(may_mismatch) {
                self.send_whole(peer, purpose, self.outgoing(changes), cx);
            } else {
                self.send(peer, purpose, changes, cx);
            }
            self.share_holders(peer, cx);
            if has_changes && !self.is_transferring(peer) {
                self.begin_flight(peer, None);
            }
        }
        for peer in take(&mut self.short.asking) {
            // These peers have asked for our whole digest. A transfer in progress already contains it.
            if !self.is_transferring(peer) {
                self.send_whole(peer, Purpose::Ask, Changes::None, cx);
            }
        }
    }

    pub(super) fn on_ask_digest(&mut self, from: NodeId, cx: &mut impl Context<Self>) {
        self.short.asking.insert(from);
        if self.unwritten == 0 {
            self.send_owed(cx);
        }
    }

    fn send(&mut self, to: NodeId, purpose: Purpose, changes: Changes<S>, cx: &mut impl Context<Self>) {
        let changes = self.outgoing(changes);
        let message = match self.short_exchange(purpose, &changes, cx) {
            Some(short) => short,
            // A message without changes is sent in one piece. We start a chunked transfer for a bare digest
            // only if the peer has sent `AskDigest`.
            None if matches!(changes, Changes::None) => {
                Message::Exchange { digest: self.digest(), purpose, changes }
            }
            None => return self.send_whole(to, purpose, changes, cx),
        };
        cx.send(to, message);
    }

    /// Sends an exchange with the whole digest, in chunks if it is long. `changes` must be in their
    /// [outgoing](Self::outgoing) form.
    fn send_whole(&mut self, to: NodeId, purpose: Purpose, changes: Changes<S>, cx: &mut impl Context<Self>) {
        // A receiver of 0.1.4 takes an `Answer` with a long, unhashed digest as a sign that we lack short
        // digests, and then prunes much more often. Send a `Push` instead, which demands no reply either.
        let purpose =
            if purpose == Purpose::Answer && self.has_long_digest() { Purpose::Push } else { purpose };
        let whole = self.offer_if_long(to, self.whole_exchange(self.digest(), purpose, changes), cx);
        cx.send(to, whole);
    }

    /// Sends our digest to some retired replicas that may not know of their retirement. One that was cut off
    /// meanwhile still believes that it is in sync, and would never ask. Once it knows, it asks by itself.
    fn wake_retired(&mut self, cx: &mut impl Context<Self>) {
        let is_unaware = |(node, decision): &(&NodeId, &Membership)| {
            let known = self.known.get(node).and_then(|digest| digest.decisions.get(node));
            !decision.is_member && **node != self.me && known != Some(decision)
        };
        let unaware: Vec<NodeId> = self.decisions.iter().filter(is_unaware).map(|(node, _)| *node).collect();
        // Most of them are gone for good, so bound the cost, and start with another one for each change.
        let first = usize::try_from(self.log_end).unwrap_or(0).checked_rem(unaware.len()).unwrap_or(0);
        for peer in unaware.iter().cycle().skip(first).take(unaware.len().min(self.config.fan_out)) {
            self.send(*peer, Purpose::Push, Changes::None, cx);
        }
    }

    /// If we are the only member, sends our digest to the retired replicas. We may have started from a backup
    /// that predates their readmission, and they would then have changes that we lack.
    pub(super) fn greet_retired(&mut self, cx: &mut impl Context<Self>) {
        if self.is_alone() && self.unwritten == 0 {
            let retired: Vec<NodeId> =
                self.decisions.keys().copied().filter(|node| *node != self.me).collect();
            // Use `Answer`, so that only a replica that has something we lack will reply.
            retired.into_iter().for_each(|peer| self.send(peer, Purpose::Answer, Changes::None, cx));
        }
    }

    /// The changes that a node with this digest lacks.
    fn lacking(&self, digest: &Digest) -> Changes<S> {
        if !self.has_generations(digest) {
            let is_ahead = has_newer(&self.data.generations().collect(), &digest.generations);
            return if is_ahead { Changes::State(self.data.clone()) } else { Changes::None };
        }
        let known = &digest.seen;
        let missing = self.state().seen().difference(known);
        if missing.is_empty() {
            return Changes::None;
        }
        if let Some(group) = self.recent.group(known, &missing) {
            Changes::Delta(group)
        } else {
            // `Crdt::patch` would shorten the patch with the journal, but the journal does not cover
            // prunings: the event that a replica creates for a pruning can stand for any removal. So let the
            // patch cover all our events.
            Changes::Patch(self.state().patch_within(known, self.state().seen()))
        }
    }

    /// Sends the digest to nodes that may have other events.
    pub(super) fn on_sync(&mut self, cx: &mut impl Context<Self>) {
        self.syncs = false;
        self.age_flights();
        self.age_transfers(cx);
        // During an fsync, `cx.send` would queue the digests in memory, where they could pile up behind a
        // hung disk. Skip this interval.
        if self.unwritten == 0 {
            self.next_to_ask().into_iter().for_each(|peer| self.send(peer, Purpose::Ask, Changes::None, cx));
        }
    }

    pub(super) fn set_sync_timer(&mut self, cx: &mut impl Context<Self>) {
        // `is_in_sync` considers only members. Check the flights and transfers too, because those with
        // retired replicas also need the timer.
        let is_idle = self.is_in_sync()
            && !self.must_poll()
            && self.flights.values().all(|flight| flight.left == 0)
            && self.incoming.values().all(|incoming| !incoming.is_open());
        match (self.syncs, is_idle) {
            (false, false) => {
                self.syncs = true;
                cx.set_timer(Timer::Sync, self.config.sync_interval);
            }
            (true, true) => {
                self.syncs = false;
                cx.cancel_timer(Timer::Sync);
            }
            _ => {}
        }
    }
}
