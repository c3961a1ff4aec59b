//! The driver's interface to the operating system: time, randomness, tasks, threads, sockets and files, on
//! plain threads or on tokio. No other module of the driver calls the operating system directly.
//!
//! The rest of the driver is written once, as `async` functions. On threads each task has a thread of its own, and the
//! functions of this module and of [`socket`] block that thread.
//!
//! The choice of runtime is a value rather than a type parameter, so that handles have the same type on
//! either runtime. Inside a simulation that value is ignored, and the module `simulated` replaces the
//! operating system.
#![allow(clippy::disallowed_methods, reason = "this module is the way to the operating system")]
#![allow(dead_code, unused_imports, reason = "each adapter uses a part, and each is a feature")]

/// If this thread belongs to a simulated process, returns `$value` from the enclosing function. Without the
/// feature `testing`, this expands to nothing.
macro_rules! if_simulated {
    (|$process:pat_param| $value:expr) => {
        #[cfg(feature = "testing")]
        if let Some($process) = $crate::driver::runtime::simulated::current() {
            return $value;
        }
    };
}

/// Matches on an enum with the variants `Real` and `Simulated`, binding the content to `$inner`. Takes one
/// expression for each variant, or a single one for both.
macro_rules! dispatch {
    ($self:ident, $inner:ident => $both:expr) => {
        dispatch!($self, $inner => $both, $both)
    };
    ($self:ident, $inner:ident => $real:expr, $simulated:expr) => {
        match $self {
            Self::Real($inner) => $real,
            #[cfg(feature = "testing")]
            Self::Simulated($inner) => $simulated,
        }
    };
}

mod callers;
#[cfg(feature = "testing")]
pub(super) mod child;
mod clock;
pub(super) mod directory;
pub(super) mod duplex;
mod executor;
pub(crate) mod files;
mod futures;
pub(super) mod limits;
pub(super) mod log;
pub(super) mod metrics;
pub(super) mod monitor;
#[cfg(feature = "tokio")]
pub(crate) mod on_tokio;
mod pool;
mod probe;
mod random;
pub(super) mod sharing;
#[cfg(feature = "testing")]
pub(super) mod simulated;
pub(super) mod socket;
#[cfg(test)]
mod tests;
mod throttle;
pub(super) mod timing_out;
pub(super) mod tree;

use core::panic::UnwindSafe;
use core::time::Duration;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;

use self::monitor::{Monitor, block_for, block_on};

pub(crate) use self::callers::{Callers, NoRoom};
pub(crate) use self::clock::{ClockHold, Moment, Stopwatch, wall_clock};
pub(crate) use self::executor::{Executor, Sleep};
pub(crate) use self::futures::{Boxed, OnDrop, as_each_ends, catching, either};
pub(crate) use self::log::print_problem;
pub(crate) use self::pool::Pool;
pub(crate) use self::random::{Rng, random, secret_hash};
pub(crate) use self::throttle::Throttle;

/// Where the tasks of a node run. Nodes on different runtimes can form one cluster.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub enum Runtime {
    /// Each task is a thread, and sockets block.
    #[default]
    Threads,
    /// The tasks, timers and sockets of this tokio runtime, which must have I/O and time enabled. Only the store has a thread
    /// of its own. The machine steps on a worker thread, so a long step delays other tasks, and a task that blocks delays
    /// heartbeats. The node stops when the runtime shuts down.
    #[cfg(feature = "tokio")]
    Tokio(tokio::runtime::Handle),
}

impl Runtime {
    /// The tokio runtime of the caller.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    #[cfg(feature = "tokio")]
    pub(super) fn current_tokio() -> Self {
        if_simulated!(|_| Self::Threads);
        Self::Tokio(tokio::runtime::Handle::current())
    }

    /// Waits for `future`, at most for `timeout`. On threads, a future that uses a socket blocks for that socket's timeout.
    pub(super) async fn timeout<F: Future>(&self, timeout: Duration, future: F) -> Option<F::Output> {
        if_simulated!(|process| process.timeout(timeout, future).await);
        match self {
            // Set no timer for an infinite timeout. If a test has paused tokio's clock, an idle runtime would
            // jump straight to that timer and fire it.
            #[cfg(feature = "tokio")]
            Self::Tokio(_) if timeout == Duration::MAX => Some(future.await),
            // tokio would round a timeout of zero up to the next millisecond.
            #[cfg(feature = "tokio")]
            Self::Tokio(_) if !timeout.is_zero() => tokio::time::timeout(timeout, future).await.ok(),
            _ => block_for(timeout, future),
        }
    }

