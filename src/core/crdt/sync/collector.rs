//! Lists during a rolling upgrade: whether a new item may be placed beside a tombstone.
//!
//! The *collector* is the member that collects garbage for all. A collector on an older release removes such
//! a tombstone without [sealing](crate::crdt::List#tombstones) it first. An item that is concurrently placed
//! beside the tombstone would lose its parent and jump to the end of the list. So a replica places new items
//! only beside visible ones, until the collector has answered `AskCollector` and so proved that it seals.
//!
//! A missing reply does not mean that no collection can happen. An older collector needs only our digest, so
//! it can collect over a link that works in one direction only. We persist the proof, because we may restart
//! and then write while we are offline.
//!
//! In the other direction, the collector asks all other members before it
//! [compacts](crate::crdt::Crdt::compact) a list, because an older release would show a compacted list in a
//! different order. These replies are not persisted: a collection has to reach every member anyway, so the
//! collector can ask again after a restart.

use super::recovery::COLLECTOR;
use super::short::Body;
use super::{AntiEntropy, Cell, Changes, Digest, Message};
use crate::crdt::DotStore;
use crate::crdt::kernel::Part;
use crate::durable::Record;
use crate::id::NodeId;
use crate::machine::Context;

impl<S: DotStore> AntiEntropy<S> {
    /// The member that collects garbage, unless that is us or it has proved that its release seals
    /// tombstones.
    fn unproven_collector(&self) -> Option<NodeId> {
        self.collector().filter(|node| *node != self.me && Some(*node) != self.sealing_collector)
    }

    /// Whether new list items must not be placed beside tombstones, because the collector may run an older
    /// release (see the module header). While `has_lists` is false, the only tombstones are those that the
    /// change itself creates. They are not stable yet, so no release collects them.
    pub(super) fn has_unproven_collector(&self) -> bool {
        self.has_lists && self.unproven_collector().is_some()
    }

    /// Sets `has_lists` if the changes that we just joined contain a list. Without lists, we need not ask the
    /// collector which release it runs.
    pub(super) fn note_lists(&mut self, changes: &Changes<S>) {
        let store = match changes {
            Changes::None => return,
            Changes::Delta(delta) => &delta.store,
            Changes::Patch(patch) => &patch.rest.store,
            Changes::State(snapshot) => &snapshot.state.store,
        };
        self.has_lists = self.has_lists || self.state().finds(Part::Place, store);
    }

    /// Asks the collector to confirm that its release seals tombstones, unless it has already. This is called
    /// after every exchange and every fsync, so a lost question needs no retry timer.
    pub(super) fn ask_collector(&self, cx: &mut impl Context<Self>) {
        if self.has_lists
            && let Some(collector) = self.unproven_collector()
        {
            // The question says nothing about our durable state, so it need not wait for an fsync.
            cx.send_immediate(collector, Message::AskCollector);
        }
    }

    /// Whether every other member has confirmed that it can read a compacted list (see "Bridges" in
    /// `list/garbage.rs`).
    pub(super) fn may_build_bridges(&self) -> bool {
        self.others().all(|member| self.bridge_readers.contains(&member))
    }

    /// If we are the collector, asks `peer` whether it can read compacted lists. This is called on every
    /// exchange with `peer` until it replies, so a lost question needs no retry timer.
    pub(super) fn ask_bridges(&self, peer: NodeId, cx: &mut impl Context<Self>) {
        if self.has_lists && self.collector() == Some(self.me) && !self.bridge_readers.contains(&peer) {
            // The question says nothing about our durable state, so it need not wait for an fsync.
            cx.send_immediate(peer, Message::AskBridges);
        }
    }

    pub(super) fn on_bridges(&mut self, from: NodeId, cx: &mut impl Context<Self>) {
        if self.bridge_readers.insert(from) && self.may_build_bridges() {
            // All members can now read compacted lists. Earlier collections could not compact, so they left
            // long chains of tombstones behind. Reset `collected_at`, so that all events count towards the
            // next collection.
            self.collected_at = 0;
            self.collect_garbage(cx);
        }
    }

    pub(super) fn on_ask_collector(&mut self, from: NodeId, cx: &mut impl Context<Self>) {
        let reply = self.shortened(Body::Collector(self.actor()), self.digest(), cx);
        // The reply need not wait for an fsync. The receiver collects no garbage on the strength of this
        // digest, and it ignores the events of our current epoch. The events of earlier epochs are durable.
        cx.send_immediate(from, reply);
    }

    pub(super) fn on_collector(&mut self, from: NodeId, digest: &Digest, cx: &mut impl Context<Self>) {
        // The collector may have collected without seals before it was upgraded, and that delta may still be
        // in flight. So accept the proof only once we have all the events in `digest`.
        let has_its_events = self.is_comparable(digest) && self.state().seen().is_superset(&digest.seen);
        if self.unproven_collector() == Some(from) && has_its_events && !self.is_full() {
            self.sealing_collector = Some(from);
            // Append an empty log entry, so that the cell write below counts against `max_unwritten`.
            // Otherwise such writes could pile up behind a hung disk.
            self.record(Changes::None, cx);
            cx.persist(Record::Put { cell: COLLECTOR, value: Cell::Collector(from) });
        }
    }
}
