//! Limits how many requests a node has in flight. Further requests wait in FIFO order. There is one such
//! queue, a [`Semaphore`], each for writes, linearizable reads and local reads.
//!
//! Without this, a burst would fill the replica's table of pending requests and the session's window of
//! command numbers. Rejected requests would then retry in arbitrary order, and the renewals of held locks
//! would be rejected along with them. Renewals bypass these queues, so the limit leaves capacity for them.
//!
//! A large write first passes a fourth semaphore, which counts bytes. [`PutWindow`] makes the decisions
//! for it.

use std::sync::Mutex;

use super::KeyspaceNode;
use crate::driver::adapter::semaphore::{Permit, Semaphore};
use crate::driver::runtime::lock;
use crate::internal::coordination::PutWindow;
use crate::time::Time;

/// How many requests each semaphore admits at a time. The three semaphores together stay below the
/// defaults of `max_pending_requests` and `limits.requests`.
pub(super) const WIDTH: usize = 1024;

/// The semaphore of large writes, and the window that sets its capacity.
pub(super) struct LargeWrites {
    semaphore: Semaphore,
    window: Mutex<PutWindow>,
}

impl LargeWrites {
    pub(super) fn new() -> Self {
        Self { semaphore: Semaphore::new(0), window: Mutex::default() }
    }

    fn adjust_semaphore(&self, now: Time) {
        let window = *lock(&self.window);
        self.semaphore.adjust(window.capacity(now), window.is_shedding(now));
    }
}

/// A large write that waits or is in flight. Dropping it reports its outcome to the window, even if its task
/// was cancelled.
pub(super) struct LargeWrite<'a> {
    node: &'a KeyspaceNode,
    permit: Permit<'a>,
    bytes: usize,
    pub(super) has_succeeded: bool,
}

impl Drop for LargeWrite<'_> {
    fn drop(&mut self) {
        let large_writes = &self.node.shared.large_writes;
        let now = self.node.now();
        lock(&large_writes.window).on_end(self.bytes, self.has_succeeded, now);
        large_writes.adjust_semaphore(now);
    }
}

impl KeyspaceNode {
    /// Waits for a free slot in `semaphore`. After a third of the retry timeout the request goes ahead
    /// anyway. The slots may be held by futures that their task is not polling, and waiting for those could
    /// deadlock.
    pub(super) async fn admit<'a>(&self, semaphore: &'a Semaphore) -> Permit<'a> {
        let permit = semaphore.join(1);
        if permit.ahead.is_some() {
            self.timeout(self.retry_timeout / 3, permit.turn()).await;
        }
        permit
    }

    /// Waits until a large write of `bytes` may be sent.
    pub(super) async fn admit_large(&self, bytes: usize) -> LargeWrite<'_> {
        let large_writes = &self.shared.large_writes;
        let joined = self.now();
        large_writes.adjust_semaphore(joined);
        let permit = large_writes.semaphore.join(bytes);
        let write = LargeWrite { node: self, permit, bytes, has_succeeded: false };
        let mut is_admitted = write.permit.ahead.is_none();
        while !is_admitted && !self.is_stopped() {
            let timeout = lock(&large_writes.window).time_to_wait(joined, self.retry_timeout, self.now());
            if timeout.is_zero() {
                return write;
            }
            is_admitted = self.timeout(timeout, write.permit.turn()).await.is_some();
        }
        lock(&large_writes.window).on_admission(self.now());
        write
    }
}
