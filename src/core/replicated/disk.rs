//! A state on disk: a replica whose commands are applied by a database, on other threads. This module makes
//! the decisions, and the driver or an application's own event loop carries them out.
//!
//! In each transaction, the database also stores a [`Stamp`], which names the last log entry in its data.
//! Sessions are not in the database, but in Raft's snapshot. There are two kinds of snapshots. A *marker* has
//! only the sessions, and lets us compact the log because the database has the rest. A *copy* also has the
//! files of the database, and is made only for a follower that needs a snapshot.
//!
//! The replica is an ordinary one, whose state machine is [`Echo`]. [`OnDisk`] stands between its Raft node
//! and that state machine. It passes committed entries to the database first, and then to the replica, with
//! each command replaced by its response. So sessions, forwarding and reads work as for a state in memory,
//! and see an entry only once the database has applied it.
//!
//! All work on the database is a [`Job`]. Two workers carry out jobs, one at a time each: one changes the
//! database, and the other copies it.
//!
//! # Invariants
//! - The stamp never decreases while the node runs, and is never behind the replica's applied entry.
//! - The durable stamp is never behind a marker. Otherwise a crash would lose entries that the log no longer
//!   has.
//! - A marker is never sent to a follower, because it lacks the data.
#![allow(missing_docs, reason = "only the driver and the models use these items")]

// | file | concern |
// |---|---|
// | `disk/machine.rs` | the replica and its `OnDisk` as one machine; results of an earlier run |
// | `disk/job.rs` | the work of the database, and its results |
// | `disk/stamp.rs` | the stamp, and whether a state may continue after a snapshot |
// | `disk/echo.rs` | the state of the replica: a response in place of each command |
// | `disk/planner.rs` | which commands of the committed entries run |
// | `disk/applying.rs` | batches go to the database, and their responses to the replica |
// | `disk/admission.rs` | reads wait until the state is known to belong to the log |
// | `disk/contents.rs` | the parts of markers and copies |
// | `disk/saving.rs` | when a marker or a copy is saved, and how |
// | `disk/loading.rs` | a snapshot is read, and a copy is installed |
// | `disk/external.rs` | what the rest of the replica knows about a state on disk |
// | `backup/disk.rs` | backups and recovery |

mod admission;
mod applying;
pub(super) mod contents;
mod echo;
mod external;
mod job;
mod loading;
pub(crate) mod machine;
pub(super) mod planner;
mod saving;
pub(super) mod stamp;

use alloc::collections::VecDeque;
use core::time::Duration;

use self::admission::Admission;
use self::loading::Loading;
use self::planner::{Plan, Planner};
use self::saving::Saver;
use super::application::Application;
use super::backlog::Backlog;
use super::digest::ResponseHash;
use super::health::{Condition, Progress};
use super::replica::EncoderOf;
use super::request::pending::IGNORED;
use super::sessions::Sessions;
use super::{Halt, Message, Operation, Replica, Request, Timer};
use crate::machine::{Context, Input, InputOf, Machine, Release};
use crate::raft::{self, Index, Notice};
use crate::time::Time;

pub use self::echo::{Echo, Response, typed_notice};
pub(super) use self::external::External;
pub use self::job::{EncodedBatch, FilePart, Job, JobResult};
pub use self::stamp::Stamp;

/// If a job takes longer than this, the node's health reports `Condition::Applying`.
const SLOW_JOB: Duration = Duration::from_secs(1);
/// A leader hands over once a job has lasted this long. Another node may have a faster disk.
const HANDOVER_AFTER: Duration = Duration::from_secs(60);

/// The companion of a [`Replica`] whose state is on disk. `S` is [`Echo`], or the driver's boxed form of it.
///
/// `DiskMachine` passes each input of the replica through [`step`](Self::step). After that, and after [`finish`](Self::finish), it
/// takes all jobs.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct OnDisk<S: Application, E = EncoderOf<S>> {
    /// The database's stamp as of its last finished job. `None` before its first batch.
    stamp: Option<Stamp>,
    /// The committed entries that are in no batch yet.
    queue: Backlog<Operation>,
    planner: Planner,
    /// See [`Plan::hash_responses`].
    recent_responses: Option<ResponseHash>,
    /// The job of the worker that changes the database.
    work: Option<Work>,
    loading: Loading<Sessions<S, S::Response>>,
    saver: Saver<E>,
    admission: Admission,
    /// The growth of the log since the last snapshot.
    log_bytes: u64,
    jobs: VecDeque<(Job, Release)>,
}

/// A job in progress at the worker that changes the database.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Work {
    /// `None` unless the job is a batch.
    plan: Option<Plan>,
    since: Time,
    has_handed_over: bool,
}

