//! A state on disk in an application's own event loop. This gives the core's `DiskMachine` the types of a
//! database, and binds each of its jobs to that database.

use core::fmt;
use core::marker::PhantomData;
use std::io::{Read, Write};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, TryLockError};

use super::backup::restore_beside;
use super::erased::{StateError, kind_of};
use super::home::HOME;
use super::relay::Relay;
use super::runner::{JobRunner, no_room};
use super::start::refuse_simulation;
use super::{DiskStateMachine, Fallible, ReadGuard};
use crate::config::ConfigError;
use crate::driver::event_loop::error::StartError;
use crate::driver::service::tenancy::Tenancy;
use crate::driver::service::{BackupError, BackupInfo, Restored};
use crate::durable::{DurableState, Identity, Record, RecoverError};
use crate::id::{LogId, NodeId};
use crate::internal::replicated::disk::{
    DiskMachine, Finished, FromDiskMachine, Job, ToDiskMachine, typed_notice, with_notice, with_request,
};
use crate::internal::replicated::supported_version;
use crate::machine::{Capabilities, Context, EffectOf, InnerContext, Input, InputOf, Machine, Origin};
use crate::raft::{Cell, Entry, Index, Raft, Term};
use crate::replicated::backup::{BackupPermit, NewCluster};
use crate::replicated::{Condition, Member, Message, Notice, Operation, Replica, Request, Status, Timer};
use crate::time::Time;

type Inner<D> = DiskMachine<Relay<D>>;

/// One node of a replicated service whose state is the database `D`, as a [`Machine`] for your own event loop.
///
/// It takes the requests of a [`Replica`], and has its sessions, forwarding and limits. It starts no thread, and its
/// steps do no I/O. Instead it hands out the work on the database as [jobs](DiskJob). It is the machine that a
/// [`DiskService`](super::DiskService) runs, so the limits and the errors that are described there apply.
///
/// [`docs/embed/database.md`] has a whole program.
///
#[cfg_attr(feature = "manual", doc = "[`docs/embed/database.md`]: crate::manual::database")]
pub struct DiskReplica<D: DiskStateMachine> {
    inner: Inner<D>,
    database: Arc<SharedDatabase>,
    /// The time of the latest step.
    now: Time,
}

/// What a replica shares with its jobs and its backups.
struct SharedDatabase {
    runner: JobRunner,
    /// The replica's `Status::diverged`, or 0.
    diverged: AtomicU64,
    /// Locked during a backup, because all of them use the same directory for their checkpoint.
    backup: Mutex<()>,
}

/// A database that is open and locked, for one call of [`DiskReplica::recover`].
pub struct OpenDatabase<D> {
    runner: JobRunner,
    tenancy: Tenancy,
    state_machine: PhantomData<fn() -> D>,
}

/// A request to a [`DiskReplica`] with commands `C`. Both kinds convert with `into()`.
#[derive(Debug)]
#[non_exhaustive]
pub enum DiskRequest<C> {
    /// A request of the application. A read has no query, because its answer is a reader of the database.
    Replica(Request<C, ()>),
    /// The result of a job.
    Finished(DiskJobResult),
}

/// A notice of a [`DiskReplica`].
#[allow(clippy::exhaustive_enums, reason = "a loop that skipped a job would stall its node")]
pub enum DiskNotice<D: DiskStateMachine> {
    /// A notice for the application. A read is answered with a guard: run one query on it, on any thread, and drop it.
    Replica(Notice<D::Response, ReadGuard<D::Reader>>),
    /// [Run](DiskJob::run) this job, and pass its result back.
    Job(DiskJob),
    /// Show this to an operator. If a copy for a follower has failed, the node tries again. After any other failure,
    /// [`Notice::Halted`] follows.
    Failure(StateError),
}

/// Work on the database of a [`DiskReplica`]. It can move to another thread.
///
/// The replica hands out a job only when it is safe to run, so jobs may run in any order, and concurrently. At
/// most three exist at a time. A job works only on the database of its own replica, and keeps that directory
/// locked until it has run or is dropped.
#[must_use = "the replica waits for its result"]
pub struct DiskJob {
    job: Job,
    database: Arc<SharedDatabase>,
}

