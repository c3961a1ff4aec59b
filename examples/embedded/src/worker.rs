//! A thread for work that blocks, so that the event loop never waits for a disk.

use std::sync::mpsc::{Sender, channel};
use std::thread::{self, JoinHandle};

/// Runs jobs of the type `J` in order. Dropping it waits until all of them have run.
#[derive(Debug)]
pub struct Worker<J> {
    /// The queue has no limit, because a job must not be dropped and the loop must not block. It stays short
    /// anyway: the node waits for the result of a job before it issues the next one of that kind.
    jobs: Option<Sender<J>>,
    thread: Option<JoinHandle<()>>,
}

impl<J: Send + 'static> Worker<J> {
    /// Starts a thread that calls `run` for each job.
    pub fn start(run: impl FnMut(J) + Send + 'static) -> Self {
        let (jobs, queued) = channel();
        let thread = thread::spawn(move || queued.into_iter().for_each(run));
        Self { jobs: Some(jobs), thread: Some(thread) }
    }

    /// Queues a job. Fails if the thread has panicked.
    pub fn submit(&self, job: J) -> crate::Fallible {
        self.jobs.as_ref().and_then(|jobs| jobs.send(job).ok()).ok_or_else(|| "a worker has panicked".into())
    }
}

impl<J> Drop for Worker<J> {
    fn drop(&mut self) {
        // The thread exits once its queue has no sender.
        self.jobs = None;
        let _ = self.thread.take().map(JoinHandle::join);
    }
}
