//! Holds a confirmed read back until the application has received the entries that the read must see.
//!
//! It is not enough that we have emitted those entries, because `Notice::Committed` waits for our disk, and an
//! immediate `ReadReady` would overtake it. If `ReadReady` waited for the disk too, reads would pile up in the
//! ledger while the disk hangs, where nothing limits them or times them out. So the reads stay here, and we
//! send ourselves a *marker*: a message that waits for the disk behind the entries. Once the marker arrives,
//! the application has those entries, and reads that need no later ones are answered without any wait.
//!
//! A confirmed read stays valid under any later leader, so a change of the leader does not affect these reads.

use alloc::vec::Vec;

use super::{HARD_STATE, Index, Message, Notice, Payload, Raft, Refusal, Timer};
use crate::id::RequestId;
use crate::machine::Context;
use crate::time::Delay;

/// The reads that are confirmed, and wait for entries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub(super) struct HeldReads {
    /// Each read with the index that it needs, oldest first.
    pub(super) reads: Vec<(RequestId, Index)>,
    /// A marker has shown that the application has received the entries up to this index.
    received: Index,
    /// If a marker is in flight, the last entry that we had emitted before it.
    marked: Option<Index>,
}

impl<C: Payload> Raft<C> {
    /// The reads that are confirmed, but wait until the application has the entry at their index.
    pub fn held_reads(&self) -> impl Iterator<Item = (RequestId, Index)> {
        self.held.reads.iter().copied()
    }

    /// Answers the read `id`, which is confirmed at `index`, as soon as the application has that entry.
    #[inline]
    pub(super) fn answer_read(&mut self, id: RequestId, index: Index, cx: &mut impl Context<Self>) {
        if self.layer.tracks_requests || index <= self.held.received {
            // `index` is committed and stays so even if we crash, so the answer need not wait for an fsync.
            return cx.notify_immediate(Notice::ReadReady { id, index });
        }
        if self.held.reads.is_empty() {
            cx.set_timer(Timer::Delivery, Delay::exactly(self.delivery_timeout()));
        }
        self.held.reads.push((id, index));
        self.send_marker(cx);
    }

    /// Sends a marker if we have emitted the entries that the oldest held read needs, unless one is in flight.
    #[inline]
    pub(super) fn send_marker(&mut self, cx: &mut impl Context<Self>) {
        let is_due = self.held.reads.first().is_some_and(|(_, index)| *index <= self.applying);
        if is_due && self.held.marked.is_none() {
            self.held.marked = Some(self.applying);
            // The cell only tells the marker apart from our other messages of this kind.
            cx.send(self.me, Message::Persisted { cell: HARD_STATE });
        }
    }

    pub(super) fn on_marker(&mut self, cx: &mut impl Context<Self>) {
        let Some(received) = self.held.marked.take() else { return };
        self.held.received = received;
        let ready = self.held.reads.iter().take_while(|(_, index)| *index <= received).count();
        for (id, index) in self.held.reads.drain(..ready) {
            // The marker has already waited for the disk, so the answers need not wait for an fsync.
            cx.notify_immediate(Notice::ReadReady { id, index });
        }
        if self.held.reads.is_empty() {
            cx.cancel_timer(Timer::Delivery);
        } else if ready > 0 {
            cx.set_timer(Timer::Delivery, Delay::exactly(self.delivery_timeout()));
        }
        self.send_marker(cx);
    }

    /// Refuses all held reads, because the oldest has waited too long and the others are queued behind it.
    pub(super) fn on_delivery_timeout(&mut self, cx: &mut impl Context<Self>) {
        for (id, _) in self.held.reads.drain(..) {
            // A refusal promises nothing, so it need not wait for an fsync.
            cx.notify_immediate(Notice::Refused { id, reason: Refusal::TimedOut });
        }
    }
}
