//! The event loop: one task that steps any number of machines.
//!
//! A [`Runnable`] is one machine with its ledger and its inbox. A plain node has one runnable, and a host has
//! one for each Raft group. To *visit* a runnable is to let it process its inputs and timers. Other tasks ask
//! for a visit with a *call*.
//!
//! A round of the loop has three parts:
//! 1. Runnables with [urgent](crate::machine::Machine::is_urgent) messages, such as heartbeats, process
//!    those.
//! 2. Runnables with other inputs take turns, for one [`SLICE`] in total. A runnable that is not finished
//!    goes to the back of the queue.
//! 3. Runnables with due timers process those.
//!
//! So a heartbeat waits for about one slice and one step, however many runnables are busy. An idle runnable
//! costs nothing between its timers.

mod backpressure;
pub(super) mod disk;
pub(super) mod drain;
pub(super) mod error;
pub(super) mod health;
pub(super) mod inbox;
pub(super) mod node;
pub(super) mod stepper;

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use serde::Serialize;
use serde::de::DeserializeOwned;

use self::error::NodeError;
use self::inbox::Stop;
use super::runtime::{ClockHold, Runtime, Stopwatch, catch_unwind};
use crate::driver::runtime::lock;
use crate::driver::runtime::monitor::Monitor;
use crate::internal::nanos;
use crate::machine::Machine;
use crate::time::Time;

/// For how long ordinary inputs are stepped before urgent messages and timers are served again.
pub(super) const SLICE: Duration = Duration::from_millis(1);
/// If urgent messages and timers took longer than `SLICE` in one round, ordinary inputs get as much time in
/// the next, up to this limit. Otherwise they could starve.
const LONGEST_SLICE: Duration = Duration::from_millis(10);

/// A machine that this driver can run: its types can be serialised and sent between threads.
/// Implemented for every such machine.
pub trait Driven:
    Machine<
        Message: Serialize + DeserializeOwned + Send,
        Timer: Send,
        Request: Send,
        Cell: Clone + Send,
        Entry: Clone + Send + Sync,
        Notice: Send,
    > + Send
    + 'static
{
}

impl<Mc> Driven for Mc
where
    Mc: Machine + Send + 'static,
    Mc::Message: Serialize + DeserializeOwned + Send,
    Mc::Timer: Send,
    Mc::Request: Send,
    Mc::Cell: Clone + Send,
    Mc::Entry: Clone + Send + Sync,
    Mc::Notice: Send,
{
}

/// A machine, as the loop sees it.
pub(super) trait Runnable: Send {
    /// Steps the machine. Returns `None` once the runnable has stopped.
    fn visit(&mut self, visit: Visit) -> Option<Outlook>;

    fn stop(&self, stop: Stop);
}

/// Which inputs a runnable processes during a visit.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Visit {
    /// Only urgent messages, and due timers other than those that continue long work (see
    /// `NoticeHandler::is_work`).
    Urgent,
    /// All inputs and timers, for a [`SLICE`].
    Full,
}

/// When a runnable needs its next visit.
pub(super) struct Outlook {
    /// When its next timer is due, not counting timers that continue long work.
    pub(super) timer: Option<Time>,
    /// When it wants to continue long work, such as leftover inputs or a snapshot. This may be now.
    pub(super) work: Option<Time>,
}

/// The number of a runnable. It is never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct RunnableId(u64);

/// A request to visit a runnable, because it has new input.
pub(super) type Call = (RunnableId, Visit);

/// The handle through which other tasks add runnables, request visits, and stop the loop.
pub(super) struct LoopHandle {
    news: Monitor<News>,
    runnables: AtomicU64,
    runtime: Runtime,
    origin: Time,
    /// Keeps a paused test clock from advancing between the end of the loop and the publication of the
    /// outcome. Only threads work in that time, so tokio would otherwise see idle tasks and skip ahead to
    /// their timeouts.
    stop_hold: Mutex<ClockHold>,
}

#[derive(Default)]
struct News {
    /// The requested visits. Each inbox has at most one call of each kind here, so this is bounded.
    calls: Vec<Call>,
    arrivals: Vec<(RunnableId, Box<dyn Runnable>)>,
    stop: Option<Stop>,
}

impl News {
    fn is_ready(&self) -> bool {
        !self.calls.is_empty() || !self.arrivals.is_empty() || self.stop.is_some()
    }
}

