//! The work that a node asks of its store, and the results that confirm it.
//!
//! A node has at most one job out, so loads and writes cannot overtake each other. The job carries the
//! node's [`Turn`], which returns with its result. Only the `finish` of a job can build that result.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::ops::RangeInclusive;
use core::time::Duration;

use super::{BlockingStore, DiskSpace};
use crate::durable::{Identity, Record};
use crate::id::LogId;

/// The most bytes of entries that [`StoreJob::run`] reads for one load.
const LOAD_BYTES: usize = 1 << 20;

/// The right to use the store, which one node lends to one job at a time.
///
/// It identifies the node by an allocation and not by a number. A program that recovers a node within the
/// same process may reuse the seed, and a late result for the old node must not confirm a write of the new one.
#[derive(Debug)]
pub(super) struct Turn(pub(super) Arc<()>);

/// Work for the store of a node. Carry it out, and pass the result to the node's `done`.
///
/// If your loop or a thread can wait for the store, call [`run`](Self::run). If your store is asynchronous, as
/// io_uring, flash memory and IndexedDB are, match on the job, start what it asks for, and call its `finish`
/// later. The node continues meanwhile, and gathers the next batch.
///
/// ```
/// use quorate::durable::{Identity, Record};
/// use quorate::id::LogId;
/// use quorate::node::{DiskSpace, JobDone, StoreJob};
/// # struct Flash;
/// # struct Error;
/// # impl Flash {
/// #     async fn write(&mut self, _: &[Record<u8, u8>]) -> Result<DiskSpace, Error> { Ok(self.space().await) }
/// #     async fn load(&self, _: LogId, _: std::ops::RangeInclusive<u64>) -> Result<Vec<u8>, Error> { Ok(vec![]) }
/// #     async fn set_owner(&mut self, _: Identity) -> Result<(), Error> { Ok(()) }
/// #     async fn space(&self) -> DiskSpace { DiskSpace::UNKNOWN }
/// # }
///
/// async fn carry_out(job: StoreJob<u8, u8>, flash: &mut Flash) -> Result<JobDone<u8, u8>, Error> {
///     match job {
///         StoreJob::Write(job) => {
///             let result = flash.write(job.records()).await;
///             job.finish(result)
///         }
///         StoreJob::Load(job) => {
///             let entries = flash.load(job.log(), job.range()).await?;
///             Ok(job.finish(entries))
///         }
///         StoreJob::Claim(job) => {
///             let result = flash.set_owner(job.owner()).await;
///             job.finish(result)
///         }
///         StoreJob::Measure(job) => Ok(job.finish(flash.space().await)),
///     }
/// }
/// ```
#[derive(Debug)]
#[must_use = "the node cannot use its store again until this job is done"]
#[allow(clippy::exhaustive_enums, reason = "a store that skipped a job would stall its node")]
pub enum StoreJob<V, E> {
    /// Make a batch of records durable.
    Write(WriteJob<V, E>),
    /// Read entries of a log.
    Load(LoadJob),
    /// Record which node owns the store. It precedes the first write to a store without an owner.
    Claim(ClaimJob),
    /// Report the size of the store. Only a machine with a [quota](crate::machine::Machine::space_request) asks, after a
    /// second without a write.
    Measure(MeasureJob),
}

impl<V, E> StoreJob<V, E> {
    /// Carries out the job on `store`, and blocks meanwhile.
    ///
    /// # Errors
    /// A write has failed, or a load without which the machine cannot continue. The node then never uses its store again. Drop
    /// both, and recover from the disk.
    pub fn run<S: BlockingStore<V, E> + ?Sized>(self, store: &mut S) -> Result<JobDone<V, E>, S::Error> {
        match self {
            Self::Write(job) => {
                store.persist(job.records())?;
                let space = if job.needs_space { store.space() } else { DiskSpace::UNKNOWN };
                job.finish(Ok(space))
            }
            Self::Load(job) => {
                let mut entries = Vec::new();
                match store.fetch(job.log, job.range(), LOAD_BYTES, &mut entries) {
                    Ok(()) => Ok(job.finish(entries)),
                    Err(error) => {
                        let finding = S::corruption(&error);
                        finding.and_then(|finding| job.finish_corrupt(entries, finding)).ok_or(error)
                    }
                }
            }
            Self::Claim(job) => {
                let result = store.set_owner(job.owner);
                job.finish(result)
            }
            Self::Measure(job) => Ok(job.finish(store.space())),
        }
    }
}

/// A batch of records to make durable. See [`StoreJob`].
#[derive(Debug)]
pub struct WriteJob<V, E> {
    pub(super) turn: Turn,
    pub(super) records: Vec<Record<V, E>>,
    /// Whether the machine has a quota. Otherwise `StoreJob::run` saves the system call that measures the disk.
    pub(super) needs_space: bool,
}

impl<V, E> WriteJob<V, E> {
    /// The records. They may become durable together or one by one, but never a later one before an earlier one.
    #[must_use]
    pub fn records(&self) -> &[Record<V, E>] {
        &self.records
    }