/// The result of a [`DiskJob`], for [`DiskRequest::Finished`]. Any other replica than that of the job ignores it,
/// also one that was recovered from the same files.
#[must_use = "the replica waits for it"]
pub struct DiskJobResult {
    finished: Finished,
    error: Option<StateError>,
}

/// A backup of a [`DiskReplica`] that is ready to be written. It can move to another thread.
#[must_use = "nothing is written before `write_to`"]
pub struct DiskBackup {
    source: Identity,
    permit: BackupPermit,
    database: Arc<SharedDatabase>,
}

impl<D: DiskStateMachine> OpenDatabase<D> {
    /// Opens the database of the node whose records are in `stored`, or creates it if that node has no entry yet. Its files are
    /// in `quorate.state`, inside `directory`.
    ///
    /// Keep `directory` on the volume of the store, because the [quota](crate::replicated#the-quota) takes its free space from the store.
    ///
    /// # Errors
    /// The store has entries but `directory` has no database, or one of another [application](DiskStateMachine::APPLICATION), or
    /// one that does not open. It is [locked](crate::driver::StoreError::Locked) while an earlier replica exists, or one of its
    /// jobs, guards or backups.
    pub fn open(
        directory: impl AsRef<Path>,
        options: D::Options,
        stored: &(impl DurableState<Cell, Entry<Operation>> + ?Sized),
    ) -> Result<Self, StartError> {
        refuse_simulation().map_err(StartError::Options)?;
        let (runner, tenancy) =
            JobRunner::open(directory.as_ref(), kind_of::<D>(options), stored, lacks_database)?;
        Ok(Self { runner, tenancy, state_machine: PhantomData })
    }
}

fn lacks_database(directory: &Path) -> ConfigError {
    let problem = format!(
        "{} has no {HOME}, although the store has a log: check the path. The store of a state in memory cannot be \
         converted. If {HOME} was deleted, replace this node",
        directory.display()
    );
    ConfigError { field: "directory", problem }
}

impl<D: DiskStateMachine> DiskReplica<D> {
    /// Recovers a node from its store and its database, the first time as well. Call it from
    /// [`WireNode::recover_with`](crate::node::WireNode::recover_with).
    ///
    /// # Errors
    /// The configuration is invalid or does not fit the store, or the database is that of another cluster or of a later version.
    /// A database that turns out to be older than the log [halts](Notice::Halted) the node soon after its start, before any read.
    pub fn recover(
        mut member: Member,
        stored: &(impl DurableState<Cell, Entry<Operation>> + ?Sized),
        database: OpenDatabase<D>,
    ) -> Result<Self, RecoverError> {
        let OpenDatabase { runner, tenancy, .. } = database;
        // The replica's own state accepts every version, so only this limit keeps it to those of the database.
        let version = supported_version(&member.config, D::MIN_VERSION, D::VERSION);
        Arc::make_mut(&mut member.config).max_version = version.map_err(RecoverError::config)?;
        let replica = Replica::recover_with(member, stored, &Relay::NEW)?;
        let inner = Inner::<D>::new(replica, runner.opening()).map_err(RecoverError::config)?;
        tenancy.record().map_err(RecoverError::config)?;
        let database = SharedDatabase { runner, diverged: AtomicU64::new(0), backup: Mutex::new(()) };
        let replica = Self { inner, database: Arc::new(database), now: Time::ZERO };
        replica.share_divergence();
        Ok(replica)
    }

    /// Founds a [new cluster](NewCluster) from a backup of a state on disk, and blocks meanwhile. The database goes into
    /// `directory`. `write` must apply its records to the new store in order, and return once they are durable.
    ///
    /// # Errors
    /// [`BackupError`]. The first record marks the store as unfinished, so no node starts on it after a failure or a crash.
    /// Empty the store and `directory`, and begin again.
    pub fn restore(
        cluster: NewCluster,
        mut backup: impl Read,
        directory: impl AsRef<Path>,
        options: D::Options,
        mut write: impl FnMut(&[Record<Cell, Entry<Operation>>]) -> Fallible,
    ) -> Result<Restored, BackupError> {
        refuse_simulation().map_err(BackupError::Setup)?;
        let kind = (kind_of::<D>(options), D::VERSION);
        restore_beside(cluster, &mut backup, directory.as_ref(), kind, &mut write)
    }

