//! Limits how many requests a node has in flight. Further requests wait in FIFO order. There is one such
//! queue, a [`Lane`], each for writes, linearizable reads and local reads.
//!
//! Without this, a burst would fill the replica's table of pending requests and the session's window of
//! command numbers. Rejected requests would then retry in arbitrary order, and the renewals of held locks
//! would be rejected along with them. Renewals bypass these queues, so the limit leaves capacity for them.
//!
//! A large write first passes a fourth lane, which counts bytes. [`PutWindow`] makes the decisions for it.

use std::sync::Mutex;

use super::KeyspaceNode;
use crate::driver::adapter::lane::{Lane, Ticket};
use crate::driver::runtime::lock;
use crate::internal::coordination::PutWindow;
use crate::time::Time;

/// How many requests each lane admits at a time. The three lanes together stay below the defaults of
/// `max_pending_requests` and `limits.requests`.
pub(super) const WIDTH: usize = 1024;

/// The lane of large writes, and the window that sets its capacity.
pub(super) struct LargeWrites {
    lane: Lane,
    window: Mutex<PutWindow>,
}

impl LargeWrites {
    pub(super) fn new() -> Self {
        Self { lane: Lane::new(0), window: Mutex::default() }
    }

    fn adjust_lane(&self, now: Time) {
        let window = *lock(&self.window);
        self.lane.adjust(window.capacity(now), window.is_shedding(now));
    }
}

/// A large write that waits or is in flight. Dropping it reports its outcome to the window, even if its task
/// was cancelled.
pub(super) struct LargeWrite<'a> {
    node: &'a KeyspaceNode,
    ticket: Ticket<'a>,
    bytes: usize,
    pub(super) has_succeeded: bool,
}

impl Drop for LargeWrite<'_> {
    fn drop(&mut self) {
        let large_writes = &self.node.shared.large_writes;
        let now = self.node.now();
        if self.has_succeeded {
            lock(&large_writes.window).on_success(self.bytes, now);
        } else {
            lock(&large_writes.window).on_failure(now);
        }
        large_writes.adjust_lane(now);
    }
}

impl KeyspaceNode {
    /// Waits for a free slot in `lane`. After a third of the retry timeout the request goes ahead anyway. The
    /// slots may be held by futures that their task is not polling, and waiting for those could deadlock.
    pub(super) async fn admit<'a>(&self, lane: &'a Lane) -> Ticket<'a> {
        let ticket = lane.join(1);
        if ticket.ahead.is_some() {
            self.timeout(self.retry_timeout / 3, ticket.turn()).await;
        }
        ticket
    }

    /// Waits until a large write of `bytes` may be sent.
    pub(super) async fn admit_large(&self, bytes: usize) -> LargeWrite<'_> {
        let large_writes = &self.shared.large_writes;
        let joined = self.now();
        large_writes.adjust_lane(joined);
        let ticket = large_writes.lane.join(bytes);
        let write = LargeWrite { node: self, ticket, bytes, has_succeeded: false };
        let mut is_admitted = write.ticket.ahead.is_none();
        while !is_admitted && !self.is_stopped() {
            let timeout = lock(&large_writes.window).time_to_wait(joined, self.retry_timeout, self.now());
            if timeout.is_zero() {
                return write;
            }
            is_admitted = self.timeout(timeout, write.ticket.turn()).await.is_some();
        }
        lock(&large_writes.window).on_admission(self.now());
        write
    }
}
