//! A fair semaphore: it limits the requests that a node has in flight, and queues the others.

use core::future::poll_fn;
use core::task::{Poll, Waker};
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use crate::driver::runtime::lock;

/// Each request has a weight, such as 1 or its bytes. The semaphore admits a request while the admitted ones
/// weigh less than its capacity, so even a request that is heavier than the capacity gets its turn.
pub(in crate::driver) struct Semaphore(Mutex<Traffic>);

struct Traffic {
    capacity: usize,
    /// The total weight of the admitted permits.
    admitted: usize,
    /// The weight and the waker of each waiting permit, by its number.
    waiting: BTreeMap<u64, (usize, Waker)>,
    last_number: u64,
    is_newest_first: bool,
}

/// A request's position in a semaphore, either waiting or admitted. Dropping an admitted permit passes its
/// share of the capacity to the next waiters.
pub(in crate::driver) struct Permit<'a> {
    semaphore: &'a Semaphore,
    number: u64,
    weight: usize,
    /// How many permits were waiting when this one joined, or `None` if it was admitted immediately.
    pub(in crate::driver) ahead: Option<usize>,
}

impl Semaphore {
    pub(in crate::driver) const fn new(capacity: usize) -> Self {
        let waiting = BTreeMap::new();
        Self(Mutex::new(Traffic { capacity, admitted: 0, waiting, last_number: 0, is_newest_first: false }))
    }

    pub(in crate::driver) fn join(&self, weight: usize) -> Permit<'_> {
        let mut traffic = lock(&self.0);
        traffic.last_number += 1;
        let number = traffic.last_number;
        let ahead = (traffic.admitted >= traffic.capacity).then(|| traffic.waiting.len());
        if ahead.is_some() {
            traffic.waiting.insert(number, (weight, Waker::noop().clone()));
        } else {
            traffic.admitted += weight;
        }
        Permit { semaphore: self, number, weight, ahead }
    }

    /// Changes the capacity, and the order in which waiters are admitted.
    #[cfg(feature = "coordination")]
    pub(in crate::driver) fn adjust(&self, capacity: usize, is_newest_first: bool) {
        let mut traffic = lock(&self.0);
        traffic.capacity = capacity;
        traffic.is_newest_first = is_newest_first;
        fill(traffic);
    }

    /// Admits one waiter, even beyond the capacity.
    #[cfg(feature = "events")]
    pub(in crate::driver) fn admit_one(&self) {
        let waker = lock(&self.0).admit_next();
        waker.into_iter().for_each(Waker::wake);
    }
}

impl Traffic {
    fn admit_next(&mut self) -> Option<Waker> {
        let next = if self.is_newest_first { self.waiting.pop_last() } else { self.waiting.pop_first() };
        let (_, (weight, waker)) = next?;
        self.admitted += weight;
        Some(waker)
    }
}

/// Admits waiters until the semaphore is full. A waker runs the user's code, which could call back into the
/// node. So here and below, we clone, wake and drop wakers only while the lock is not held.
fn fill(mut traffic: MutexGuard<'_, Traffic>) {
    let mut wakers = Vec::new();
    while traffic.admitted < traffic.capacity
        && let Some(waker) = traffic.admit_next()
    {
        wakers.push(waker);
    }
    drop(traffic);
    wakers.into_iter().for_each(Waker::wake);
}

impl Permit<'_> {
    /// Waits until the permit is admitted. Always combine this with a timeout: the admitted permits may
    /// belong to futures that their task is not polling, so waiting for them could deadlock.
    pub(in crate::driver) async fn turn(&self) {
        poll_fn(|cx| self.poll_turn(cx.waker().clone())).await;
    }

    fn poll_turn(&self, mut waker: Waker) -> Poll<()> {
        let mut traffic = lock(&self.semaphore.0);
        let Some((_, stored)) = traffic.waiting.get_mut(&self.number) else { return Poll::Ready(()) };
        core::mem::swap(stored, &mut waker);
        Poll::Pending
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        let mut traffic = lock(&self.semaphore.0);
        if let Some(_waiter) = traffic.waiting.remove(&self.number) {
            drop(traffic);
        } else {
            traffic.admitted -= self.weight;
            fill(traffic);
        }
    }
}