impl<S: Application> OnDisk<S> {
    /// Takes over a replica that has not been stepped. `stamp` is what the database has returned when it was opened, and
    /// `state_bytes` the size of its files.
    ///
    /// # Errors
    /// The state is that of another cluster, or of a later version.
    pub fn new(replica: &mut Replica<S>, stamp: Option<&[u8]>, state_bytes: u64) -> Result<Self, Halt> {
        let stamp = stamp.map(Stamp::decode).transpose()?;
        stamp.iter().try_for_each(|stamp| stamp.check_for(replica))?;
        replica.applier.external = Some(External::new(state_bytes).into());
        replica.applier.raft.set_on_disk();
        replica.applier.state.response_hash = None;
        Ok(Self {
            stamp,
            queue: Backlog::EMPTY,
            planner: Planner::after(&replica.applier.state, replica.applier.applied),
            recent_responses: Some(ResponseHash::EMPTY),
            work: None,
            loading: Loading::default(),
            saver: Saver::default(),
            admission: Admission::new(stamp, replica),
            log_bytes: 0,
            jobs: VecDeque::new(),
        })
    }

    /// Steps the replica, and continues the work on the database.
    pub fn step(
        &mut self,
        replica: &mut Replica<S>,
        input: InputOf<Replica<S>>,
        cx: &mut impl Context<Replica<S>>,
    ) {
        let is_start = matches!(input, Input::Start);
        let is_interval = matches!(input, Input::Timer(Timer::Clock));
        match input {
            Input::Message { from, message: Message::ChunkSaved } if from == replica.raft().id() => {
                self.saver.on_chunk_saved();
            }
            Input::Request(Request::DiskSpace { used_bytes, free_bytes }) => {
                let used_bytes = self.on_disk_space(replica, used_bytes, free_bytes);
                replica.step(Input::Request(Request::DiskSpace { used_bytes, free_bytes }), cx);
            }
            Input::Request(request) => {
                if let Some(request) = self.admission.hold(replica, request, cx) {
                    replica.step(Input::Request(request), cx);
                }
            }
            input => replica.step(input, cx),
        }
        if is_start && self.admission.needs_fence() {
            replica.catch_up(cx);
        }
        if is_interval && replica.halt.is_none() {
            self.on_interval(replica, cx);
        }
        self.settle(replica, cx);
    }

    /// Handles the result of a job.
    pub fn finish(&mut self, replica: &mut Replica<S>, result: JobResult, cx: &mut impl Context<Replica<S>>) {
        if replica.halt.is_some() {
            return;
        }
        let finished = match result {
            JobResult::Applied { responses, digest } => self.on_applied(replica, &responses, digest),
            JobResult::Synced => self.end_work().map(|_| self.saver.on_synced()),
            JobResult::Unpacked => self.end_work().map(drop),
            JobResult::Installed(stamp) => self.on_installed(stamp.as_deref()),
            JobResult::Measured => Ok(()),
            JobResult::Failed => Err(self.failure()),
            JobResult::Copied(_)
            | JobResult::CopyPart(_)
            | JobResult::CopyDeleted
            | JobResult::CopyFailed => {
                self.on_copy_result(replica, result, cx);
                Ok(())
            }
        };
        match finished {
            Ok(()) => replica.step(Input::Timer(Timer::Work), cx),
            Err(halt) => replica.stop(halt, cx),
        }
        self.settle(replica, cx);
    }

    /// The next job. With [`Release::AfterPersist`], it begins only once the records of all earlier steps are durable.
    pub fn take_job(&mut self) -> Option<(Job, Release)> {
        self.jobs.pop_front()
    }

    /// Reports the size of the database's files, for the quota and for the thresholds of snapshots.
    pub fn set_state_bytes(replica: &mut Replica<S>, bytes: u64) {
        if let Some(external) = &mut replica.applier.external {
            external.file_bytes = bytes;
        }
    }

    /// Reports how many of those bytes the database will reuse. A copy omits them, so the quota counts them once.
    pub fn set_reusable_bytes(replica: &mut Replica<S>, bytes: u64) {
        if let Some(external) = &mut replica.applier.external {
            external.reusable_bytes = bytes;
        }
    }

    /// Reports whether a backup has a checkpoint on the disk. The quota has reserved room for that.
    pub const fn set_backing_up(&mut self, is_backing_up: bool) {
        self.saver.is_backing_up = is_backing_up;
    }

    /// Refines the `condition` that the replica reports with what we know about the database: the progress of
    /// loading a snapshot, or a slow job.
    #[must_use]
    pub fn condition(&self, condition: Condition, now: Time) -> Condition {
        let busy_for = self.work.as_ref().map_or(Duration::ZERO, |work| now.since(work.since));
        match condition {
            Condition::Loading(all) => {
                Condition::Loading(Progress { done: self.loading.chunks_read(), ..all })
            }
            Condition::Ready | Condition::CatchingUp(_) if busy_for > SLOW_JOB => {
                Condition::Applying(busy_for)
            }
            condition => condition,
        }
    }

