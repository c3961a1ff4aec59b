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

/// A thread ends after this time without a job.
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
    /// The threads that are starting or waiting.
    idle: usize,
    /// An item in one of these wakes one waiting thread. A shared `Monitor` would wake all of them for each job.
    sleepers: Vec<Arc<Channel<()>>>,
    is_stopped: bool,
}

impl Pool {
    /// At `max_threads`, jobs wait for a thread. The caller bounds their number.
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

    /// Lets each thread end once the queue is empty.
    pub(crate) fn stop(&self) {
        let mut queue = lock(&self.queue);
        queue.is_stopped = true;
        queue.sleepers.drain(..).for_each(|sleeper| sleeper.push((), 1));
    }

    /// Provides a thread for the first job. That thread does the same for the next one, so no job waits for another to finish, and
    /// a burst of short jobs starts few threads.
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
            // The jobs wait for a busy thread. Without one, they would wait for ever.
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
                // A wake-up may be on its way, and must not end a later wait.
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
            // A job that panics has replied while it unwound.
            let _ = catch_unwind(AssertUnwindSafe(job));
            drop(hold);
            #[cfg(feature = "testing")]
            super::simulated::unwind_if_killed();
            queue = lock(&self.queue);
            queue.idle += 1;
        }
    }
}