impl LoopHandle {
    pub(super) fn new(runtime: &Runtime) -> Arc<Self> {
        Arc::new(Self {
            news: Monitor::default(),
            runnables: AtomicU64::new(0),
            runtime: runtime.clone(),
            origin: runtime.now(),
            stop_hold: Mutex::default(),
        })
    }

    /// The clock of all runnables. It starts at zero when the node starts, and applications may rely on that
    /// to compute the deadlines in their requests.
    pub(super) fn now(&self) -> Time {
        Time::ZERO.after(self.runtime.since(self.origin))
    }

    /// Releases `stop_hold`. Call this once the outcome of the node is published.
    pub(super) fn finish(&self) {
        *lock(&self.stop_hold) = ClockHold::default();
    }

    pub(super) fn next_id(&self) -> RunnableId {
        RunnableId(self.runnables.fetch_add(1, Ordering::Relaxed))
    }

    /// Hands a runnable to the loop. If the loop is stopping, the runnable is stopped and dropped.
    pub(super) fn add(&self, id: RunnableId, runnable: Box<dyn Runnable>) {
        let refused = self.news.change(|news| {
            if let Some(stop) = &news.stop {
                return Some((runnable, stop.clone()));
            }
            news.arrivals.push((id, runnable));
            None
        });
        if let Some((runnable, stop)) = refused {
            runnable.stop(stop);
        }
    }

    /// Wakes the loop once for all `calls`.
    pub(super) fn call(&self, calls: &[Call]) {
        if !calls.is_empty() {
            self.news.change(|news| news.calls.extend_from_slice(calls));
        }
    }

    /// Stops the loop and all runnables.
    pub(super) fn stop(&self, stop: Stop) {
        self.news.change(|news| stop.record(&mut news.stop));
    }

    /// Returns a panic handler for other tasks. It stops this event loop with an error that names the task's
    /// role.
    pub(super) fn on_panic(self: &Arc<Self>) -> impl Fn(&'static str) + Send + Sync + use<> {
        let loop_handle = Arc::clone(self);
        move |role| loop_handle.stop(Stop::Failed(NodeError::Panicked(role)))
    }

    /// Why the loop stops, if it does.
    pub(super) fn stopped(&self) -> Option<Stop> {
        self.news.read(|news| news.stop.clone())
    }
}

/// Hooks for the resources that all runnables of a loop share.
pub(super) trait Commons: Send {
    /// Called at the end of each round, to send the messages and disk jobs that the runnables have buffered.
    fn flush(&mut self) {}

    /// Disposes of a runnable that has stopped.
    fn retire(&mut self, runnable: Box<dyn Runnable>);
}

struct Slot {
    runnable: Box<dyn Runnable>,
    /// The time of this runnable's entry in `timers`. We only ever move it earlier, and accept a needless
    /// visit. That way a timer that is postponed again and again, like an election timer, costs no updates.
    wake_at: Option<Time>,
    /// Whether it is in `backlog`.
    is_queued: bool,
}

/// See the [module](self).
pub(super) struct EventLoop {
    loop_handle: Arc<LoopHandle>,
    runtime: Runtime,
    /// Timers are rounded up to a multiple of this, so that many runnables share a wake-up and a write to
    /// each peer.
    grid: Duration,
    slots: BTreeMap<RunnableId, Slot>,
    timers: BTreeSet<(Time, RunnableId)>,
    backlog: VecDeque<RunnableId>,
    commons: Box<dyn Commons>,
}

impl EventLoop {
    pub(super) fn new(
        loop_handle: Arc<LoopHandle>,
        runtime: Runtime,
        grid: Duration,
        commons: Box<dyn Commons>,
    ) -> Self {
        let (slots, timers, backlog) = Default::default();
        Self { loop_handle, runtime, grid, slots, timers, backlog, commons }
    }

    /// Runs until it is stopped through its [`LoopHandle`].
    pub(super) async fn run(mut self) {
        event!(info, "started");
        let (loop_handle, mut taken) = (Arc::clone(&self.loop_handle), News::default());
        let mut slice = SLICE;
        loop {
            let timeout = match self.timers.first() {
                _ if !self.backlog.is_empty() => Duration::ZERO,
                Some((due, _)) => due.since(loop_handle.now()),
                None => Duration::MAX,
            };
            self.runtime.yield_if(|| timeout.is_zero() || loop_handle.news.read(News::is_ready)).await;
            let take = loop_handle.news.until(|news| {
                news.is_ready().then(|| {
                    // If the loop must stop, leave `news` alone. Our `Drop` stops the runnables that are
                    // still in `arrivals`.
                    if news.stop.is_none() {
                        core::mem::swap(news, &mut taken);
                    }
                    news.stop.is_some()
                })
            });
            if self.runtime.timeout(timeout, take).await == Some(true) {
                return;
            }
            slice = self.round(&mut taken, slice).clamp(SLICE, LONGEST_SLICE);
        }
    }

