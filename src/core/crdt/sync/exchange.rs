//! What a replica sends to whom, and when.

use alloc::vec::Vec;
use core::mem::take;

use super::digest::has_newer;
use super::{AntiEntropy, Changes, Digest, EpochEnds, Message, Purpose, Timer};
use crate::crdt::{Crdt, Delta, DotStore, Scope};
use crate::id::NodeId;
use crate::machine::Context;

impl<S: DotStore> AntiEntropy<S> {
    pub(super) fn on_exchange(
        &mut self,
        from: NodeId,
        digest: Digest,
        purpose: Purpose,
        changes: Changes<S>,
        ends: EpochEnds,
        cx: &mut impl Context<Self>,
    ) {
        // While the disk hangs, changes are dropped, and requested again later.
        if !self.is_full() {
            let before = self.log_end;
            self.join_decisions(&digest.decisions, cx);
            self.join(from, &digest, changes.unpacked(), ends, cx);
            if self.log_end != before {
                self.note_news(from, None);
            }
        }
        let mine = self.digest();
        let (lacks_here, lacks_there) = (mine.lacks(&digest), digest.lacks(&mine));
        // No changes were pushed behind a transfer, so none are on their way.
        let follows_transfer = self.awaits_transfer(from);
        self.confirm_flight(from, &digest);
        // Not the union with what was known: a node that was restored from a backup has less than before.
        self.known.insert(from, digest);
        self.note_digest(from, mine);
        let reply = match purpose {
            // An answer contains all that was asked for. If events are missing all the same, the timer asks again.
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
        self.ask_collector(cx);
        self.ask_bridges(from, cx);
        // While the disk writes, an answer would wait in memory.
        if self.unwritten == 0 {
            self.send_owed(cx);
        }
    }

    /// Joins the changes of a replica that has `digest`.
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
            // Causal delivery: the delta will arrive again, together with the changes before it.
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
            // One entry has both. After a crash between two entries, nobody would know where the strays belong.
            match &mut changes {
                Changes::Delta(delta) => delta.join(&moves),
                Changes::Patch(patch) => _ = patch.rest.join(&moves),
                Changes::None | Changes::State(_) => {}
            }
        }
        self.record(changes, cx);
    }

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

    /// Moves back the items of lists that have lost their position since `before`. The caller persists the moves.
    pub(super) fn return_strays(&mut self, before: &Crdt<S>) -> Option<Delta<S>> {
        let may_be_older = self.has_unproven_collector();
        self.own.0.expect_older_collectors(may_be_older);
        Some(self.data.state.return_strays(before, &mut self.own.0)).filter(|moves| !moves.is_empty())
    }

    /// The log is durable up to `upto`. What is sent now waits for the present write at most, so never more than one message
    /// for each node waits.
    pub(super) fn on_written(&mut self, upto: u64, cx: &mut impl Context<Self>) {
        let unwritten = self.log_end.saturating_sub(upto);
        self.unwritten = usize::try_from(unwritten).unwrap_or(usize::MAX);
        self.push(cx);
        self.send_owed(cx);
        self.ask_collector(cx);
        if self.unwritten > 0 {
            cx.send(self.me, Message::Written { upto: self.log_end });
        }
        self.collect_garbage(cx);
    }

    /// Sends each neighbour the own new changes, and the news from other nodes.
    fn push(&mut self, cx: &mut impl Context<Self>) {
        let (own, news) = (take(&mut self.unsent), take(&mut self.relay.news));
        if own.is_empty() && news.is_empty() {
            return;
        }
        for peer in self.neighbours() {
            // Nothing returns to its sender: under load, two neighbours would exchange an ever larger delta.
            let mut relayed = news.iter().filter(|(from, _)| **from != peer).peekable();
            let has_news = !own.is_empty() || relayed.peek().is_some();
            // A node that is owed a message gets these changes with it. During a transfer, they would arrive too early.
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
            // Unlike an answer, a push makes the peer ask for what it lacks.
            let purpose = if reply == Purpose::Answer { Purpose::Push } else { reply };
            self.send(peer, purpose, Changes::None, cx);
        }
        for (peer, purpose) in take(&mut self.owed) {
            let changes = self.known.get(&peer).map_or(Changes::None, |known| self.lacking(known));
            let has_changes = !matches!(changes, Changes::None);
            // After a mismatch, these changes would be sent again only once they count as lost.
            let may_mismatch = |known| self.has_long_digest() && !self.is_guessable_from(known, cx);
            if has_changes && self.known.get(&peer).is_some_and(may_mismatch) {
                self.send_whole(peer, purpose, changes, cx);
            } else {
                self.send(peer, purpose, changes, cx);
            }
            self.share_holders(peer, cx);
            if has_changes && !self.is_transferring(peer) {
                self.begin_flight(peer, None);
            }
        }
        for peer in take(&mut self.short.asking) {
            // Each transfer contains the whole digest.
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
        let message = match self.short_exchange(to, purpose, &changes, cx) {
            Some(short) => short,
            // Only a peer that has asked for the digest fetches it in chunks.
            None if matches!(changes, Changes::None) => {
                Message::Exchange { digest: self.digest(), purpose, changes }
            }
            None => return self.send_whole(to, purpose, changes, cx),
        };
        cx.send(to, message);
    }

    /// Sends an exchange with the whole digest, in chunks if it is long.
    fn send_whole(&mut self, to: NodeId, purpose: Purpose, changes: Changes<S>, cx: &mut impl Context<Self>) {
        // An answer with a long, whole digest would show an older release. A push needs no reply either.
        let purpose =
            if purpose == Purpose::Answer && self.has_long_digest() { Purpose::Push } else { purpose };
        let whole = self.offer_if_long(to, self.whole_exchange(self.digest(), purpose, changes), cx);
        cx.send(to, whole);
    }

    /// A digest that exceeds a message travels only once the driver knows the capabilities of its receiver. A driver of datagrams
    /// asks for them in place of the first message, which should not be the first change.
    pub(super) fn greet_neighbours(&mut self, cx: &mut impl Context<Self>) {
        if self.has_long_digest() && self.room_beside_digest(cx).is_none() {
            self.neighbours().into_iter().for_each(|peer| self.send(peer, Purpose::Push, Changes::None, cx));
        }
    }

    /// A sole member sends its digest to the retired replicas: its disk may be a backup from before their admission.
    pub(super) fn greet_retired(&mut self, cx: &mut impl Context<Self>) {
        if self.is_alone() && self.unwritten == 0 {
            let retired: Vec<NodeId> =
                self.decisions.keys().copied().filter(|node| *node != self.me).collect();
            // An answer gets a reply only from a replica that has more.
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
            // After a pruning, an event can stand for any removal.
            Changes::Patch(self.state().patch_within(known, self.state().seen()))
        }
    }

    /// Sends the digest to nodes that may have other events.
    pub(super) fn on_sync(&mut self, cx: &mut impl Context<Self>) {
        self.syncs = false;
        self.age_flights();
        self.age_transfers(cx);
        // While the disk writes, the digest would wait in memory.
        if self.unwritten == 0 {
            self.next_to_ask().into_iter().for_each(|peer| self.send(peer, Purpose::Ask, Changes::None, cx));
        }
    }

    pub(super) fn set_sync_timer(&mut self, cx: &mut impl Context<Self>) {
        // Exchanges with retired replicas need the timer too.
        let is_idle = self.is_in_sync()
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
