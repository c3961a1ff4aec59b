//! The disk thread of a host. It writes the batches of all groups as one *frame* with one fsync (group
//! commit), and reads log entries for them.
//!
//! Work arrives as `Order`s, which run in the order of their arrival. Each group has at most one batch in
//! flight, so no group can crowd out the others.

mod scrubbing;

use core::time::Duration;
use std::collections::VecDeque;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use self::scrubbing::HostStore;
use super::groups::Running;
use super::{Core, GroupError};
use crate::driver::adapter::reply::Promise;
use crate::driver::event_loop::disk::{EntryName, Job, Scrubber};
use crate::driver::event_loop::error::NodeError;
use crate::driver::event_loop::inbox::{Calls, Stop};
use crate::driver::runtime::{ClockHold, Stopwatch, catch_unwind, lock};
use crate::driver::store::wal_store::{GroupBatch, GroupState, GroupStore, Refusal};
use crate::driver::store::{StoreError, gauge};
use crate::id::GroupId;
use crate::internal::replicated::WriterCount;
use crate::node::{DiskSpace, LoadJob, WriteJob};
use crate::raft::{Cell, Entry};
use crate::replicated::Operation;

/// We stop adding orders to a frame once this many bytes have been gathered or read.
const FRAME_BYTES: usize = 4 << 20;

type GroupWrite = WriteJob<Cell, Entry<Operation>>;

pub(super) enum Order {
    Job(GroupId, Job<Cell, Entry<Operation>>),
    /// Create or remove a group.
    Change(GroupBatch, Caller<()>),
    Start(Box<dyn FnOnce(&GroupStore) + Send>),
    /// Keeps a paused test clock from advancing until the orders before this one are done.
    Hold(ClockHold),
    /// The event loop has dropped this group's replica, so the group will send no further orders.
    Close(GroupId),
    /// The event loop has ended, and all replicas have been dropped.
    End,
}

/// The reply channel of an order. If the order is dropped unanswered, because the host has stopped, the
/// caller gets `GroupError::Stopped`.
pub(super) struct Caller<T>(pub(super) Option<Promise<T, GroupError>>);

impl<T> Caller<T> {
    pub(super) fn answer(&mut self, result: Result<T, GroupError>) {
        if let Some(promise) = self.0.take() {
            promise.complete(result);
        }
    }
}

impl<T> Drop for Caller<T> {
    fn drop(&mut self) {
        self.answer(Err(GroupError::Stopped));
    }
}

/// Who waits for a batch.
enum Waiter {
    /// A running group, with the job that we finish once the batch is durable.
    Group(Running, GroupWrite),
    Caller(Caller<()>),
}

pub(super) struct DiskThread {
    store: GroupStore,
    scrubber: Scrubber,
    core: Arc<Core>,
    /// The next frame.
    batches: Vec<GroupBatch>,
    waiters: Vec<Waiter>,
    writer_count: WriterCount,
    surveyed: Stopwatch,
    /// The free space at the last measurement, and the size of the store then.
    free: Option<u64>,
    used: u64,
}

impl DiskThread {
    pub(super) fn new(mut store: GroupStore, core: Arc<Core>) -> Self {
        let free = store.free_bytes();
        core.budget.measure(&mut store, free);
        Self {
            used: store.used_bytes(),
            free,
            store,
            scrubber: Scrubber::new(Arc::clone(&core.network.counters), Arc::clone(&core.disk), &core.limits),
            core,
            batches: Vec::new(),
            waiters: Vec::new(),
            writer_count: WriterCount::new(free),
            surveyed: Stopwatch::start(),
        }
    }

    /// Runs until the host has stopped, and publishes the outcome.
    pub(super) fn run(mut self) {
        #[cfg(feature = "tracing")]
        let _span = tracing::info_span!("quorate", task = format!("{}-disk", self.core.site.me)).entered();
        let core = Arc::clone(&self.core);
        let mut queue = VecDeque::new();
        let served = catch_unwind(AssertUnwindSafe(|| self.serve(&mut queue)));
        let failure =
            served.map_or(Some(NodeError::Panicked("disk")), |served| served.err().map(NodeError::Store));
        let loop_handle = &core.loop_handle;
        if let Some(error) = failure {
            loop_handle.stop(Stop::Failed(error));
        }
        drop(self);
        core.is_store_closed.change(|is_closed| *is_closed = true);
        // After a failure, the event loop may still send orders. Discard them until it has ended.
        while !queue.drain(..).any(|order| matches!(order, Order::End)) {
            core.send_queue.receive(Duration::MAX, &mut queue);
        }
        core.send_queue.close();
        core.groups.close_notes();
        core.network.close();
        let stop = loop_handle.stopped().unwrap_or(Stop::Requested);
        let left: Vec<_> = core.groups.running().keys().copied().collect();
        for group in left {
            core.groups.get(group).inspect(|running| running.port.inbox.stop(stop.clone()));
            core.groups.finish(group);
        }
        // Flush the log before we publish the outcome, because the process may exit as soon as `join`
        // returns.
        crate::driver::runtime::log::LogQueue::flush_all();
        core.outcome.change(|outcome| {
            *outcome = Some(if let Stop::Failed(error) = stop { Err(error) } else { Ok(()) });
        });
        loop_handle.finish();
    }

