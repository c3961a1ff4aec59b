//! The simulation's global virtual time (the *true time*), its timers, and sleeps that follow a host's
//! possibly drifting clock.

use core::pin::Pin;
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use super::{Process, lock};

/// A sleep longer than this sets no timer, and so never ends. A run in which all tasks wait "for ever" is
/// then reported as a deadlock, instead of jumping ahead and overflowing the clocks.
const LONGEST_SLEEP: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TimerId {
    due: Duration,
    number: u64,
}

#[derive(Default)]
pub(super) struct Timers(Mutex<State>);

#[derive(Default)]
struct State {
    now: Duration,
    waiting: BTreeMap<TimerId, Waker>,
    created: u64,
}

impl Timers {
    pub(super) fn now(&self) -> Duration {
        lock(&self.0).now
    }

    pub(super) fn advance(&self, duration: Duration) {
        lock(&self.0).now += duration;
    }

    pub(super) fn set(&self, due: Duration, waker: Waker) -> TimerId {
        let mut state = lock(&self.0);
        state.created += 1;
        let id = TimerId { due, number: state.created };
        state.waiting.insert(id, waker);
        id
    }

    fn cancel(&self, id: TimerId) -> Option<Waker> {
        lock(&self.0).waiting.remove(&id)
    }

    pub(super) fn pop_due(&self) -> Option<Waker> {
        let mut state = lock(&self.0);
        let now = state.now;
        state.waiting.first_entry().filter(|first| first.key().due <= now).map(|first| first.remove())
    }

    /// Fires all timers early. Each `Sleep` then recomputes its deadline, which is needed after a host's
    /// clock has changed its rate.
    pub(super) fn wake_all(&self) {
        let waiting = core::mem::take(&mut lock(&self.0).waiting);
        waiting.into_values().for_each(Waker::wake);
    }

    /// Jumps to the next timer. Returns false if there is none.
    pub(super) fn skip(&self) -> bool {
        let mut state = lock(&self.0);
        let Some(due) = state.waiting.keys().next().map(|first| first.due) else { return false };
        state.now = state.now.max(due);
        true
    }
}

/// A future that completes once the clock of the process's host reaches `until`.
pub(in crate::driver) struct Sleep {
    process: Arc<Process>,
    until: Duration,
    timer: Option<TimerId>,
}

impl Sleep {
    pub(super) fn new(process: &Arc<Process>, duration: Duration) -> Self {
        Self { until: process.uptime().saturating_add(duration), process: Arc::clone(process), timer: None }
    }

    fn cancel(&mut self) {
        if let Some(timer) = self.timer.take() {
            self.process.world.timers.cancel(timer);
        }
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.cancel();
        let left = self.until.saturating_sub(self.process.uptime());
        if left.is_zero() {
            return Poll::Ready(());
        }
        if left <= LONGEST_SLEEP {
            let timers = &self.process.world.timers;
            let due = timers.now() + lock(&self.process.host.clock).true_duration(left);
            self.timer = Some(timers.set(due, cx.waker().clone()));
        }
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        self.cancel();
    }
}
