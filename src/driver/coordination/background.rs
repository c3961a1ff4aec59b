//! The one background task of a node. It runs the futures of watches, renewals and recipes, so that none of them needs a
//! thread, and it serves timers that work on any executor.

use core::mem::take;
use core::pin::Pin;
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Weak};
use std::task::Wake;
use std::time::Instant;

use crate::driver::Runtime;
use crate::driver::monitor::Monitor;
use crate::driver::runtime::Tasks;
use crate::time::Time;

type Job = Pin<Box<dyn Future<Output = ()> + Send>>;

pub(super) struct Background {
    started: Instant,
    queues: Monitor<Queues>,
}

#[derive(Default)]
struct Queues {
    spawned: Vec<(u64, Job)>,
    woken: BTreeSet<u64>,
    timers: BTreeMap<(Time, u64), Waker>,
    last_id: u64,
    is_stopped: bool,
}

impl Queues {
    const fn new_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn next_timer(&self) -> Option<Time> {
        self.timers.first_key_value().map(|((at, _), _)| *at)
    }
}

impl Background {
    pub(super) fn start(runtime: Runtime) -> io::Result<Arc<Self>> {
        let background = Arc::new(Self { started: Instant::now(), queues: Monitor::default() });
        let runner = Runner { background: Arc::clone(&background), jobs: BTreeMap::new() };
        Tasks::new(runtime.clone(), |_| {}).spawn(
            "quorate-keyspace".to_owned(),
            None,
            runner.run(runtime),
        )?;
        Ok(background)
    }

    pub(super) fn now(&self) -> Time {
        Time::ZERO.after(self.started.elapsed())
    }

    /// After a stop, the job is dropped at once.
    pub(super) fn spawn(&self, job: Job) {
        let _dropped_without_the_lock = self.queues.change(|queues| {
            if queues.is_stopped {
                return Some(job);
            }
            let id = queues.new_id();
            queues.spawned.push((id, job));
            None
        });
    }

    pub(super) fn stop(&self) {
        let timers = self.queues.change(|queues| {
            queues.is_stopped = true;
            take(&mut queues.timers)
        });
        timers.into_values().for_each(Waker::wake);
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.queues.read(|queues| queues.is_stopped)
    }

    pub(super) fn sleep_until(self: &Arc<Self>, at: Time) -> Sleep {
        Sleep { background: Arc::clone(self), at, id: None }
    }
}

/// The task. It stops the node's timers however it ends: by a stop, by a panic, or with its runtime.
struct Runner {
    background: Arc<Background>,
    jobs: BTreeMap<u64, (Job, Waker)>,
}

impl Runner {
    async fn run(mut self, runtime: Runtime) {
        let background = Arc::clone(&self.background);
        while !background.is_stopped() {
            let timer = background.queues.read(Queues::next_timer);
            let has_work = background.queues.until(|queues| {
                let is_earlier =
                    queues.next_timer().is_some_and(|next| timer.is_none_or(|timer| next < timer));
                let has_jobs = !queues.spawned.is_empty() || !queues.woken.is_empty();
                (has_jobs || is_earlier || queues.is_stopped).then_some(())
            });
            match timer {
                Some(at) => _ = runtime.timeout(at.since(background.now()), has_work).await,
                None => has_work.await,
            }
            self.fire_timers();
            self.poll_jobs();
            runtime.yield_if(|| background.queues.read(|queues| !queues.woken.is_empty())).await;
        }
    }

    fn fire_timers(&self) {
        let now = self.background.now();
        let due = self.background.queues.change(|queues| {
            let later = queues.timers.split_off(&(now, u64::MAX));
            core::mem::replace(&mut queues.timers, later)
        });
        due.into_values().for_each(Waker::wake);
    }

    fn poll_jobs(&mut self) {
        let (spawned, mut woken) =
            self.background.queues.change(|it| (take(&mut it.spawned), take(&mut it.woken)));
        for (id, job) in spawned {
            let waker = Arc::new(JobWaker { background: Arc::downgrade(&self.background), id });
            self.jobs.insert(id, (job, waker.into()));
            woken.insert(id);
        }
        for id in woken {
            let Some((job, waker)) = self.jobs.get_mut(&id) else { continue };
            if job.as_mut().poll(&mut Context::from_waker(waker)).is_ready() {
                self.jobs.remove(&id);
            }
        }
    }
}

impl Drop for Runner {
    fn drop(&mut self) {
        self.background.stop();
        drop(self.background.queues.change(|queues| take(&mut queues.spawned)));
    }
}

struct JobWaker {
    background: Weak<Background>,
    id: u64,
}

impl Wake for JobWaker {
    fn wake(self: Arc<Self>) {
        if let Some(background) = self.background.upgrade() {
            background.queues.change(|queues| queues.woken.insert(self.id));
        }
    }
}

/// Ends at its time, or when the node stops.
pub(super) struct Sleep {
    background: Arc<Background>,
    at: Time,
    id: Option<u64>,
}

impl Future for Sleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let Self { background, at, id } = self.get_mut();
        if at.since(background.now()) == Duration::ZERO {
            return Poll::Ready(());
        }
        // Wakers are code of the user, so they are cloned and dropped without the lock.
        let mut waker = Some(cx.waker().clone());
        background.queues.change(|queues| {
            let Some(new) = waker.take_if(|_| !queues.is_stopped) else { return Poll::Ready(()) };
            let id = *id.get_or_insert_with(|| queues.new_id());
            waker = queues.timers.insert((*at, id), new);
            Poll::Pending
        })
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        if let Some(id) = self.id {
            drop(self.background.queues.change(|queues| queues.timers.remove(&(self.at, id))));
        }
    }
}

/// Runs a function when it is dropped. A job uses it to end its waiters, even if it is never polled.
pub(super) struct OnDrop<F: FnMut()>(pub(super) F);

impl<F: FnMut()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}