    /// Prepares a backup, with the permit from this replica's [`Notice::BackupReady`].
    pub fn backup(&self, permit: BackupPermit) -> DiskBackup {
        let source = Identity { cluster: self.raft().config().cluster, node: self.raft().id() };
        DiskBackup { source, permit, database: Arc::clone(&self.database) }
    }

    /// As [`Replica::is_ready`].
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.condition() == Condition::Ready
    }

    /// As [`Replica::condition`]. It is [`Applying`](Condition::Applying) while a job is slow, or if you have lost one.
    #[must_use]
    pub fn condition(&self) -> Condition {
        self.inner.condition(self.now)
    }

    /// As [`Replica::status`].
    #[must_use]
    pub fn status(&self) -> Status {
        self.inner.replica.status()
    }

    /// As [`Replica::leadership`].
    #[must_use]
    pub fn leadership(&self) -> Option<Term> {
        self.inner.replica.leadership()
    }

    /// As [`Replica::raft`].
    #[must_use]
    pub const fn raft(&self) -> &Raft<Operation> {
        self.inner.replica.raft()
    }

    fn share_divergence(&self) {
        let since = self.status().diverged.map_or(0, |since| since.0);
        self.database.diverged.store(since, Ordering::Relaxed);
    }
}

impl<D: DiskStateMachine> Machine for DiskReplica<D> {
    type Config = Member;
    type Message = Message;
    type Timer = Timer;
    type Request = DiskRequest<D::Command>;
    type Cell = Cell;
    type Entry = Entry<Operation>;
    type Notice = DiskNotice<D>;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        let database = &self.database;
        let runner = &database.runner;
        if matches!(input, Input::Request(DiskRequest::Replica(Request::DiskSpace { .. }))) {
            self.inner.on_disk.set_backing_up(runner.is_backing_up());
        }
        let input = with_request(input, |request| match request {
            DiskRequest::Replica(request) => ToDiskMachine::Replica(request),
            DiskRequest::Finished(DiskJobResult { finished, error }) => {
                if let Some(error) = error.filter(|_| finished.run == runner.opening().run) {
                    // The notice is only a diagnostic, so it need not wait for an fsync.
                    cx.notify_immediate(DiskNotice::Failure(error));
                }
                ToDiskMachine::Finished(finished)
            }
        });
        let convert = |notice| match notice {
            // We take the guard only now that the read is answered, so it has the database that the answer is
            // about, or a later one.
            FromDiskMachine::Replica(notice) => {
                DiskNotice::Replica(typed_notice(notice, || runner.current().and_then(ReadGuard::new)))
            }
            FromDiskMachine::Job(Job::ReportNoRoom { needed_bytes, free_bytes }) => {
                DiskNotice::Failure(no_room(needed_bytes, free_bytes))
            }
            FromDiskMachine::Job(job) => DiskNotice::Job(DiskJob { job, database: Arc::clone(database) }),
        };
        self.now = cx.now();
        let inner =
            InnerContext::new(cx, |effect: EffectOf<Inner<D>>, cx| cx.emit(with_notice(effect, convert)));
        self.inner.step(input, &mut inner.with_encoding(|message| message));
        self.share_divergence();
    }

    const CAPABILITIES: Capabilities = Inner::<D>::CAPABILITIES;

    fn for_peer(message: Message, peer: Capabilities) -> Option<Message> {
        Inner::<D>::for_peer(message, peer)
    }

    fn configured_node(member: &Member) -> Option<NodeId> {
        Inner::<D>::configured_node(member)
    }

    fn seed_config(member: &mut Member, seed: u64) {
        Inner::<D>::seed_config(member, seed);
    }

    fn fit_to_messages(member: &mut Member, max_bytes: usize) -> Result<(), ConfigError> {
        Inner::<D>::fit_to_messages(member, max_bytes)
    }

    fn space_request(used_bytes: u64, free_bytes: u64) -> Option<Self::Request> {
        Replica::<Relay<D>>::space_request(used_bytes, free_bytes).map(DiskRequest::Replica)
    }

    fn damage_request(log: LogId, index: u64) -> Option<Self::Request> {
        Replica::<Relay<D>>::damage_request(log, index).map(DiskRequest::Replica)
    }

    fn is_urgent(message: &Message) -> bool {
        Inner::<D>::is_urgent(message)
    }

    fn member_address(&self, node: NodeId) -> Option<&[u8]> {
        self.inner.member_address(node)
    }

    fn origin(&self) -> Option<Origin> {
        self.inner.origin()
    }

    fn admit_message(&mut self, from: NodeId, origin: Option<Origin>, message: &Message) -> bool {
        self.inner.admit_message(from, origin, message)
    }
}

