//! Lists during a rolling upgrade: whether a new item may be placed beside a tombstone.
//!
//! An older release collects such a tombstone without a [seal](crate::crdt::List#tombstones). The item would lose its parent, and be at
//! the end of the list. So a replica places items beside visible ones only, until the collecting member has shown that it seals.
//!
//! **Silence proves nothing.** An older collector needs only this replica's digest, so it can collect over a link that works in one
//! direction. **The proof is durable**, because a replica may restart and write while it is offline.
//!
//! In the other direction, the collecting member asks all others before it [compacts](crate::crdt::Crdt::compact) a list. An older
//! release would show the result in another order. These replies are volatile, since a collection needs every member anyway.

use super::recovery::COLLECTOR;
use super::short::Body;
use super::{AntiEntropy, Cell, Changes, Digest, Message};
use crate::crdt::DotStore;
use crate::crdt::kernel::Part;
use crate::durable::Record;
use crate::id::NodeId;
use crate::machine::Context;

impl<S: DotStore> AntiEntropy<S> {
    /// The collecting member, if it may run an older release.
    fn unproven_collector(&self) -> Option<NodeId> {
        self.collector().filter(|node| *node != self.me && Some(*node) != self.sealing_collector)
    }

    /// Whether a change must avoid the tombstones of lists. Those that it creates itself are not stable, so no release collects them.
    pub(super) fn has_unproven_collector(&self) -> bool {
        self.has_lists && self.unproven_collector().is_some()
    }

    /// Searches changes that were just joined for a list. A type without lists needs no proof.
    pub(super) fn note_lists(&mut self, changes: &Changes<S>) {
        let store = match changes {
            Changes::None => return,
            Changes::Delta(delta) => &delta.store,
            Changes::Patch(patch) => &patch.rest.store,
            Changes::State(snapshot) => &snapshot.state.store,
        };
        self.has_lists = self.has_lists || self.state().finds(Part::Place, store);
    }

    /// Asks for the proof. Each exchange and each write repeats the question, so a lost one needs no timer.
    pub(super) fn ask_collector(&self, cx: &mut impl Context<Self>) {
        if self.has_lists
            && let Some(collector) = self.unproven_collector()
        {
            // The question claims nothing about the disk.
            cx.send_immediate(collector, Message::AskCollector);
        }
    }

    /// Whether all members follow the bridges of a compacted list.
    pub(super) fn may_build_bridges(&self) -> bool {
        self.others().all(|member| self.bridge_readers.contains(&member))
    }

    /// Each exchange with `peer` repeats the question.
    pub(super) fn ask_bridges(&self, peer: NodeId, cx: &mut impl Context<Self>) {
        if self.has_lists && self.collector() == Some(self.me) && !self.bridge_readers.contains(&peer) {
            // The question claims nothing about the disk.
            cx.send_immediate(peer, Message::AskBridges);
        }
    }

    pub(super) fn on_bridges(&mut self, from: NodeId, cx: &mut impl Context<Self>) {
        if self.bridge_readers.insert(from) && self.may_build_bridges() {
            // The collections so far have left the long paths.
            self.collected_at = 0;
            self.collect_garbage(cx);
        }
    }

    pub(super) fn on_ask_collector(&mut self, from: NodeId, cx: &mut impl Context<Self>) {
        let reply = self.shortened(Body::Collector(self.actor()), self.digest(), cx);
        // The receiver discards nothing because of this digest, and the events of earlier runs are durable.
        cx.send_immediate(from, reply);
    }

    pub(super) fn on_collector(&mut self, from: NodeId, digest: &Digest, cx: &mut impl Context<Self>) {
        // A collection from before the upgrade may still be on its way.
        let has_its_events = self.is_comparable(digest) && self.state().seen().is_superset(&digest.seen);
        if self.unproven_collector() == Some(from) && has_its_events && !self.is_full() {
            self.sealing_collector = Some(from);
            // The empty entry counts against the limit of unwritten changes.
            self.record(Changes::None, cx);
            cx.persist(Record::Put { cell: COLLECTOR, value: Cell::Collector(from) });
        }
    }
}
