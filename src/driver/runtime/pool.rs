//! A pool of threads for users' blocking functions. The threads start on demand, and end when they are idle.
//!
//! Each kind of work has a pool of its own, so that one kind never waits behind another.

use core::panic::AssertUnwindSafe;
use core::time::Duration;
use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use super::monitor::{Channel, block_for};
use super::{ClockHold, Runtime, catch_unwind, lock, spawn_thread};

/// A thread exits after this long without a job.
const IDLE_MAX: Duration = Duration::from_secs(10);

type Job = (Box<dyn FnOnce() + Send>, ClockHold);

/// See the [module](self).
pub(crate) struct Pool {
    runtime: Runtime,
    name: String,
    max_threads: usize,
    queue: Mutex<Queue>,
}

#[derive(Default)]
struct Queue {
    jobs: VecDeque<Job>,
    threads: usize,
    /// The number of threads that are starting up or waiting for a job.
    idle: usize,
    /// One channel for each sleeping thread; pushing to it wakes that thread. A shared `Monitor` would wake
    /// all of them for each job.
    sleepers: Vec<Arc<Channel<()>>>,
    is_stopped: bool,
}

impl Pool {
    /// Creates a pool. Once `max_threads` are busy, further jobs queue up. The queue is unbounded, so the
    /// caller must limit the number of jobs.
    pub(crate) fn new(runtime: &Runtime, name: &str, max_threads: usize) -> Arc<Self> {
        Arc::new(Self {
            runtime: runtime.clone(),
            name: name.to_owned(),
            max_threads,
            queue: Mutex::default(),
        })
    }

    /// Runs `job`, and ignores its panic. If the pool has no thread and cannot create one, the job is dropped.
    pub(crate) fn run(self: &Arc<Self>, job: impl FnOnce() + Send + 'static) {
        self.run_boxed(Box::new(job));
    }

    fn run_boxed(self: &Arc<Self>, job: Box<dyn FnOnce() + Send>) {
        let hold = self.runtime.hold_clock();
        let mut queue = lock(&self.queue);
        queue.jobs.push_back((job, hold));
        self.staff(queue);
    }

    /// Runs `job` on a waiting thread, or else on a new one, even beyond `max_threads`. So it never waits for another job.
    ///
    /// # Errors
    /// The thread cannot be created. The job is then dropped.
    pub(super) fn run_at_once(self: &Arc<Self>, job: Box<dyn FnOnce() + Send>) -> io::Result<()> {
        let hold = self.runtime.hold_clock();
        let mut queue = lock(&self.queue);
        if let Some(sleeper) = queue.sleepers.pop() {
            queue.jobs.push_back((job, hold));
            drop(queue);
            sleeper.push((), 1);
            return Ok(());
        }
        drop(queue);
        let pool = Arc::clone(self);
        spawn_thread(self.name.clone(), move || {
            job();
            drop(hold);
            let mut queue = lock(&pool.queue);
            queue.idle += 1;
            queue.threads += 1;
            drop(queue);
            pool.work();
        })
    }

    /// Tells the threads to exit as soon as the queue is empty, instead of waiting for more jobs.
    pub(crate) fn stop(&self) {
        let mut queue = lock(&self.queue);
        queue.is_stopped = true;
        queue.sleepers.drain(..).for_each(|sleeper| sleeper.push((), 1));
    }

    /// Wakes or starts one thread for the first queued job, within `max_threads`. That thread calls this
    /// again before it runs its job. So below the limit no job waits for another to finish, yet a burst of
    /// short jobs starts only a few threads.
    fn staff(self: &Arc<Self>, mut queue: MutexGuard<'_, Queue>) {
        if queue.jobs.is_empty() {
            return;
        }
        if queue.idle > 0 {
            let sleeper = queue.sleepers.pop();
            drop(queue);
            if let Some(sleeper) = sleeper {
                sleeper.push((), 1);
            }
            return;
        }
        if queue.threads >= self.max_threads {
            return;
        }
        queue.idle += 1;
        queue.threads += 1;
        drop(queue);
        let pool = Arc::clone(self);
        if let Err(error) = spawn_thread(self.name.clone(), move || pool.work()) {
            event!(warn, "no thread for {}: {error}", self.name);
            let mut queue = lock(&self.queue);
            queue.idle -= 1;
            queue.threads -= 1;
            // If other threads exist, one of them will run the queued jobs later. If there are none, the jobs
            // would wait for ever, so drop them, after releasing the lock.
            let _dropped_after_the_guard = (queue.threads == 0).then(|| core::mem::take(&mut queue.jobs));
            drop(queue);
        }
    }

    /// Waits until there is a job, the pool stops, or this thread has been idle for too long.
    fn wait_for_job<'a>(
        &'a self,
        mut queue: MutexGuard<'a, Queue>,
        sleeper: &mut Arc<Channel<()>>,
    ) -> MutexGuard<'a, Queue> {
        while queue.jobs.is_empty() && !queue.is_stopped {
            queue.sleepers.push(Arc::clone(sleeper));
            drop(queue);
            let was_woken = block_for(IDLE_MAX, sleeper.pop()).is_some();
            queue = lock(&self.queue);
            if !was_woken {
                queue.sleepers.retain(|other| !Arc::ptr_eq(other, sleeper));
                // We timed out, but someone may already have taken our channel from `sleepers` and be about
                // to signal it. Use a fresh channel, so that this stale signal cannot end a later wait.
                *sleeper = Arc::new(Channel::new());
                break;
            }
        }
        queue
    }

    fn work(self: Arc<Self>) {
        let mut sleeper = Arc::new(Channel::new());
        let mut queue = lock(&self.queue);
        loop {
            queue = self.wait_for_job(queue, &mut sleeper);
            queue.idle -= 1;
            let Some((job, hold)) = queue.jobs.pop_front() else {
                queue.threads -= 1;
                return;
            };
            self.staff(queue);
            // Ignore a panic, so that the thread survives. A job that owes its caller a reply sends it from a
            // destructor while it unwinds.
            let _ = catch_unwind(AssertUnwindSafe(job));
            drop(hold);
            #[cfg(feature = "testing")]
            super::simulated::unwind_if_killed();
            queue = lock(&self.queue);
            queue.idle += 1;
        }
    }
}