/// Jobs that have not begun then do nothing.
impl<D: DiskStateMachine> Drop for DiskReplica<D> {
    fn drop(&mut self) {
        self.database.runner.close();
    }
}

impl DiskJob {
    /// Whether this job copies the database for a follower, which can take minutes. Give such jobs a thread of their own, or the
    /// node applies no write meanwhile.
    #[must_use]
    pub const fn is_copy(&self) -> bool {
        self.job.is_copying()
    }

    /// Does the work, and blocks meanwhile. An error or a panic of the database becomes part of the result.
    pub fn run(self) -> DiskJobResult {
        let (finished, error) = self.database.runner.run(self.job);
        DiskJobResult { finished, error }
    }
}

impl DiskBackup {
    /// Makes a [checkpoint](DiskStateMachine::checkpoint), and writes it to `output`. The caller makes the bytes durable.
    ///
    /// It blocks, and first waits until any copy for a follower is complete. That needs the event loop and its jobs, so call it on
    /// a thread that runs neither.
    ///
    /// # Errors
    /// [`BackupError`]. What was written until then is no valid backup.
    pub fn write_to(self, mut output: impl Write) -> Result<BackupInfo, BackupError> {
        self.write(&mut output)
    }

    fn write(&self, output: &mut dyn Write) -> Result<BackupInfo, BackupError> {
        let SharedDatabase { runner, diverged, backup } = &*self.database;
        let _only_backup = match backup.try_lock() {
            Ok(guard) => guard,
            Err(TryLockError::Poisoned(guard)) => guard.into_inner(),
            Err(TryLockError::WouldBlock) => return Err(BackupError::InProgress),
        };
        let diverged = || Some(diverged.load(Ordering::Relaxed)).filter(|since| *since > 0).map(Index);
        runner.back_up(self.source, &self.permit, &diverged, output, &mut |_, _| {})
    }
}

impl<C> From<Request<C, ()>> for DiskRequest<C> {
    fn from(request: Request<C, ()>) -> Self {
        Self::Replica(request)
    }
}

impl<C> From<DiskJobResult> for DiskRequest<C> {
    fn from(result: DiskJobResult) -> Self {
        Self::Finished(result)
    }
}

impl<D: DiskStateMachine> fmt::Debug for DiskReplica<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DiskReplica").field("status", &self.status()).finish_non_exhaustive()
    }
}

impl<D> fmt::Debug for OpenDatabase<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OpenDatabase").finish_non_exhaustive()
    }
}

impl<D: DiskStateMachine<Response: fmt::Debug>> fmt::Debug for DiskNotice<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Replica(notice) => f.debug_tuple("Replica").field(notice).finish(),
            Self::Job(job) => f.debug_tuple("Job").field(job).finish(),
            Self::Failure(error) => f.debug_tuple("Failure").field(error).finish(),
        }
    }
}

impl fmt::Debug for DiskJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DiskJob").field("is_copy", &self.is_copy()).finish_non_exhaustive()
    }
}

impl fmt::Debug for DiskJobResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DiskJobResult").field("error", &self.error).finish_non_exhaustive()
    }
}

impl fmt::Debug for DiskBackup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DiskBackup").field("permit", &self.permit).finish_non_exhaustive()
    }
}