    /// Carries out orders until [`Order::End`], which stays in `queue`. After an error the store is never used again.
    fn serve(&mut self, queue: &mut VecDeque<Order>) -> Result<(), StoreError> {
        let mut patience = Duration::ZERO;
        let mut until_scrub = Duration::ZERO;
        let disk = Arc::clone(&self.core.disk);
        loop {
            let wait = if queue.is_empty() { patience.min(until_scrub) } else { Duration::ZERO };
            let has_received = self.core.send_queue.receive(wait, queue);
            let _busy = disk.busy();
            if !has_received && queue.is_empty() {
                patience = if self.store.tidy()? { Duration::ZERO } else { gauge::INTERVAL };
            }
            let _hold = self.next_frame(queue)?;
            let mut store = HostStore { store: &mut self.store, groups: &self.core.groups };
            if matches!(queue.front(), Some(Order::End)) {
                return self.scrubber.close(&mut store);
            }
            until_scrub = self.scrubber.run(&mut store)?;
            if self.surveyed.elapsed() >= gauge::INTERVAL {
                self.survey();
            }
        }
    }

    /// Takes orders from `queue` until the frame is full, and writes the frame.
    ///
    /// Returns the guard of the last `Order::Hold` among them. In a test with a paused clock, time jumps
    /// ahead whenever the runtime is idle, unless such a guard exists. The caller keeps the guard until the
    /// scrubber has run too, because `Job::PrepareStop` leaves a check of the files to the scrubber.
    fn next_frame(&mut self, queue: &mut VecDeque<Order>) -> Result<Option<ClockHold>, StoreError> {
        let mut bytes = 0;
        let mut last_hold = None;
        while bytes < FRAME_BYTES
            && let Some(order) = queue.pop_front()
        {
            match order {
                Order::Job(group, Job::Write(job)) => bytes += self.gather(group, job),
                // We read immediately, ahead of the frame that we are gathering. That is safe, because a
                // group has only one job out, so none of its batches is in that frame.
                Order::Job(group, Job::Load(job)) => bytes += self.load(group, job),
                Order::Job(group, Job::PrepareStop(ticket)) => self.scrubber.delay_stop(Some(group), ticket),
                Order::Change(batch, reply) => {
                    self.batches.push(batch);
                    self.waiters.push(Waiter::Caller(reply));
                }
                Order::Hold(hold) => last_hold = Some(hold),
                Order::Start(start) => {
                    self.write()?;
                    start(&self.store);
                    // Start at most one group per round. Hundreds of starts in one round would take so long
                    // that the disk would be reported as hung.
                    break;
                }
                Order::Close(group) => {
                    self.write()?;
                    self.close(group);
                }
                Order::End => {
                    queue.push_front(order);
                    break;
                }
            }
        }
        self.write()?;
        Ok(last_hold)
    }

    /// Completes the stop of a group. After a clean stop, the group's outcome becomes an error if a file that
    /// it needs is still missing.
    fn close(&mut self, group: GroupId) {
        let store = HostStore { store: &mut self.store, groups: &self.core.groups };
        if let Some(running) = self.core.groups.get(group).filter(|it| it.port.drain.is_stopping())
            && let Err(error) = self.scrubber.close_group(&store, group)
        {
            fail(&running, error);
        }
        self.core.groups.finish(group);
    }

    /// Adds the records of a group to the frame, and returns their bytes.
    fn gather(&mut self, group: GroupId, job: GroupWrite) -> usize {
        let Some(running) = self.core.groups.get(group) else { return 0 };
        let batch = GroupBatch::write(group, job.records()).map_err(|error| fail(&running, error.into()));
        let Ok(batch) = batch else { return 0 };
        if let Some(sharers) = self.writer_count.on_batch(group) {
            running.share.sharers.store(sharers, Ordering::Relaxed);
        }
        let bytes = batch.bytes();
        self.batches.push(batch);
        self.waiters.push(Waiter::Group(running, job));
        bytes
    }

