//! Runs many small futures inside one task of a runtime, and provides timers that can be awaited on any
//! executor.
//!
//! An adapter may have thousands of concurrent watches, lease renewals and calls. On the thread runtime, a
//! task for each would cost a thread each, and the runtime's timeouts block their thread. The adapter's
//! callers may also use any executor. So an adapter has its own list of futures and its own timers. The
//! futures must not block.

use core::fmt;
use core::future::poll_fn;
use core::mem::take;
use core::pin::Pin;
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex, Weak};
use std::task::Wake;

use super::{Boxed, OnDrop, Runtime, Tasks, either, lock};
use crate::time::Time;

/// Identifies a spawned future or a timer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Id(u64);

/// See the [module](self).
pub(crate) struct Executor {
    runtime: Runtime,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    spawned: Vec<(Id, Boxed<()>)>,
    woken: BTreeSet<Id>,
    timers: BTreeMap<(Time, Id), Waker>,
    last_id: Id,
    /// While [`Executor::run`] is asleep: its waker, and the time at which it will wake up by itself, if any.
    runner: Option<(Waker, Option<Time>)>,
    is_closed: bool,
}

impl State {
    const fn new_id(&mut self) -> Id {
        self.last_id.0 += 1;
        self.last_id
    }

    fn next_timer(&self) -> Option<Time> {
        self.timers.first_key_value().map(|((at, _), _)| *at)
    }
}

impl Executor {
    /// An executor that does nothing until a task awaits [`run`](Self::run).
    pub(crate) fn new(runtime: &Runtime) -> Arc<Self> {
        Arc::new(Self { runtime: runtime.clone(), state: Mutex::default() })
    }

    /// Creates an executor and spawns a task that runs it until [`close`](Self::close) is called.
    pub(crate) fn start(runtime: &Runtime, name: &str) -> io::Result<Arc<Self>> {
        let executor = Self::new(runtime);
        Tasks::new(runtime.clone(), |_| {}).spawn(name.to_owned(), None, executor.run())?;
        Ok(executor)
    }

    pub(crate) const fn runtime(&self) -> &Runtime {
        &self.runtime
    }

    pub(crate) fn now(&self) -> Time {
        self.runtime.now()
    }

