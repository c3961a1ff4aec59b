//! Runs the many small futures of a node in one task of its runtime, and wakes sleepers.
//!
//! On threads, a task of the runtime is a thread, and its timeouts block. A node serves thousands of calls at a time, and its
//! callers may use any executor. So it has its own list of futures and its own timers.

use core::future::poll_fn;
use core::mem::take;
use core::pin::{Pin, pin};
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, Weak};
use std::task::Wake;
use std::time::Instant;

use crate::driver::{Runtime, lock};

pub(super) type Boxed<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The longest sleep. It keeps the sum of an instant and a setting in range.
const SLEEP_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

#[derive(Default)]
pub(super) struct Executor(Mutex<State>);

#[derive(Default)]
struct State {
    spawned: Vec<Boxed<()>>,
    woken: BTreeSet<u64>,
    timers: BTreeMap<(Instant, u64), Waker>,
    last_timer: u64,
    /// The task of [`Executor::run`] while it waits, and the end of that wait.
    runner: Option<(Waker, Instant)>,
    is_closed: bool,
}

impl Executor {
    pub(super) fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        let work: Boxed<()> = Box::pin(work);
        let _dropped_after_the_guard = self.notify(|state| {
            state.spawned.push(work);
            state.spawned.pop_if(|_| state.is_closed)
        });
    }

    /// Drops all futures. Each sleep ends at once from now on.
    pub(super) fn close(&self) {
        let (timers, _dropped_after_the_guard) = self.notify(|state| {
            state.is_closed = true;
            (take(&mut state.timers), take(&mut state.spawned))
        });
        timers.into_values().for_each(Waker::wake);
    }

    pub(super) fn is_closed(&self) -> bool {
        lock(&self.0).is_closed
    }

    pub(super) fn sleep(&self, duration: Duration) -> Sleep<'_> {
        Sleep { executor: self, until: Instant::now() + duration.min(SLEEP_MAX), timer: None }
    }

    /// Waits for `future`, at most for `timeout`.
    pub(super) async fn timeout<F: Future>(&self, timeout: Duration, future: F) -> Option<F::Output> {
        either(async { Some(future.await) }, async {
            self.sleep(timeout).await;
            None
        })
        .await
    }

    /// Runs until the executor is closed.
    pub(super) async fn run(self: &Arc<Self>, runtime: &Runtime) {
        let mut futures = BTreeMap::<u64, (Boxed<()>, Waker)>::new();
        let mut ids = 0..;
        while !self.is_closed() {
            let next_timer = self.fire_timers();
            let (spawned, mut woken) = {
                let mut state = lock(&self.0);
                (take(&mut state.spawned), take(&mut state.woken))
            };
            if spawned.is_empty() && woken.is_empty() {
                let idle = poll_fn(|cx| self.poll_work(cx, next_timer));
                runtime.timeout(next_timer.saturating_duration_since(Instant::now()), idle).await;
                continue;
            }
            for (future, id) in spawned.into_iter().zip(&mut ids) {
                futures.insert(id, (future, Arc::new(Wakeup(id, Arc::downgrade(self))).into()));
                woken.insert(id);
            }
            for id in woken {
                let Some((future, waker)) = futures.get_mut(&id) else { continue };
                if future.as_mut().poll(&mut Context::from_waker(waker)).is_ready() {
                    futures.remove(&id);
                }
            }
            runtime.yield_if(|| true).await;
        }
    }

    /// Wakes the sleepers that are due, and returns the time of the next one.
    fn fire_timers(&self) -> Instant {
        let now = Instant::now();
        let mut state = lock(&self.0);
        let later = state.timers.split_off(&(now, u64::MAX));
        let next = later.keys().next().map_or(now + SLEEP_MAX, |(at, _)| *at);
        let due = core::mem::replace(&mut state.timers, later);
        drop(state);
        due.into_values().for_each(Waker::wake);
        next
    }

    fn poll_work(&self, cx: &Context<'_>, until: Instant) -> Poll<()> {
        let mut state = lock(&self.0);
        let has_earlier_timer = state.timers.keys().next().is_some_and(|(at, _)| *at < until);
        if state.is_closed || has_earlier_timer || !state.spawned.is_empty() || !state.woken.is_empty() {
            return Poll::Ready(());
        }
        state.runner = Some((cx.waker().clone(), until));
        Poll::Pending
    }

    fn notify<R>(&self, change: impl FnOnce(&mut State) -> R) -> R {
        let mut state = lock(&self.0);
        let (result, runner) = (change(&mut state), state.runner.take());
        drop(state);
        runner.into_iter().for_each(|(waker, _)| waker.wake());
        result
    }
}

/// The output of the future that is ready first. `first` wins a tie.
pub(super) async fn either<T>(first: impl Future<Output = T>, second: impl Future<Output = T>) -> T {
    let (mut first, mut second) = (pin!(first), pin!(second));
    poll_fn(|cx| match first.as_mut().poll(cx) {
        Poll::Pending => second.as_mut().poll(cx),
        ready => ready,
    })
    .await
}

struct Wakeup(u64, Weak<Executor>);

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        if let Some(executor) = self.1.upgrade() {
            executor.notify(|state| state.woken.insert(self.0));
        }
    }
}

/// The future of [`Executor::sleep`].
pub(super) struct Sleep<'a> {
    executor: &'a Executor,
    until: Instant,
    timer: Option<u64>,
}

impl Future for Sleep<'_> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let (until, waker) = (self.until, cx.waker().clone());
        let mut state = lock(&self.executor.0);
        if state.is_closed || Instant::now() >= until {
            return Poll::Ready(());
        }
        state.last_timer = state.last_timer.wrapping_add(1);
        let timer = *self.timer.get_or_insert(state.last_timer);
        let _dropped_after_the_guard = state.timers.insert((until, timer), waker);
        let runner = state.runner.take_if(|(_, wakes_at)| until < *wakes_at);
        drop(state);
        runner.into_iter().for_each(|(waker, _)| waker.wake());
        Poll::Pending
    }
}

impl Drop for Sleep<'_> {
    fn drop(&mut self) {
        if let Some(timer) = self.timer {
            let _dropped_after_the_guard = lock(&self.executor.0).timers.remove(&(self.until, timer));
        }
    }
}