    /// On tokio or in a simulation, yields to other tasks if `is_busy` returns true. A task that always has
    /// work would otherwise starve them.
    pub(super) async fn yield_if(&self, is_busy: impl FnOnce() -> bool) {
        if_simulated!(|_| if is_busy() {
            simulated::yield_now().await;
        });
        if !matches!(self, Self::Threads) && is_busy() {
            #[cfg(feature = "tokio")]
            tokio::task::yield_now().await;
        }
    }
}

/// A handle for cancelling a spawned task. `Dropped` means that the task never started.
pub(in crate::driver) enum Abort {
    Dropped,
    #[cfg(feature = "tokio")]
    Tokio(tokio::task::AbortHandle),
    #[cfg(feature = "testing")]
    Simulated(simulated::TaskHandle),
}

impl Abort {
    pub(super) fn abort(self) {
        match self {
            Self::Dropped => {}
            #[cfg(feature = "tokio")]
            Self::Tokio(task) => task.abort(),
            #[cfg(feature = "testing")]
            Self::Simulated(task) => task.abort(),
        }
    }
}

/// Starts a thread for blocking work, such as disk I/O. `work` must wait with [`block_on`] or [`block_for`],
/// so that it also runs in a simulation.
pub(super) fn spawn_thread(name: String, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    spawn_joinable(name, Box::new(work)).map(drop)
}

/// Like [`spawn_thread`], but returns a handle with which the caller can wait for the thread to exit.
pub(super) fn spawn_joinable(name: String, work: Box<dyn FnOnce() + Send>) -> io::Result<Joinable> {
    if_simulated!(|process| {
        let ended = process.spawn_with_output(name, Box::pin(async { work() }));
        Ok(Joinable::Simulated(ended.into()))
    });
    thread::Builder::new().name(name).spawn(work).map(Joinable::Real)
}

/// A running thread.
pub(super) enum Joinable {
    Real(thread::JoinHandle<()>),
    /// A future that completes with the simulated thread. The mutex only makes it `Sync`, like a real
    /// `JoinHandle`.
    #[cfg(feature = "testing")]
    Simulated(Mutex<Boxed<Option<()>>>),
}

impl Joinable {
    /// Blocks until the thread has exited. A panic of the thread is ignored.
    pub(super) fn join(self) {
        dispatch!(self, thread => drop(thread.join()), drop(thread.into_inner().map(block_on)));
    }
}

/// Reads a small file that is no part of a store, such as a certificate.
pub(super) fn read_file(path: &std::path::Path) -> io::Result<Vec<u8>> {
    std::fs::read(path)
}

/// Blocks this thread for `duration`.
pub(super) fn block_thread(duration: Duration) {
    block_for(duration, core::future::pending::<()>());
}

/// Marks a rarely taken code path. A simulation counts it under this name, so that a test can assert that the
/// path was reached. Outside a simulation this does nothing.
#[inline]
pub(super) fn reached(_path: &'static str) {
    if_simulated!(|process| process.world.journal.count(_path));
}

/// Fails the running simulation because of an application bug that a real node would only report, and
/// survive. Does nothing outside a simulation, or if the test tolerates node errors.
pub(super) fn report_defect(_text: &'static str) {
    if_simulated!(|process| if !process
        .world
        .tolerates_node_errors
        .load(core::sync::atomic::Ordering::Relaxed)
    {
        process.world.fail("node error", format!("{} {_text}", process.host.id));
    });
}

/// Like [`std::panic::catch_unwind`], but also reports the panic to a running simulation. The simulation's
/// panic hook normally does that, but other code may have replaced the hook.
pub(crate) fn catch_unwind<R>(work: impl FnOnce() -> R + UnwindSafe) -> thread::Result<R> {
    std::panic::catch_unwind(work).inspect_err(|_payload| {
        #[cfg(feature = "testing")]
        simulated::report_caught(&**_payload);
    })
}

/// Tells a simulation that this node uses the application's own `Link`, so simulated network faults cannot
/// affect it.
pub(super) fn note_own_link() {
    if_simulated!(|process| process.host.has_own_link.store(true, core::sync::atomic::Ordering::Relaxed));
}

