//! A mutex with a condition variable that threads and asynchronous tasks can both wait on.

use core::pin::{Pin, pin};
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Wake;
use std::thread::{self, Thread};
use std::time::Instant;

use smallvec::SmallVec;

use super::lock;

/// A shared value, and the tasks that wait for a change of it.
#[derive(Debug, Default)]
pub(in crate::driver) struct Monitor<T>(Mutex<State<T>>);

#[derive(Debug, Default)]
struct State<T> {
    value: T,
    /// The id and waker of each waiting task, sorted by id.
    waiters: SmallVec<(u64, Waker), 1>,
    last_waiter: u64,
}

impl<T> State<T> {
    fn remove(&mut self, waiter: u64) -> Option<Waker> {
        let at = self.waiters.binary_search_by_key(&waiter, |(other, _)| *other).ok()?;
        Some(self.waiters.remove(at).1)
    }
}

impl<T> Monitor<T> {
    pub(in crate::driver) fn new(value: T) -> Self {
        Self(Mutex::new(State { value, waiters: SmallVec::new(), last_waiter: 0 }))
    }

    pub(in crate::driver) fn read<R>(&self, read: impl FnOnce(&T) -> R) -> R {
        read(&lock(&self.0).value)
    }

    /// Changes the value, and wakes all waiters.
    pub(in crate::driver) fn change<R>(&self, change: impl FnOnce(&mut T) -> R) -> R {
        let mut state = lock(&self.0);
        let result = change(&mut state.value);
        unlock_and_wake(state);
        result
    }

    /// Returns a future that calls `attempt` when first polled and after each change, until it returns
    /// `Some`. The successful call may have modified the value, so it wakes the other waiters.
    pub(in crate::driver) fn until<R, F: FnMut(&mut T) -> Option<R>>(&self, attempt: F) -> Until<'_, T, F> {
        Until { monitor: self, attempt, waiter: None }
    }
}

fn unlock_and_wake<T>(mut state: MutexGuard<'_, State<T>>) {
    let waiters = core::mem::take(&mut state.waiters);
    drop(state);
    waiters.into_iter().for_each(|(_, waker)| waker.wake());
}

/// The future of [`Monitor::until`].
pub(in crate::driver) struct Until<'a, T, F> {
    monitor: &'a Monitor<T>,
    attempt: F,
    waiter: Option<u64>,
}

impl<T, R, F: FnMut(&mut T) -> Option<R> + Unpin> Future for Until<'_, T, F> {
    type Output = R;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<R> {
        // Dropping a waker runs user code, so it must not happen under the lock. Declaring both wakers before
        // the guard `state` makes them drop after it.
        let (waker, _previous);
        waker = cx.waker().clone();
        let mut state = lock(&self.monitor.0);
        _previous = self.waiter.take().and_then(|me| state.remove(me));
        if let Some(result) = (self.attempt)(&mut state.value) {
            unlock_and_wake(state);
            return Poll::Ready(result);
        }
        let me = state.last_waiter.wrapping_add(1);
        (state.last_waiter, self.waiter) = (me, Some(me));
        state.waiters.push((me, waker));
        Poll::Pending
    }
}

impl<T, F> Drop for Until<'_, T, F> {
    fn drop(&mut self) {
        if let Some(me) = self.waiter {
            let _dropped_after_the_guard = lock(&self.monitor.0).remove(me);
        }
    }
}

/// A queue that tasks and threads can wait on. The `bool` is set once it is closed.
pub(in crate::driver) struct Channel<T>(Monitor<(VecDeque<T>, bool)>);

impl<T> Channel<T> {
    pub(in crate::driver) fn new() -> Self {
        Self(Monitor::default())
    }

    /// Appends `item`. If the queue already holds `max` items, the oldest is dropped.
    pub(in crate::driver) fn push(&self, item: T, max: usize) {
        self.0.change(|(items, _)| {
            if items.len() >= max {
                items.pop_front();
            }
            items.push_back(item);
        });
    }

    pub(in crate::driver) fn close(&self) {
        self.0.change(|(_, is_closed)| *is_closed = true);
    }

    /// Waits for the oldest item. `None` once the channel is closed and empty.
    pub(in crate::driver) async fn pop(&self) -> Option<T> {
        self.0.until(|(items, is_closed)| (*is_closed || !items.is_empty()).then(|| items.pop_front())).await
    }
}

/// Blocks this thread until `future` is ready.
pub(in crate::driver) fn block_on<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    loop {
        if let Some(output) = block_for(Duration::MAX, &mut future) {
            return output;
        }
    }
}

/// Blocks this thread until `future` is ready, at most for `timeout`.
pub(in crate::driver) fn block_for<F: Future>(timeout: Duration, future: F) -> Option<F::Output> {
    let mut future = pin!(future);
    let mut output = None;
    block(timeout, &mut |cx| future.as_mut().poll(cx).map(|ready| output = Some(ready)));
    output
}

/// The part of `block_for` that need not be compiled again for each type of future.
fn block(timeout: Duration, poll: &mut dyn FnMut(&mut Context<'_>) -> Poll<()>) {
    if_simulated!(|process| super::simulated::block(&process, timeout, poll));
    thread_local!(static WAKER: Waker = Unpark::waker());
    let waker = WAKER.try_with(Waker::clone).unwrap_or_else(|_| Unpark::waker());
    let mut started = None;
    while poll(&mut Context::from_waker(&waker)).is_pending() {
        if timeout == Duration::MAX {
            thread::park();
            continue;
        }
        let now = Instant::now();
        match timeout.saturating_sub(now.duration_since(*started.get_or_insert(now))) {
            Duration::ZERO => return,
            left => thread::park_timeout(left),
        }
    }
}

struct Unpark(Thread);

impl Unpark {
    fn waker() -> Waker {
        Arc::new(Self(thread::current())).into()
    }
}

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_waiter_that_gives_up_leaves_nothing_behind() {
        let monitor = Monitor::new(None::<u8>);
        assert_eq!(block_for(Duration::from_millis(1), monitor.until(Option::take)), None);
        assert!(lock(&monitor.0).waiters.is_empty());
    }
}