    /// Checks the invariants that need no view of the database.
    ///
    /// # Errors
    /// The violated invariant. It indicates a bug in this crate.
    pub fn check(&self, replica: &Replica<S>) -> Result<(), &'static str> {
        replica.check()?;
        if replica.halt.is_some() {
            return Ok(());
        }
        if replica.applied() > self.stamped_index() {
            return Err("the replica has applied an entry that the database lacks");
        }
        let delivered = self.planner.last.index.0.saturating_add(self.queue.len as u64);
        if !replica.raft().is_restoring() && delivered != replica.raft().applying().0 {
            return Err("entries that Raft has delivered are in no batch and in no queue");
        }
        Ok(())
    }

    /// Calls `advance` until nothing more can be done without a new input.
    fn settle(&mut self, replica: &mut Replica<S>, cx: &mut impl Context<Replica<S>>) {
        while replica.halt.is_none() {
            match self.advance(replica, cx) {
                // `Timer::Work` serves as an empty input here. It lets the replica process Raft's new
                // notices, and the entries that we have given it.
                Ok(true) => replica.step(Input::Timer(Timer::Work), cx),
                Ok(false) => return,
                Err(halt) => replica.stop(halt, cx),
            }
        }
        // The replica has halted, so drop the jobs that have not been handed out yet.
        self.jobs.clear();
    }

    /// Handles Raft's notices, and starts the next piece of work. Returns whether the replica has anything
    /// new to process.
    fn advance(&mut self, replica: &mut Replica<S>, cx: &mut impl Context<Replica<S>>) -> Result<bool, Halt> {
        while let Some(notice) = replica.applier.external.as_mut().and_then(|it| it.notices.pop_front()) {
            self.on_notice(replica, notice, cx)?;
        }
        // The replica sees responses in place of commands, so its own count of the log's size is wrong.
        // Overwrite it with ours.
        replica.applier.log_bytes = self.log_bytes;
        // Try snapshots before the next batch. They can begin only between two batches, so steady writes
        // would otherwise starve them.
        Ok(self.admission.release(replica, self.stamp)?
            || self.continue_loading(replica, cx)?
            || self.continue_saving(replica, cx)
            || self.continue_applying(replica, cx)?
            || self.pace_delivery(replica, cx))
    }

    fn on_notice(
        &mut self,
        replica: &mut Replica<S>,
        notice: Notice<Operation>,
        cx: &mut impl Context<Replica<S>>,
    ) -> Result<(), Halt> {
        match notice {
            Notice::Committed { entries, .. } => self.queue.push(entries),
            Notice::Restore { .. } => {
                // Drop the queued entries, because the snapshot already contains their effect.
                self.queue = Backlog::EMPTY;
                self.loading.restart();
                self.abandon_save(replica, cx);
                replica.applier.on_snapshot_replaced(None);
            }
            Notice::SnapshotChunk { data, .. } => return self.on_chunk(replica, &data, cx.now()),
            Notice::Refused { id: external::READ, .. } => return self.loading.on_refused(),
            Notice::Refused { .. } => self.saver.give_up(),
            _ => {}
        }
        Ok(())
    }

    fn on_interval(&mut self, replica: &mut Replica<S>, cx: &mut impl Context<Replica<S>>) {
        let is_full = replica.own_room().is_some_and(|room| room < replica.largest_command());
        self.saver.on_interval(is_full);
        if let Some(external) = &mut replica.applier.external {
            external.cannot_copy = self.saver.cannot_copy();
        }
        self.admission.forget_answered(replica);
        let now = cx.now();
        let slow = self.work.as_mut().filter(|work| now.since(work.since) >= HANDOVER_AFTER);
        // Hand over at most once per job, because the next leader may be just as slow.
        if let Some(work) = slow.filter(|work| !work.has_handed_over)
            && let Some(&to) = replica.raft().successors(now).first()
        {
            work.has_handed_over = true;
            replica.applier.request(raft::Request::TransferLeadership { id: IGNORED, to }, cx);
            replica.step(Input::Timer(Timer::Work), cx);
        }
    }

    /// Whether the database and the replica have both finished the last batch.
    fn is_between_batches(&self, replica: &Replica<S>) -> bool {
        self.work.is_none() && replica.applier.backlog.len == 0
    }

    fn begin_work(&mut self, job: Job, plan: Option<Plan>, release: Release, now: Time) {
        self.work = Some(Work { plan, since: now, has_handed_over: false });
        self.jobs.push_back((job, release));
    }

    fn end_work(&mut self) -> Result<Option<Plan>, Halt> {
        self.work.take().map(|work| work.plan).ok_or(self.failure())
    }

    fn stamped_index(&self) -> Index {
        self.stamp.map_or(Index(0), |stamp| stamp.last.index)
    }

    fn failure(&self) -> Halt {
        Halt::StateFailed(self.stamped_index())
    }
}
