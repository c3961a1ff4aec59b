//! A simulated process: the owner of tasks, sockets and open files, which a fault can pause or kill.
//!
//! Safe Rust cannot terminate a thread from outside. So to kill a process, we first cut it off from its
//! sockets and files. Then we drop its futures, and make its blocked threads unwind. Unlike in a real kill,
//! destructors run, but they cannot reach the network or the disk.

use core::future::poll_fn;
use core::pin::Pin;
use core::task::{Context, Poll};
use core::time::Duration;
use std::sync::Arc;

use super::timer::Sleep;
use super::unwinding::enter;
use super::{Fault, Host, TaskHandle, Topic, World, lock};
use crate::driver::runtime::monitor::{Channel, Monitor};
use crate::driver::runtime::{Boxed, OnDrop, either};

/// The wall time at the start of each run: 2030-01-01T00:00:00Z.
const START_OF_RUN: Duration = Duration::from_secs(1_893_456_000);
/// Computation normally takes no virtual time. In seeds that simulate slow work, one in this many `Stopwatch`
/// readings advances the time by [`SLOW_WORK`].
const SLOW_WORK_RARITY: u64 = 200;
/// The duration of simulated slow work. It exceeds the event loop's time slice, so that the slice expires.
const SLOW_WORK: Duration = Duration::from_millis(2);

pub(in crate::driver) struct Process {
    pub(in crate::driver) world: Arc<World>,
    pub(in crate::driver) host: Arc<Host>,
    pub(in crate::driver) status: Monitor<Status>,
}

#[derive(Clone, Copy, Default)]
pub(in crate::driver) struct Status {
    /// Whether the node in this process has started and is still running.
    pub(in crate::driver) is_serving: bool,
    pub(in crate::driver) is_asked_to_stop: bool,
    pub(super) is_paused: bool,
    pub(super) is_dead: bool,
}

impl Status {
    fn is_interrupted(&self) -> bool {
        self.is_paused || self.is_dead
    }
}

impl Process {
    pub(in crate::driver) fn start(world: &Arc<World>, host: &Arc<Host>) -> Arc<Self> {
        let process = Self::unlisted(world, host);
        *lock(&host.process) = Arc::downgrade(&process);
        process
    }

    /// Creates a process that is not registered as the host's current one, so no fault kills it. The test
    /// uses it to access the host's files, like an operator's shell.
    pub(in crate::driver) fn unlisted(world: &Arc<World>, host: &Arc<Host>) -> Arc<Self> {
        Arc::new(Self { world: Arc::clone(world), host: Arc::clone(host), status: Monitor::default() })
    }

    pub(in crate::driver) fn is_dead(&self) -> bool {
        self.status.read(|status| status.is_dead)
    }

    pub(super) fn is_paused(&self) -> bool {
        self.status.read(|status| status.is_paused)
    }

    /// Call this after injecting a fault that may hit the caller's own process. It blocks while that process
    /// is paused, and unwinds if it was killed, so that the caller does not keep running.
    pub(in crate::driver) fn obey_faults(self: &Arc<Self>) {
        super::block_for(self, Duration::MAX, self.unpaused());
        super::unwind_if_killed();
    }

    /// The monotonic clock of its host.
    pub(in crate::driver) fn uptime(&self) -> Duration {
        lock(&self.host.clock).read(self.world.now())
    }

    /// The wall clock of its host, since the Unix epoch.
    pub(in crate::driver) fn wall_time(&self) -> Duration {
        self.world.faults().into_iter().fold(START_OF_RUN + self.uptime(), |time, fault| match fault {
            Fault::ClockAhead(host, step) if host == self.host.id => time.saturating_add(step),
            Fault::ClockBehind(host, step) if host == self.host.id => time.saturating_sub(step),
            _ => time,
        })
    }

    /// Called when a `Stopwatch` is read. In some seeds, it occasionally advances the virtual time as if the
    /// measured work had been slow. Otherwise code that stops when its time slice is used up would never be
    /// tested.
    pub(in crate::driver) fn work(&self) {
        if self.world.slow_work.as_ref().is_some_and(|dice| dice.one_in(SLOW_WORK_RARITY)) {
            self.world.timers.advance(SLOW_WORK);
        }
    }