    /// Ends the job with the result of the write *and of its fsync*, which has the size of the store after the write.
    ///
    /// # Errors
    /// The error in `synced`. The batch cannot be retried, because a second fsync can succeed although the data was lost. Drop
    /// the node, and recover from the disk.
    pub fn finish<X>(mut self, synced: Result<DiskSpace, X>) -> Result<JobDone<V, E>, X> {
        let space = synced?;
        self.records.clear();
        Ok(JobDone { turn: self.turn, outcome: JobOutcome::Written { buffer: self.records, space } })
    }
}

/// A range of a log to read. See [`StoreJob`].
#[derive(Debug)]
pub struct LoadJob {
    pub(super) turn: Turn,
    pub(super) log: LogId,
    pub(super) from: u64,
    pub(super) upto: u64,
    /// Whether the machine can continue without the entry of a log at an index.
    pub(super) tolerates: fn(LogId, u64) -> bool,
}

impl LoadJob {
    /// The log to read.
    #[must_use]
    pub const fn log(&self) -> LogId {
        self.log
    }

    /// The indices of the entries that the machine wants.
    #[must_use]
    pub const fn range(&self) -> RangeInclusive<u64> {
        self.from..=self.upto
    }

    /// Ends the job with consecutive entries from the start of the range. The store may stop early, but returns none only if the
    /// first entry does not exist.
    pub fn finish<V, E>(self, entries: Vec<E>) -> JobDone<V, E> {
        self.end(entries, None)
    }

    /// Ends the job with the entries before a corrupt one. `finding` describes the corruption for an operator. A replica then
    /// replaces the entry with a new snapshot.
    ///
    /// `None` if the machine cannot continue without the entry. Drop the node then.
    #[must_use]
    pub fn finish_corrupt<V, E>(self, entries: Vec<E>, finding: String) -> Option<JobDone<V, E>> {
        let index = self.from.saturating_add(entries.len() as u64);
        (self.tolerates)(self.log, index).then(|| self.end(entries, Some((index, finding))))
    }

    fn end<V, E>(self, mut entries: Vec<E>, corrupt: Option<(u64, String)>) -> JobDone<V, E> {
        entries.truncate(self.range().size_hint().0);
        let Self { turn, log, from, .. } = self;
        JobDone { turn, outcome: JobOutcome::Loaded { log, from, entries, corrupt } }
    }
}

/// An owner to record. See [`StoreJob`].
#[derive(Debug)]
pub struct ClaimJob {
    pub(super) turn: Turn,
    pub(super) owner: Identity,
}

impl ClaimJob {
    /// What [`OwnedState::owner`](crate::durable::OwnedState::owner) must return from now on.
    #[must_use]
    pub const fn owner(&self) -> Identity {
        self.owner
    }

    /// Ends the job with the result of making the owner durable.
    ///
    /// # Errors
    /// The error in `synced`. Drop the node then.
    pub fn finish<V, E, X>(self, synced: Result<(), X>) -> Result<JobDone<V, E>, X> {
        synced.map(|()| JobDone { turn: self.turn, outcome: JobOutcome::Claimed })
    }
}

/// A request for the size of the store. See [`StoreJob`].
#[derive(Debug)]
pub struct MeasureJob {
    pub(super) turn: Turn,
}

impl MeasureJob {
    /// Ends the job.
    pub fn finish<V, E>(self, space: DiskSpace) -> JobDone<V, E> {
        JobDone { turn: self.turn, outcome: JobOutcome::Measured(space) }
    }
}

/// The proof that a [`StoreJob`] has succeeded. Pass it to the `done` of the node that issued the job. Any other node ignores it.
#[derive(Debug)]
#[must_use = "the node cannot use its store again until it receives this"]
pub struct JobDone<V, E> {
    pub(super) turn: Turn,
    pub(super) outcome: JobOutcome<V, E>,
}

#[derive(Debug)]
pub(super) enum JobOutcome<V, E> {
    /// `buffer` is the emptied buffer of the records, which the node reuses.
    Written {
        buffer: Vec<Record<V, E>>,
        space: DiskSpace,
    },
    /// `corrupt` has the index and the description of a corrupt entry that follows `entries`.
    Loaded {
        log: LogId,
        from: u64,
        entries: Vec<E>,
        corrupt: Option<(u64, String)>,
    },
    Claimed,
    Measured(DiskSpace),
}

/// A fault of the store that an operator should know about. The node continues.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StoreWarning {
    /// A load has found a corrupt entry, which the machine replaces.
    Corrupt {
        /// The log.
        log: LogId,
        /// The index of the entry.
        index: u64,
        /// The store's description of the corruption.
        finding: String,
    },
    /// A job has not come back. The warning repeats while that lasts.
    Overdue {
        /// How long the job has been out.
        waited: Duration,
    },
}

impl fmt::Display for StoreWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Corrupt { log, index, finding } => write!(
                f,
                "entry {index} of {log} is corrupt: {finding}. Check the device, and replace this node if the warning repeats"
            ),
            Self::Overdue { waited } => write!(
                f,
                "a job of the store has been out for {} s: check the device, and that the loop passes each result to `done`",
                waited.as_secs()
            ),
        }
    }
}
