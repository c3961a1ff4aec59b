//! The two threads of a database: one changes it, and the other copies it. The event loop never waits for either.

use core::fmt::Display;
use core::mem::take;
use core::time::Duration;
use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use super::erased::StateError;
use super::runner::{JobRunner, no_room};
use crate::driver::event_loop::inbox::Inbox;
use crate::driver::runtime::monitor::{Channel, Monitor, block_on};
use crate::driver::runtime::{catch_unwind, lock, spawn_thread};
use crate::driver::service::Event;
use crate::driver::service::driven_replica::DrivenReplica;
use crate::driver::service::erased::Erased;
use crate::driver::service::router::{State, UNANSWERED};
use crate::id::NodeId;
use crate::internal::replicated::disk::{DiskMachine, Finished, Job, ToDiskMachine, with_request};
use crate::machine::{Context, Input, InputOf, Machine};
use crate::replicated::{Replica, Request};

/// A call of `checkpoint` for a follower is reported once it has lasted this long.
const SLOW_CHECKPOINT: Duration = Duration::from_secs(60);
/// The key of the event that reports a failed copy.
const COPY_KEY: &str = "copy";

/// The event loop's side of a state on disk: the core's machine, and the threads that carry out its jobs.
pub(in crate::driver::service) struct Attachment {
    pub(in crate::driver::service) machine: DiskMachine<Erased>,
    pub(in crate::driver::service) workers: Arc<Workers>,
}

impl Attachment {
    /// Passes the results of finished jobs to the machine, and then `input`.
    pub(in crate::driver::service) fn step(
        &mut self,
        input: InputOf<Replica<Erased>>,
        cx: &mut impl Context<DiskMachine<Erased>>,
    ) {
        let results = take(&mut *lock(&self.workers.results));
        for result in results {
            self.machine.step(Input::Request(ToDiskMachine::Finished(result)), cx);
        }
        if matches!(input, Input::Request(Request::DiskSpace { .. })) {
            self.machine.on_disk.set_backing_up(self.workers.runner.is_backing_up());
        }
        self.machine.step(with_request(input, ToDiskMachine::Replica), cx);
    }
}

/// A job, with the node that waits for it.
struct Order {
    job: Job,
    inbox: Arc<Inbox<DrivenReplica>>,
    state: Arc<State>,
}

/// What the threads share with the event loop and the handles.
pub(in crate::driver::service) struct Workers {
    pub(in crate::driver::service) runner: JobRunner,
    /// The job queues of the two threads. Each holds at most one job, besides a measurement.
    changes: Channel<Order>,
    copies: Channel<Order>,
    results: Mutex<Vec<Finished>>,
    /// Whether we have reported that the checkpoint in progress is slow.
    is_checkpoint_reported: AtomicBool,
    running: Monitor<usize>,
    failure: Mutex<Option<StateError>>,
}

impl Workers {
    /// Starts the threads. They end after [`close`](Self::close).
    pub(super) fn start(me: NodeId, runner: JobRunner) -> io::Result<Arc<Self>> {
        let workers = Arc::new(Self {
            runner,
            changes: Channel::new(),
            copies: Channel::new(),
            results: Mutex::default(),
            is_checkpoint_reported: AtomicBool::new(false),
            running: Monitor::default(),
            failure: Mutex::default(),
        });
        let spawned = workers.spawn(format!("{me}-apply"), Self::change);
        let spawned = spawned.and_then(|()| workers.spawn(format!("{me}-copy"), Self::copy));
        spawned.inspect_err(|_| workers.close()).map(|()| workers)
    }

    fn spawn(self: &Arc<Self>, name: String, work: fn(&Self)) -> io::Result<()> {
        let workers = Arc::clone(self);
        self.running.change(|running| *running += 1);
        let spawned = spawn_thread(name, move || {
            // `work` catches the application's panics in its jobs. But when the node has stopped, `work`
            // drops the application's database, whose destructor may panic too. There is no node left to fail
            // by then, so we ignore that panic. We catch it so that `running` is still decremented.
            let _ = catch_unwind(AssertUnwindSafe(|| work(&workers)));
            workers.running.change(|running| *running -= 1);
        });
        spawned.inspect_err(|_| self.running.change(|running| *running -= 1))
    }

    pub(in crate::driver::service) fn submit(
        &self,
        job: Job,
        inbox: &Arc<Inbox<DrivenReplica>>,
        state: &Arc<State>,
    ) {
        if let Job::ReportNoRoom { needed_bytes, free_bytes } = job {
            return report(state, no_room(needed_bytes, free_bytes));
        }
        let queue = if job.is_copying() { &self.copies } else { &self.changes };
        queue.push(Order { job, inbox: Arc::clone(inbox), state: Arc::clone(state) }, usize::MAX);
    }

    /// Tells both threads to exit. A running job finishes, but no other begins.
    pub(in crate::driver::service) fn close(&self) {
        self.runner.close();
        self.changes.close();
        self.copies.close();
    }

    /// Waits until the last call has returned, and the database is closed.
    pub(super) async fn ended(&self) {
        self.running.until(|running| (*running == 0).then_some(())).await;
    }

    /// Why a job has stopped the node.
    pub(in crate::driver::service) fn failure(&self) -> Option<StateError> {
        lock(&self.failure).clone()
    }

    /// Reports to the operator, once, that a checkpoint is taking long. We don't act on it: only an operator
    /// can tell slow from hung, and another leader would have to start from scratch.
    pub(in crate::driver::service) fn watch_checkpoint(&self, state: &State) {
        let is_slow = self.runner.checkpoint_busy_for().is_some_and(|time| time >= SLOW_CHECKPOINT);
        let was_reported = self.is_checkpoint_reported.swap(is_slow, Ordering::Relaxed);
        if is_slow && !was_reported {
            let remedy = "if it hangs, move the leadership, and then kill and start this node";
            report(state, format_args!("`checkpoint` has not returned for {SLOW_CHECKPOINT:?}: {remedy}"));
        }
    }

    /// The thread that changes the database.
    fn change(&self) {
        while let Some(Order { job, inbox, .. }) = block_on(self.next_order(&self.changes)) {
            let (result, error) = self.runner.run(job);
            // A job that `close` has overtaken fails too, but is not why the node has stopped.
            if let Some(error) = error.filter(|_| !self.runner.is_closed()) {
                *lock(&self.failure) = Some(error);
            }
            self.finish(result, &inbox);
        }
        self.runner.close_database();
    }

    /// The thread that copies the database for followers.
    fn copy(&self) {
        while let Some(Order { job, inbox, state }) = block_on(self.next_order(&self.copies)) {
            let (result, error) = self.runner.run(job);
            if let Some(error) = error {
                report(&state, error);
            }
            self.finish(result, &inbox);
        }
        self.runner.delete_copy();
    }

    async fn next_order(&self, queue: &Channel<Order>) -> Option<Order> {
        loop {
            let order = queue.pop().await?;
            if !self.runner.is_closed() {
                return Some(order);
            }
        }
    }

    fn finish(&self, result: Finished, inbox: &Inbox<DrivenReplica>) {
        lock(&self.results).push(result);
        // Send a dummy request to wake the event loop, since any step collects the results. If the queue is
        // full, a step will happen anyway.
        let _ = inbox.request(Request::Status { id: UNANSWERED });
    }
}

fn report(state: &State, problem: impl Display) {
    let description = format!("a follower waits for a copy of the state, but {problem}");
    state.report(Event::NeedsOperator { key: COPY_KEY.to_owned(), description });
}