    /// Reads entries for a group. Returns a fixed cost in bytes, which counts towards `FRAME_BYTES` so that
    /// many reads cannot delay a frame for long.
    fn load(&mut self, group: GroupId, job: LoadJob) -> usize {
        let running = self.core.groups.get(group).filter(|_| self.store.state(group) == GroupState::Live);
        let Some(running) = running else { return 0 };
        let max_bytes = self.core.limits.load_bytes;
        let store = HostStore { store: &mut self.store, groups: &self.core.groups };
        let (from, upto) = job.range().into_inner();
        let first = EntryName { group: Some(group), log: job.log(), index: from };
        match self.scrubber.load(&store, first, |entries| store.load(first, upto, max_bytes, entries)) {
            Ok(entries) => running.port.inbox.push_loaded(job.finish(entries)),
            Err(error) => fail(&running, error),
        }
        self.core.network.counters.loads.increment();
        max_bytes.min(FRAME_BYTES / 16)
    }

    /// Makes the frame durable, and notifies its waiters.
    fn write(&mut self) -> Result<(), StoreError> {
        if self.batches.is_empty() {
            return Ok(());
        }
        let started = Stopwatch::start();
        let Core { network, loop_handle, groups, budget, .. } = &*self.core;
        let mut refusals = self.store.write(&self.batches)?;
        let time = started.elapsed();
        event!(trace, "{} batches written in {time:?}", self.batches.len());
        network.counters.on_batch(time);
        if self.store.used_bytes().abs_diff(self.used) >= gauge::STEP_BYTES {
            self.free = self.store.free_bytes();
            self.used = self.store.used_bytes();
            budget.measure(&mut self.store, self.free);
        }
        let mut calls = Calls::new();
        for (at, (batch, waiter)) in self.batches.drain(..).zip(self.waiters.drain(..)).enumerate() {
            let group = batch.group();
            let refusal =
                refusals.iter().position(|(refused, _)| *refused == at).map(|it| refusals.swap_remove(it).1);
            match (waiter, refusal) {
                (Waiter::Group(running, job), None) => {
                    network.counters.records.add(job.records().len());
                    // Update the disk space before we report the write as done, so that the group knows it
                    // before it writes more.
                    running.measure(&self.store, group, self.free);
                    budget.grant(group, &running, self.writer_count.writers());
                    let done = job.finish(Ok::<_, StoreError>(DiskSpace::UNKNOWN))?;
                    running.port.inbox.push_written(done, &mut calls);
                }
                (Waiter::Group(running, _), Some(Refusal::Invalid(error))) => fail(&running, error),
                // The store refused the batch because the group was removed. The removal has already stopped
                // the group, so nobody waits for an answer.
                (Waiter::Group(..), Some(_)) => {}
                (Waiter::Caller(mut caller), refusal) => {
                    if matches!(self.store.state(group), GroupState::Live) {
                        lock(&groups.stored).insert(group);
                    } else {
                        lock(&groups.stored).remove(&group);
                        groups.get(group).inspect(|running| running.port.inbox.stop(Stop::Requested));
                    }
                    caller.answer(refusal.map_or(Ok(()), |refusal| Err(GroupError::refused(refusal, group))));
                }
            }
        }
        loop_handle.call(&calls);
        Ok(())
    }

    /// Periodically updates each group's share of the disk and of the log cache, and whether its proposals
    /// are paced. See the core's `replicated/adapter/sharing.rs`.
    fn survey(&mut self) {
        let running = self.core.groups.running();
        self.surveyed = Stopwatch::start();
        self.free = self.store.free_bytes();
        self.used = self.store.used_bytes();
        let survey = self.writer_count.survey(running.len(), self.free);
        self.core.budget.measure(&mut self.store, self.free);
        for (group, it) in running.iter() {
            self.core.budget.grant(*group, it, self.writer_count.writers());
            it.share.sharers.store(survey.sharers(*group), Ordering::Relaxed);
            it.share.is_paced.store(survey.is_paced, Ordering::Relaxed);
            if survey.is_space_news {
                it.measure(&self.store, *group, self.free);
            }
        }
    }
}

/// Stops one group. The store remains usable for the others.
fn fail(running: &Running, error: StoreError) {
    running.port.inbox.stop(Stop::Failed(NodeError::Store(error)));
}
