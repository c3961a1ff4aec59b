//! The disk thread, which runs writes and loads so that the event loop never waits for an fsync.
//!
//! All jobs go through one queue to one thread. With a pool, a write could overtake an earlier load, and
//! remove the entries that the load was meant to read.

use std::ops::RangeInclusive;
use std::sync::mpsc::{Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use quorate::durable::Record;
use quorate::id::LogId;

use crate::Fallible;
use crate::store::StoreError;

/// A load stops at this size. The machine asks again for the remaining entries.
const MAX_LOAD_BYTES: usize = 1 << 20;
/// A write that takes this long is reported, and again after each further interval.
const STALL_WARNING_INTERVAL: Duration = Duration::from_secs(5);

/// What the disk thread needs from a store with cells of type `V` and log entries of type `E`.
pub trait Storage<V, E>: Send + 'static {
    /// Applies `records` in order, and returns once they are fsynced.
    fn write(&mut self, records: &[Record<V, E>]) -> Result<(), StoreError>;

    /// Appends consecutive entries from the start of `range` to `entries`. The first entry is returned
    /// whatever its size, and further ones while the total is within `max_bytes`. After an error, `entries`
    /// has the entries before the one that failed.
    fn load(
        &self,
        log: LogId,
        range: RangeInclusive<u64>,
        max_bytes: usize,
        entries: &mut Vec<E>,
    ) -> Result<(), StoreError>;

    /// The space on the store's volume, if it is known.
    fn space(&self) -> Option<Space>;
}

/// The figures by which a replica rejects writes before its disk is full.
#[derive(Clone, Copy, Debug)]
pub struct Space {
    /// The size of the store.
    pub used_bytes: u64,
    /// By how much the store can still grow.
    pub free_bytes: u64,
}

enum Job<V, E> {
    Write(Vec<Record<V, E>>),
    Load(LogId, RangeInclusive<u64>),
    Measure,
}

/// The result of a job.
pub(crate) enum Completion<V, E> {
    /// The records go back to the node, which reuses their buffer.
    Written(Result<Vec<Record<V, E>>, StoreError>),
    Loaded {
        log: LogId,
        from: u64,
        entries: Vec<E>,
        result: Result<(), StoreError>,
    },
    Measured(Option<Space>),
}

/// The event loop's end of the disk thread. Dropping it waits until the thread has closed the store.
pub(crate) struct Disk<V, E> {
    /// The queue has no limit, because a job must not be dropped and the loop must not block. It stays short
    /// anyway: the node starts one write at a time, and a machine limits its own loads.
    jobs: Sender<Job<V, E>>,
    /// When to report the write that is in progress. `None` if there is no such write.
    warn_at: Option<Instant>,
    is_measuring: bool,
    /// Declared after `jobs`, because the thread exits only once that sender is dropped.
    _thread: JoinOnDrop,
}

impl<V: Send + 'static, E: Send + Sync + 'static> Disk<V, E> {
    /// Moves `store` to a new thread. `deliver` passes a completion to the loop, and returns false if the
    /// loop has stopped.
    pub(crate) fn start(
        mut store: impl Storage<V, E>,
        deliver: impl Fn(Completion<V, E>) -> bool + Send + 'static,
    ) -> Self {
        let (jobs, queued) = channel();
        let thread = thread::spawn(move || {
            for job in queued {
                if !deliver(run(&mut store, job)) {
                    return;
                }
            }
        });
        Self { jobs, warn_at: None, is_measuring: false, _thread: JoinOnDrop(Some(thread)) }
    }

    pub(crate) fn write(&mut self, records: Vec<Record<V, E>>) -> Fallible {
        self.warn_at = Some(Instant::now() + STALL_WARNING_INTERVAL);
        self.submit(Job::Write(records))
    }

    pub(crate) fn load(&self, log: LogId, range: RangeInclusive<u64>) -> Fallible {
        self.submit(Job::Load(log, range))
    }

    pub(crate) fn measure(&mut self) -> Fallible {
        // The node asks every second, so these jobs would pile up behind a write that hangs.
        if self.is_measuring {
            return Ok(());
        }
        self.is_measuring = true;
        self.submit(Job::Measure)
    }

    /// Must be called for each completion that the loop receives.
    pub(crate) const fn note_completed(&mut self, completion: &Completion<V, E>) {
        match completion {
            Completion::Written(_) => self.warn_at = None,
            Completion::Measured(_) => self.is_measuring = false,
            Completion::Loaded { .. } => {}
        }
    }

    /// Alerts the operator if a write hangs. The machine has no notice for that.
    pub(crate) fn warn_if_stalled(&mut self) {
        if self.time_until_warning() == Some(Duration::ZERO) {
            eprintln!("a write has taken more than {STALL_WARNING_INTERVAL:?}: check the disk");
            self.warn_at = Some(Instant::now() + STALL_WARNING_INTERVAL);
        }
    }

    /// How long the loop may wait before it calls `warn_if_stalled` again.
    pub(crate) fn time_until_warning(&self) -> Option<Duration> {
        self.warn_at.map(|at| at.saturating_duration_since(Instant::now()))
    }

    fn submit(&self, job: Job<V, E>) -> Fallible {
        self.jobs.send(job).map_err(|_| "the disk thread has panicked".into())
    }
}

fn run<V, E>(store: &mut impl Storage<V, E>, job: Job<V, E>) -> Completion<V, E> {
    match job {
        Job::Write(records) => Completion::Written(store.write(&records).map(|()| records)),
        Job::Load(log, range) => {
            let from = *range.start();
            let mut entries = Vec::new();
            let result = store.load(log, range, MAX_LOAD_BYTES, &mut entries);
            Completion::Loaded { log, from, entries, result }
        }
        Job::Measure => Completion::Measured(store.space()),
    }
}

struct JoinOnDrop(Option<JoinHandle<()>>);

impl Drop for JoinOnDrop {
    fn drop(&mut self) {
        if let Some(thread) = self.0.take() {
            let _ = thread.join();
        }
    }
}
