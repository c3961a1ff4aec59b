//! The disk thread: writes batches, reads log ranges and scrubs the store, while the machine continues to run.

mod scrubber;
mod state;

use core::time::Duration;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use super::drain::Ticket;
use super::error::NodeError;
use super::inbox::{Calls, Inbox, Stop};
use crate::driver::runtime::limits::Limits;
use crate::driver::runtime::metrics::Counters;
use crate::driver::runtime::monitor::{Channel, block_for};
use crate::driver::runtime::{ClockHold, Stopwatch, catch_unwind};
use crate::driver::store::gauge::{self, Gauge};
use crate::driver::store::{ScrubStep, Store, StoreError};
use crate::id::GroupId;
use crate::machine::Machine;
use crate::node::{DiskSpace, LoadJob, WriteJob};

pub(in crate::driver) use scrubber::{Scrubbed, Scrubber};
pub use state::StoreDamage;
pub(in crate::driver) use state::{DiskState, EntryName};

/// A job for the disk thread. Jobs run in order.
pub(in crate::driver) enum Job<V, E> {
    /// Make these records durable.
    Write(WriteJob<V, E>),
    /// Read a range of a log.
    Load(LoadJob),
    /// A clean stop has begun. Hold this ticket, which delays the stop, until the machine has rewritten from
    /// memory the content of any store files that have gone missing.
    PrepareStop(Ticket),
}

/// The queue of the disk thread. Each job carries a `ClockHold`, which keeps a paused test clock from
/// advancing while the job waits or runs.
pub(super) type Jobs<V, E> = Channel<(Job<V, E>, ClockHold)>;

/// Runs jobs until the event loop closes the channel. If the store fails, stops the node and never uses the store
/// again.
pub(super) fn work<Mc: Machine, S: Store<Mc::Cell, Mc::Entry>>(
    store: S,
    jobs: &Jobs<Mc::Cell, Mc::Entry>,
    inbox: &Arc<Inbox<Mc>>,
    counters: &Arc<Counters>,
    state: &Arc<DiskState>,
    limits: &Limits,
    gauge: Option<Gauge>,
) {
    let worker = Worker { store, inbox, counters, limits, gauge };
    let result = catch_unwind(AssertUnwindSafe(move || worker.run(jobs, state)));
    match result {
        Ok(Ok(())) => {}
        Ok(Err(error)) => inbox.stop(Stop::Failed(NodeError::Store(error))),
        Err(_) => inbox.stop(Stop::Failed(NodeError::Panicked("disk"))),
    }
}

struct Worker<'a, Mc: Machine, S> {
    store: S,
    inbox: &'a Inbox<Mc>,
    counters: &'a Arc<Counters>,
    limits: &'a Limits,
    gauge: Option<Gauge>,
}

impl<Mc: Machine, S: Store<Mc::Cell, Mc::Entry>> Worker<'_, Mc, S> {
    fn run(mut self, jobs: &Jobs<Mc::Cell, Mc::Entry>, state: &Arc<DiskState>) -> Result<(), StoreError> {
        let counters = self.counters;
        let mut scrubber = Scrubber::new(Arc::clone(counters), Arc::clone(state), self.limits);
        let patience = if self.gauge.is_some() { gauge::INTERVAL } else { Duration::MAX };
        let mut until_scrub = scrubber.run(&mut self)?;
        loop {
            let job = block_for(patience.min(until_scrub), jobs.pop());
            let _busy = state.busy();
            match job {
                Some(Some((job, _hold))) => self.carry_out(job, &mut scrubber)?,
                None => self.measure(),
                Some(None) => return scrubber.close(&mut self),
            }
            until_scrub = scrubber.run(&mut self)?;
        }
    }

    fn carry_out(
        &mut self,
        job: Job<Mc::Cell, Mc::Entry>,
        scrubber: &mut Scrubber,
    ) -> Result<(), StoreError> {
        match job {
            Job::Write(job) => {
                let started = Stopwatch::start();
                let written = self.store.write(job.records());
                let time = started.elapsed();
                let records = job.records().len();
                // The gauge reports the disk space, and measures it less often than after each write.
                let done = job.finish(written.map(|()| DiskSpace::UNKNOWN))?;
                event!(trace, "{records} records written in {time:?}");
                self.counters.on_batch(time);
                self.counters.records.add(records);
                // Measure the disk before we report the write as done, so that the machine knows the
                // remaining space before it writes more.
                self.measure();
                let mut calls = Calls::new();
                self.inbox.push_written(done, &mut calls);
                self.inbox.loop_handle.call(&calls);
            }
            Job::Load(job) => {
                let first = EntryName { group: None, log: job.log(), index: *job.range().start() };
                let read = |entries: &mut _| {
                    self.store.load(job.log(), job.range(), self.limits.load_bytes, entries)
                };
                let entries = scrubber.load(self, first, read)?;
                self.counters.loads.increment();
                self.inbox.push_loaded(job.finish(entries));
            }
            Job::PrepareStop(ticket) => scrubber.delay_stop(None, ticket),
        }
        Ok(())
    }

    fn measure(&mut self) {
        if let Some(gauge) = &mut self.gauge {
            gauge.measure(&self.store);
        }
    }
}

impl<Mc: Machine, S: Store<Mc::Cell, Mc::Entry>> Scrubbed for Worker<'_, Mc, S> {
    fn scrub(&mut self) -> Result<Option<(ScrubStep, Option<GroupId>)>, StoreError> {
        Ok(self.store.scrub()?.map(|step| (step, None)))
    }

    fn check_files(&mut self, limit: usize) -> Result<Vec<(ScrubStep, Option<GroupId>)>, StoreError> {
        Ok(self.store.check_files(limit)?.into_iter().map(|step| (step, None)).collect())
    }

    fn probe(&self, EntryName { log, index, .. }: EntryName) -> Result<(), StoreError> {
        // Read a range, as we would for a peer. Reading the entry alone can succeed next to a bad sector
        // although a range read fails, and we would then wrongly take the damage as gone.
        let mut entries = Vec::new();
        let loaded =
            self.store.load(log, index..=index.saturating_add(1), self.limits.load_bytes, &mut entries);
        if entries.is_empty() { loaded } else { Ok(()) }
    }

    fn tolerates(&self, entry: EntryName) -> bool {
        Mc::damage_request(entry.log, entry.index).is_some()
    }

    fn report(&self, entry: EntryName) {
        if let Some(request) = Mc::damage_request(entry.log, entry.index) {
            let _ = self.inbox.request(request);
        }
    }
}
