//! Limits the requests that a node has in flight. The others wait in the order of their arrival.
//!
//! Without this, a burst fills the replica's table of requests and the window of the session. Refused requests then repeat in any
//! order, and the renewals of held locks are refused among them. Renewals do not pass through here, so they always find room.

use core::future::poll_fn;
use core::task::{Poll, Waker};
use std::collections::BTreeMap;
use std::sync::Mutex;

use super::KeyspaceNode;
use crate::driver::runtime::lock;

/// A node has three lanes. Together they stay below the defaults of `max_pending_requests` and `limits.requests`.
const WIDTH: usize = 1024;

/// The requests of one kind.
#[derive(Default)]
pub(super) struct Lane(Mutex<Traffic>);

#[derive(Default)]
struct Traffic {
    admitted: usize,
    waiting: BTreeMap<u64, Waker>,
    last_number: u64,
}

/// One request in a lane, waiting or admitted.
pub(super) struct Ticket<'a> {
    lane: &'a Lane,
    number: u64,
}

impl KeyspaceNode {
    /// Waits for room in `lane`. After a third of the retry timeout the request goes ahead anyway, since the calls before it may
    /// belong to a task that does not poll them.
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
    /// A new ticket, and whether it must wait.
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
    // Wakers are code of the user, so they are cloned, woken and dropped without the lock.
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