    pub(in crate::driver) fn sleep(self: &Arc<Self>, duration: Duration) -> Sleep {
        Sleep::new(self, duration)
    }

    pub(in crate::driver) async fn timeout<F: Future>(
        self: &Arc<Self>,
        timeout: Duration,
        future: F,
    ) -> Option<F::Output> {
        let mut future = core::pin::pin!(future);
        let mut sleep = self.sleep(timeout);
        poll_fn(|cx| match future.as_mut().poll(cx) {
            Poll::Ready(output) => Poll::Ready(Some(output)),
            Poll::Pending => Pin::new(&mut sleep).poll(cx).map(|()| None),
        })
        .await
    }

    /// Starts a task, which may also block.
    pub(in crate::driver) fn spawn(self: &Arc<Self>, name: String, task: Boxed<()>) -> TaskHandle {
        self.world.scheduler.spawn(self, name, task)
    }

    /// Starts a task, and returns a future for its output. That is `None` if the task has panicked, or was killed.
    pub(in crate::driver) fn spawn_with_output<T: Send + 'static>(
        self: &Arc<Self>,
        name: String,
        task: Boxed<T>,
    ) -> Boxed<Option<T>> {
        let output = Arc::new(Channel::new());
        let sender = Arc::clone(&output);
        let closed = Arc::clone(&output);
        let closer = OnDrop(move || closed.close());
        let task = async move {
            let _closer = closer;
            sender.push(task.await, usize::MAX);
        };
        self.spawn(name, Box::pin(task));
        Box::pin(async move { output.pop().await })
    }

    pub(in crate::driver) fn log(&self, topic: Topic, text: String) {
        if !self.is_dead() {
            self.world.log(topic, self.host.id, text);
        }
    }

    /// Polls `future` in the caller's task, but as if it ran in this process: it uses this host's clock and
    /// disk, and is paused and killed with the process. Returns `None` if the process dies first.
    pub(in crate::driver) async fn run<F: Future>(self: &Arc<Self>, future: F) -> Option<F::Output> {
        let mut guest = Guest { process: self, future: Some(Box::pin(future)) };
        while !self.is_dead() {
            let output = either(self.interruption(), &mut guest).await;
            // A kill is simulated by unwinding, which the driver may catch and turn into an error result.
            // After a real kill nobody would see that result, so discard the output if the process is dead.
            if output.is_some() && !self.is_dead() {
                return output;
            }
            self.unpaused().await;
        }
        None
    }

    /// Returns `None` once the process is paused or dead.
    async fn interruption<T>(&self) -> Option<T> {
        wait_until(&self.status, Status::is_interrupted).await;
        None
    }

    async fn unpaused(&self) {
        wait_until(&self.status, |status| !status.is_paused).await;
    }
}

/// Owns the future of `Process::run`. It polls and drops it inside `process`, so that its destructors also act as
/// part of that process. The output is `None` if a kill has interrupted a poll.
struct Guest<'a, F> {
    process: &'a Arc<Process>,
    future: Option<Pin<Box<F>>>,
}

impl<F: Future> Future for Guest<'_, F> {
    type Output = Option<F::Output>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Self { process, future: Some(future) } = self.get_mut() else { return Poll::Ready(None) };
        let mut output = None;
        let polled = enter(process, &mut || future.as_mut().poll(cx).map(|ready| output = Some(ready)));
        if polled == Some(Poll::Pending) { Poll::Pending } else { Poll::Ready(output) }
    }
}

impl<F> Drop for Guest<'_, F> {
    fn drop(&mut self) {
        enter(self.process, &mut || drop(self.future.take()));
    }
}

/// Waits until `holds` returns true. It checks with `read` first, because a successful `Monitor::until` would
/// needlessly wake all other waiters.
pub(in crate::driver) async fn wait_until<T>(monitor: &Monitor<T>, holds: impl Fn(&T) -> bool) {
    if !monitor.read(&holds) {
        monitor.until(|value| holds(value).then_some(())).await;
    }
}
