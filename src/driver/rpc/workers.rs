//! The threads of handlers. They start on demand and are reused. The machine's `max_running` bounds their number.

use core::pin::Pin;
use core::time::Duration;
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;

use crate::driver::lock;
use crate::driver::monitor::block_on;

/// A thread ends after this time without a task.
const IDLE_MAX: Duration = Duration::from_secs(10);

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A `Monitor` would wake all idle threads for each task.
#[derive(Default)]
pub(super) struct Workers {
    queue: Mutex<Queue>,
    has_task: Condvar,
}

#[derive(Default)]
struct Queue {
    tasks: VecDeque<Task>,
    /// The threads that are starting or waiting.
    idle: usize,
    is_stopped: bool,
}

impl Workers {
    pub(super) fn run(self: &Arc<Self>, task: Task) {
        let mut queue = lock(&self.queue);
        queue.tasks.push_back(task);
        self.staff(queue);
    }

    /// Lets each thread end once the queue is empty.
    pub(super) fn stop(&self) {
        lock(&self.queue).is_stopped = true;
        self.has_task.notify_all();
    }

    /// Provides a thread for the first task. That thread does the same for the next one, so no task waits for another to finish, and
    /// a burst of short tasks starts few threads.
    fn staff(self: &Arc<Self>, mut queue: MutexGuard<'_, Queue>) {
        if queue.tasks.is_empty() {
            return;
        }
        if queue.idle > 0 {
            drop(queue);
            return self.has_task.notify_one();
        }
        queue.idle += 1;
        drop(queue);
        let workers = Arc::clone(self);
        if let Err(error) = thread::Builder::new().name("rpc-handler".into()).spawn(move || workers.work()) {
            // The task waits for a busy thread, or for the next attempt. Its caller has a deadline.
            event!(warn, "no thread for a handler: {error}");
            lock(&self.queue).idle -= 1;
        }
    }

    fn work(self: Arc<Self>) {
        let mut queue = lock(&self.queue);
        loop {
            let is_idle = |queue: &mut Queue| queue.tasks.is_empty() && !queue.is_stopped;
            (queue, _) = self
                .has_task
                .wait_timeout_while(queue, IDLE_MAX, is_idle)
                .unwrap_or_else(PoisonError::into_inner);
            queue.idle -= 1;
            let Some(task) = queue.tasks.pop_front() else { return };
            self.staff(queue);
            // A task that panics has replied while it unwound.
            let _ = catch_unwind(AssertUnwindSafe(|| block_on(task)));
            queue = lock(&self.queue);
            queue.idle += 1;
        }
    }
}