    /// Runs `work` on this executor. If it panics, the executor closes. If the executor is already closed,
    /// `work` is dropped immediately.
    pub(crate) fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed(Box::pin(work));
    }

    pub(crate) fn spawn_boxed(&self, work: Boxed<()>) {
        let _dropped_after_the_guard = self.notify(|state| {
            if state.is_closed {
                return Some(work);
            }
            let id = state.new_id();
            state.spawned.push((id, work));
            None
        });
    }

    /// Shuts the executor down, which drops all its futures. Pending and future sleeps complete immediately.
    pub(crate) fn close(&self) {
        let (timers, _dropped_after_the_guard) = self.notify(|state| {
            state.is_closed = true;
            (take(&mut state.timers), take(&mut state.spawned))
        });
        timers.into_values().for_each(Waker::wake);
    }

    pub(crate) fn is_closed(&self) -> bool {
        lock(&self.state).is_closed
    }

    pub(crate) fn sleep(self: &Arc<Self>, duration: Duration) -> Sleep {
        self.sleep_until(self.now().after(duration))
    }

    pub(crate) fn sleep_until(self: &Arc<Self>, until: Time) -> Sleep {
        Sleep { executor: Arc::clone(self), until, timer: None }
    }

    /// Waits for `future`. Returns `None` if `timeout` passes or the executor closes first.
    pub(crate) async fn timeout<F: Future>(
        self: &Arc<Self>,
        timeout: Duration,
        future: F,
    ) -> Option<F::Output> {
        either(async { Some(future.await) }, async {
            self.sleep(timeout).await;
            None
        })
        .await
    }

    /// Drives the executor until it is closed. The returned future closes the executor when it is dropped,
    /// even if it was never polled or has panicked.
    pub(crate) fn run(self: &Arc<Self>) -> impl Future<Output = ()> + Send + use<> {
        let executor = Arc::clone(self);
        let closed = Arc::clone(self);
        let closer = OnDrop(move || closed.close());
        async move {
            let mut futures = BTreeMap::new();
            // Locals are dropped in reverse order. Declaring this after `futures` closes the executor first,
            // so that their destructors see it closed.
            let _closer = closer;
            while !executor.is_closed() {
                let next_timer = executor.fire_timers();
                if executor.poll_futures(&mut futures) {
                    executor.runtime.yield_if(|| true).await;
                } else {
                    let timeout = next_timer.map_or(Duration::MAX, |at| at.since(executor.now()));
                    executor.runtime.timeout(timeout, poll_fn(|cx| executor.poll_work(cx, next_timer))).await;
                }
            }
        }
    }

    /// Wakes the sleepers that are due, and returns the time of the next one.
    fn fire_timers(&self) -> Option<Time> {
        let now = self.now();
        let mut state = lock(&self.state);
        if state.next_timer().is_none_or(|next| next > now) {
            return state.next_timer();
        }
        let later = state.timers.split_off(&(now, Id(u64::MAX)));
        let due = core::mem::replace(&mut state.timers, later);
        let next = state.next_timer();
        drop(state);
        due.into_values().for_each(Waker::wake);
        next
    }

    /// Polls the new futures and those that were woken. Returns whether there were any.
    fn poll_futures(self: &Arc<Self>, futures: &mut BTreeMap<Id, (Boxed<()>, Waker)>) -> bool {
        let mut state = lock(&self.state);
        let spawned = take(&mut state.spawned);
        let mut woken = take(&mut state.woken);
        drop(state);
        for (id, future) in spawned {
            let waker = Arc::new(Wakeup { future: id, executor: Arc::downgrade(self) });
            futures.insert(id, (future, waker.into()));
            woken.insert(id);
        }
        for id in &woken {
            let Some((future, waker)) = futures.get_mut(id) else { continue };
            if future.as_mut().poll(&mut Context::from_waker(waker)).is_ready() {
                futures.remove(id);
            }
        }
        !woken.is_empty()
    }

    /// Ready if `run` should stop sleeping: a future needs polling, a timer was set for earlier than `until`,
    /// or the executor was closed.
    fn poll_work(&self, cx: &Context<'_>, until: Option<Time>) -> Poll<()> {
        let mut state = lock(&self.state);
        let has_earlier_timer = state.next_timer().is_some_and(|next| is_before(next, until));
        if state.is_closed || has_earlier_timer || !state.spawned.is_empty() || !state.woken.is_empty() {
            return Poll::Ready(());
        }
        state.runner = Some((cx.waker().clone(), until));
        Poll::Pending
    }

    /// Applies `change` to the state, then wakes the task in `run` if it is asleep.
    fn notify<R>(&self, change: impl FnOnce(&mut State) -> R) -> R {
        let mut state = lock(&self.state);
        let result = change(&mut state);
        let runner = state.runner.take();
        drop(state);
        runner.into_iter().for_each(|(waker, _)| waker.wake());
        result
    }
}

impl fmt::Debug for Executor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Executor").finish_non_exhaustive()
    }
}

/// Whether `time` is earlier than `other`, where `None` means infinitely late.
fn is_before(time: Time, other: Option<Time>) -> bool {
    other.is_none_or(|other| time < other)
}

struct Wakeup {
    future: Id,
    executor: Weak<Executor>,
}

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        if let Some(executor) = self.executor.upgrade() {
            executor.notify(|state| state.woken.insert(self.future));
        }
    }
}

/// A future that completes at the time `until`, or earlier if its executor closes.
#[derive(Debug)]
pub(crate) struct Sleep {
    executor: Arc<Executor>,
    until: Time,
    timer: Option<Id>,
}

impl Future for Sleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let Self { executor, until, timer } = self.get_mut();
        if executor.now() >= *until {
            return Poll::Ready(());
        }
        // Cloning or dropping a waker runs user code, which could take our lock again. So do both without
        // holding it.
        let waker = cx.waker().clone();
        let mut state = lock(&executor.state);
        if state.is_closed {
            return Poll::Ready(());
        }
        let id = *timer.get_or_insert_with(|| state.new_id());
        let _dropped_after_the_guard = state.timers.insert((*until, id), waker);
        let runner = state.runner.take_if(|(_, wakes_at)| is_before(*until, *wakes_at));
        drop(state);
        runner.into_iter().for_each(|(waker, _)| waker.wake());
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        if let Some(timer) = self.timer {
            let _dropped_after_the_guard = lock(&self.executor.state).timers.remove(&(self.until, timer));
        }
    }
}
