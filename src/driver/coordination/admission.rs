//! Limits how many requests a node has in flight. Further requests wait in FIFO order. There is one such
//! queue, called a *lane*, each for writes, linearizable reads and local reads.
//!
//! Without this, a burst would fill the replica's table of pending requests and the session's window of
//! command numbers. Rejected requests would then retry in arbitrary order, and the renewals of held locks
//! would be rejected along with them. Renewals bypass these queues, so the limit leaves capacity for them.

use core::future::poll_fn;
use core::task::{Poll, Waker};
use std::collections::BTreeMap;
use std::sync::Mutex;

use super::KeyspaceNode;
use crate::driver::runtime::lock;

/// How many requests each lane admits at a time. The three lanes together stay below the defaults of
/// `max_pending_requests` and `limits.requests`.
const WIDTH: usize = 1024;

/// A fair semaphore for one kind of request.
#[derive(Default)]
pub(super) struct Lane(Mutex<Traffic>);

#[derive(Default)]
struct Traffic {
    admitted: usize,
    waiting: BTreeMap<u64, Waker>,
    last_number: u64,
}

/// A request's position in a lane, either waiting or admitted. Dropping an admitted ticket passes its slot to
/// the next waiter.
pub(super) struct Ticket<'a> {
    lane: &'a Lane,
    number: u64,
}

impl KeyspaceNode {
    /// Waits for a free slot in `lane`. After a third of the retry timeout the request goes ahead anyway. The
    /// slots may be held by futures that their task is not polling, and waiting for those could deadlock.
    pub(super) async fn admit<'a>(&self, lane: &'a Lane) -> Ticket<'a> {
        let (ticket, waits) = lane.join();
        if waits {
            let turn = poll_fn(|cx| ticket.poll_turn(cx.waker().clone()));
            self.timeout(self.retry_timeout / 3, turn).await;
        }
        ticket
    }
}

impl Lane {
    /// Takes a ticket. Also returns whether the lane is full, so that the ticket must wait.
    fn join(&self) -> (Ticket<'_>, bool) {
        let mut traffic = lock(&self.0);
        traffic.last_number += 1;
        let (number, waits) = (traffic.last_number, traffic.admitted == WIDTH);
        if waits {
            traffic.waiting.insert(number, Waker::noop().clone());
        } else {
            traffic.admitted += 1;
        }
        (Ticket { lane: self, number }, waits)
    }
}

impl Ticket<'_> {
    // A waker runs the user's code, which could call back into the node. So we clone, wake and drop wakers
    // only while the lock is not held.
    fn poll_turn(&self, mut waker: Waker) -> Poll<()> {
        let mut traffic = lock(&self.lane.0);
        let Some(stored) = traffic.waiting.get_mut(&self.number) else { return Poll::Ready(()) };
        core::mem::swap(stored, &mut waker);
        Poll::Pending
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        let mut traffic = lock(&self.lane.0);
        if let Some(_waker) = traffic.waiting.remove(&self.number) {
            drop(traffic);
        } else if let Some((_, successor)) = traffic.waiting.pop_first() {
            drop(traffic);
            successor.wake();
        } else {
            traffic.admitted -= 1;
        }
    }
}