/// Gives a simulation an empty instance of this node's state machine. The simulation needs one to restore a
/// backup if the state machine takes constructor arguments.
pub(super) fn note_prototype<S: Send + 'static>(_empty: impl FnOnce() -> S) {
    if_simulated!(|process| *lock(&process.host.prototype) = Some(Box::new(_empty())));
}

/// Copies a log event to the simulation's timeline, if its level is `warn` or `error`.
#[cfg(feature = "testing")]
pub(super) fn log_event(level: &str, message: &dyn Fn() -> String) {
    if matches!(level, "warn" | "error") {
        if_simulated!(|process| process.log(simulated::Topic::Activity, message()));
    }
}

/// Returns the value of an internal size that users cannot configure. It is `default`, except that some seeds
/// of a simulation pick one of `_small` to exercise edge cases.
#[inline]
pub(super) fn size<T: Clone + core::fmt::Debug>(_name: &str, default: T, _small: &[T]) -> T {
    if_simulated!(|process| process.world.vary(_name, default, _small));
    default
}

/// The running tasks of one node.
pub(super) struct Tasks {
    pub(super) runtime: Runtime,
    running: Monitor<usize>,
    on_panic: Box<dyn Fn(&'static str) + Send + Sync>,
}

impl Tasks {
    pub(super) fn new(
        runtime: Runtime,
        on_panic: impl Fn(&'static str) + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Self { runtime, running: Monitor::new(0), on_panic: Box::new(on_panic) })
    }

    /// Starts a task. If the task panics and has a `role`, `on_panic` is called with that role.
    pub(super) fn spawn(
        self: &Arc<Self>,
        name: String,
        role: Option<&'static str>,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> io::Result<()> {
        self.spawn_in(None, name, role, work)
    }

    /// As [`spawn`](Self::spawn). On threads, a task with a `pool` reuses a thread of that pool, which is cheaper for short tasks.
    pub(super) fn spawn_in(
        self: &Arc<Self>,
        pool: Option<&Arc<Pool>>,
        name: String,
        role: Option<&'static str>,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> io::Result<()> {
        self.running.change(|running| *running += 1);
        let running = Running { tasks: Arc::clone(self), role };
        #[cfg(feature = "tracing")]
        let work =
            tracing::Instrument::instrument(work, tracing::info_span!(parent: None, "quorate", task = name));
        self.start(pool, name, Box::pin(work), running)
    }

    fn start(
        &self,
        pool: Option<&Arc<Pool>>,
        name: String,
        work: Boxed<()>,
        running: Running,
    ) -> io::Result<()> {
        let task = async move {
            work.await;
            drop(running);
        };
        if_simulated!(|process| {
            process.spawn(name, Box::pin(task));
            Ok(())
        });
        match &self.runtime {
            Runtime::Threads => match pool {
                Some(pool) => pool.run_at_once(Box::new(|| block_on(task)))?,
                None => spawn_thread(name, || block_on(task))?,
            },
            #[cfg(feature = "tokio")]
            Runtime::Tokio(handle) => drop(handle.spawn(task)),
        }
        Ok(())
    }

    /// Blocks until all tasks have ended.
    pub(super) fn join(&self) {
        block_on(self.running.until(|running| (*running == 0).then_some(())));
    }

    /// Gives threads this long to end, because their process may be about to exit. Tasks on tokio may need the
    /// caller's own thread, so we never wait for those.
    pub(super) fn join_briefly(&self, timeout: Duration) {
        if matches!(self.runtime, Runtime::Threads) {
            block_for(timeout, self.running.until(|running| (*running == 0).then_some(())));
        }
    }
}

/// A guard that keeps a task counted in `Tasks::running` until the task returns, panics or is cancelled.
struct Running {
    tasks: Arc<Tasks>,
    role: Option<&'static str>,
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(role) = self.role.filter(|_| thread::panicking()) {
            (self.tasks.on_panic)(role);
        }
        self.tasks.running.change(|running| *running -= 1);
    }
}

/// Locks a mutex and ignores poisoning: a panic is handled by stopping the node, not here.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    #[cfg(feature = "testing")]
    return simulated::lock_in_turns(mutex);
    #[cfg(not(feature = "testing"))]
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