    /// Runs one round, in which ordinary inputs get the time `slice`. Returns the time spent on urgent
    /// messages and timers, which determines the next slice.
    fn round(&mut self, news: &mut News, slice: Duration) -> Duration {
        let began = Stopwatch::start();
        for (id, runnable) in news.arrivals.drain(..) {
            self.slots.insert(id, Slot { runnable, wake_at: None, is_queued: false });
            self.enqueue(id);
        }
        for (id, visit) in news.calls.drain(..) {
            match visit {
                Visit::Urgent => self.visit(id, visit),
                Visit::Full => self.enqueue(id),
            }
        }
        let turns_began = Stopwatch::start();
        let mut turns = Duration::ZERO;
        for _ in 0..self.backlog.len() {
            let Some(id) = self.backlog.pop_front() else { break };
            self.slots.entry(id).and_modify(|slot| slot.is_queued = false);
            self.visit(id, Visit::Full);
            turns = turns_began.elapsed();
            if turns >= slice {
                break;
            }
        }
        let now = self.loop_handle.now();
        // Bound the iterations by the number of timers. Otherwise a runnable that keeps setting a timer with
        // no delay could keep this round from ending.
        for _ in 0..self.timers.len() {
            let Some((due, id)) = self.timers.first().copied().filter(|(due, _)| *due <= now) else { break };
            self.timers.remove(&(due, id));
            self.slots.entry(id).and_modify(|slot| slot.wake_at = None);
            self.visit(id, Visit::Urgent);
        }
        self.commons.flush();
        began.elapsed().saturating_sub(turns)
    }

    fn enqueue(&mut self, id: RunnableId) {
        if let Some(slot) = self.slots.get_mut(&id).filter(|slot| !slot.is_queued) {
            slot.is_queued = true;
            self.backlog.push_back(id);
        }
    }

    /// Visits a runnable, and schedules its next visit. A panic stops only this runnable.
    fn visit(&mut self, id: RunnableId, visit: Visit) {
        let Some(Slot { runnable, wake_at, .. }) = self.slots.get_mut(&id) else { return };
        let outlook = catch_unwind(AssertUnwindSafe(|| runnable.visit(visit))).unwrap_or_else(|_| {
            runnable.stop(Stop::Failed(NodeError::Panicked("machine")));
            None
        });
        let Some(Outlook { timer, work }) = outlook else {
            if let Some(Slot { runnable, wake_at, .. }) = self.slots.remove(&id) {
                wake_at.inspect(|at| _ = self.timers.remove(&(*at, id)));
                self.commons.retire(runnable);
            }
            return;
        };
        let has_work = work.is_some_and(|at| at <= self.loop_handle.now());
        let timer = timer.map(|due| round_up(due, self.grid));
        let next = timer.into_iter().chain(work.filter(|_| !has_work)).min();
        if let Some(next) = next.filter(|next| wake_at.is_none_or(|at| *next < at)) {
            wake_at.replace(next).inspect(|old| _ = self.timers.remove(&(*old, id)));
            self.timers.insert((next, id));
        }
        if has_work {
            self.enqueue(id);
        }
    }
}

fn round_up(due: Time, grid: Duration) -> Time {
    Time(due.0.checked_next_multiple_of(nanos(grid)).unwrap_or(due.0))
}

/// Stops all runnables, even if the loop ends through a panic or because its runtime shuts down.
impl Drop for EventLoop {
    fn drop(&mut self) {
        *lock(&self.loop_handle.stop_hold) = self.loop_handle.runtime.hold_clock();
        let cause =
            if std::thread::panicking() { NodeError::Panicked("machine") } else { NodeError::RuntimeStopped };
        let (stop, arrivals) = self.loop_handle.news.change(|news| {
            (news.stop.get_or_insert(Stop::Failed(cause)).clone(), core::mem::take(&mut news.arrivals))
        });
        let running = core::mem::take(&mut self.slots).into_values().map(|slot| slot.runnable);
        for runnable in running.chain(arrivals.into_iter().map(|(_, runnable)| runnable)) {
            runnable.stop(stop.clone());
            self.commons.retire(runnable);
        }
    }
}
