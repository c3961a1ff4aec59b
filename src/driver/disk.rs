//! The disk thread: writes batches and reads log ranges, while the machine continues to run.

use core::time::Duration;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use super::error::NodeError;
use super::gauge::{self, Gauge};
use super::inbox::{Calls, Inbox, Loaded, Stop};
use super::metrics::Counters;
use super::monitor::{Channel, block_for};
use super::runtime::{ClockHold, Stopwatch};
use super::store::{Store, StoreError};
use crate::durable::Record;
use crate::id::LogId;
use crate::machine::Machine;

/// A job for the disk thread. Jobs run in order.
pub(super) enum Job<V, E> {
    /// Make these records durable.
    Write(Vec<Record<V, E>>),
    /// Read a range of a log.
    Load { log: LogId, from: u64, upto: u64 },
}

/// The queue of the disk thread. A paused clock stands still while a job waits or runs.
pub(super) type Jobs<V, E> = Channel<(Job<V, E>, ClockHold)>;

/// Runs jobs until the event loop closes the channel. If the store fails, stops the node and never uses the store
/// again.
pub(super) fn work<Mc: Machine, S: Store<Mc::Cell, Mc::Entry>>(
    mut store: S,
    jobs: &Jobs<Mc::Cell, Mc::Entry>,
    inbox: &Arc<Inbox<Mc>>,
    counters: &Counters,
    load_bytes: usize,
    mut gauge: Option<Gauge>,
) {
    let result = catch_unwind(AssertUnwindSafe(move || {
        let patience = if gauge.is_some() { gauge::INTERVAL } else { Duration::MAX };
        loop {
            match block_for(patience, jobs.pop()) {
                Some(Some((job, _hold))) => {
                    carry_out(&mut store, job, inbox, counters, load_bytes, &mut gauge)?;
                }
                None => gauge.iter_mut().for_each(|gauge| gauge.measure(&store)),
                Some(None) => return Ok(()),
            }
        }
    }));
    match result {
        Ok(Ok(())) => {}
        Ok(Err(error)) => inbox.stop(Stop::Failed(NodeError::Store(error))),
        Err(_) => inbox.stop(Stop::Failed(NodeError::Panicked("disk"))),
    }
}

fn carry_out<Mc: Machine, S: Store<Mc::Cell, Mc::Entry>>(
    store: &mut S,
    job: Job<Mc::Cell, Mc::Entry>,
    inbox: &Inbox<Mc>,
    counters: &Counters,
    load_bytes: usize,
    gauge: &mut Option<Gauge>,
) -> Result<(), StoreError> {
    match job {
        Job::Write(mut records) => {
            let started = Stopwatch::start();
            store.write(&records)?;
            event!(trace, "{} records written in {:?}", records.len(), started.elapsed());
            #[cfg(feature = "driver-metrics")]
            counters.batch_seconds.record(started.elapsed());
            counters.batches.increment();
            counters.records.add(records.len());
            records.clear();
            // First, so that the machine knows the space before it writes more.
            gauge.iter_mut().for_each(|gauge| gauge.measure(store));
            let mut calls = Calls::new();
            inbox.push_written(records, &mut calls);
            inbox.agenda.call(&calls);
        }
        Job::Load { log, from, upto } => {
            let mut entries = Vec::new();
            store.load(log, from..=upto, load_bytes, &mut entries)?;
            counters.loads.increment();
            inbox.push_loaded(Loaded { log, from, entries });
        }
    }
    Ok(())
}
