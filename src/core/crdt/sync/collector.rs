//! What the *collector*, the member that collects garbage for all, needs to know and to say about lists.
//!
//! A replica of 0.1.4 asks the collector whether it [seals](crate::crdt::List#tombstones) tombstones. Until it
//! has the reply, it places new items only beside visible ones, which can misplace a replacement. Every
//! supported release seals, so we answer that question but never ask it.

use super::short::Body;
use super::{AntiEntropy, Changes};
use crate::crdt::DotStore;
use crate::crdt::kernel::Part;
use crate::id::NodeId;
use crate::machine::Context;

impl<S: DotStore> AntiEntropy<S> {
    /// Sets `has_lists` if the changes that we just joined contain a list. Without lists, a collection is
    /// simpler, and a received removal cannot displace an item.
    pub(super) fn note_lists(&mut self, changes: &Changes<S>) {
        let store = match changes {
            Changes::None => return,
            Changes::Delta(delta) => &delta.store,
            Changes::Patch(patch) => &patch.rest.store,
            Changes::State(snapshot) => &snapshot.state.store,
        };
        self.has_lists = self.has_lists || self.state().finds(Part::Place, store);
    }

    pub(super) fn on_ask_collector(&mut self, from: NodeId, cx: &mut impl Context<Self>) {
        let reply = self.shortened(Body::Collector(self.actor()), self.digest(), cx);
        // The reply need not wait for an fsync. The receiver collects no garbage on the strength of this
        // digest, and it ignores the events of our current epoch. The events of earlier epochs are durable.
        cx.send_immediate(from, reply);
    }
}
