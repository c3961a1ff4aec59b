//! The two threads of a database: one changes it, and the other copies it. The event loop never waits for either.

use core::fmt::Display;
use core::mem::{replace, take};
use core::time::Duration;
use std::collections::BTreeSet;
use std::io;
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use super::erased::{Kind, StateError, call};
use super::files::Packer;
use super::home::{BACKUP, Current, Home, OUTGOING, OpenState, Size};
use crate::driver::event_loop::error::NodeError;
use crate::driver::event_loop::inbox::{Inbox, Stop};
use crate::driver::runtime::monitor::{Channel, Monitor, block_for, block_on};
use crate::driver::runtime::{Moment, Stopwatch, catch_unwind, lock, spawn_thread, tree};
use crate::driver::service::Event;
use crate::driver::service::erased::Erased;
use crate::driver::service::hosted::Hosted;
use crate::driver::service::router::{State, UNANSWERED};
use crate::id::NodeId;
use crate::internal::replicated::disk::{FilePart, Job, JobResult, OnDisk, Stamp};
use crate::machine::{Context, Input, InputOf};
use crate::replicated::{Replica, Request};

/// While batches are applied, the size of the database is measured this often.
const MEASURE_INTERVAL: Duration = Duration::from_millis(100);
const IDLE_MEASURE_INTERVAL: Duration = Duration::from_secs(2);
/// Measuring the size visits each file, which can be slow. So the pause before the next measurement is at
/// least this multiple of the time that the last one took.
const MEASURE_PAUSE_FACTOR: u32 = 20;
/// A call of `checkpoint` for a follower is reported once it has lasted this long.
const SLOW_CHECKPOINT: Duration = Duration::from_secs(60);
/// The key of the event that reports a failed copy.
const COPY_KEY: &str = "copy";

/// The event loop's side of a state on disk: the core's decisions, and the threads that carry them out.
pub(in crate::driver::service) struct Attachment {
    pub(in crate::driver::service) core: OnDisk<Erased>,
    pub(in crate::driver::service) workers: Arc<Workers>,
}

impl Attachment {
    /// Passes the results of finished jobs to the core, and then steps the replica with `input`.
    pub(in crate::driver::service) fn step(
        &mut self,
        replica: &mut Replica<Erased>,
        input: InputOf<Replica<Erased>>,
        cx: &mut impl Context<Replica<Erased>>,
    ) {
        let results = take(&mut *lock(&self.workers.results));
        let size = *lock(&self.workers.size);
        OnDisk::set_state_bytes(replica, size.file_bytes);
        OnDisk::set_reusable_bytes(replica, size.reusable_bytes);
        for result in results {
            self.core.finish(replica, result, cx);
        }
        if matches!(input, Input::Request(Request::DiskSpace { .. })) {
            self.core.set_backing_up(self.workers.checkpoints.read(|on_disk| on_disk.contains(BACKUP)));
        }
        self.core.step(replica, input, cx);
    }
}

/// A job, with the node that waits for it.
struct Order {
    job: Job,
    inbox: Arc<Inbox<Hosted>>,
    state: Arc<State>,
}

/// A checkpoint for a follower, while it is being made.
struct Copying {
    since: Moment,
    is_reported: bool,
}

/// What the threads share with the event loop and the handles.
pub(in crate::driver::service) struct Workers {
    pub(super) kind: Arc<dyn Kind>,
    /// The job queues of the two threads. Each holds at most one job.
    changes: Channel<Order>,
    copies: Channel<Order>,
    results: Mutex<Vec<JobResult>>,
    /// `None` once the node has stopped.
    current: Mutex<Option<Current>>,
    size: Mutex<Size>,
    /// The index of the last entry that the database in `current` has applied.
    stamped: AtomicU64,
    /// The names of the checkpoints on the disk.
    checkpoints: Monitor<BTreeSet<&'static str>>,
    copying: Mutex<Option<Copying>>,
    is_closed: AtomicBool,
    running: Monitor<usize>,
    failure: Mutex<Option<StateError>>,
}

impl Workers {
    /// Starts the threads. They end after [`close`](Self::close).
    pub(super) fn start(me: NodeId, state: OpenState, stamp: Option<&[u8]>) -> io::Result<Arc<Self>> {
        let workers = Arc::new(Self {
            kind: Arc::clone(&state.kind),
            changes: Channel::new(),
            copies: Channel::new(),
            results: Mutex::default(),
            current: Mutex::new(Some(state.current.clone())),
            size: Mutex::new(state.size()),
            stamped: AtomicU64::new(index_of(stamp)),
            checkpoints: Monitor::default(),
            copying: Mutex::default(),
            is_closed: AtomicBool::new(false),
            running: Monitor::default(),
            failure: Mutex::default(),
        });
        let spawned = workers.spawn(format!("{me}-apply"), move |workers| workers.change(state));
        let spawned = spawned.and_then(|()| workers.spawn(format!("{me}-copy"), Self::copy));
        spawned.inspect_err(|_| workers.close()).map(|()| workers)
    }

    fn spawn(
        self: &Arc<Self>,
        name: String,
        work: impl FnOnce(&Arc<Self>) + Send + 'static,
    ) -> io::Result<()> {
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
        inbox: &Arc<Inbox<Hosted>>,
        state: &Arc<State>,
    ) {
        if let Job::ReportNoRoom { needed_bytes, free_bytes } = job {
            let problem = format!(
                "it needs {needed_bytes} bytes, and {free_bytes} are free: enlarge the disk, or delete data"
            );
            return report(state, StateError::new("a copy for a follower", problem));
        }
        let queue = if job.is_copying() { &self.copies } else { &self.changes };
        queue.push(Order { job, inbox: Arc::clone(inbox), state: Arc::clone(state) }, usize::MAX);
    }

    /// Tells both threads to exit. A running job finishes, but no other begins.
    pub(in crate::driver::service) fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
        self.changes.close();
        self.copies.close();
        // Wake a backup that waits in `checkpoint_for_backup`, so that it sees `is_closed`.
        self.checkpoints.change(|_| ());
    }

    /// Waits until the last call has returned, and the database is closed.
    pub(super) async fn ended(&self) {
        self.running.until(|running| (*running == 0).then_some(())).await;
    }

    /// Why a job has stopped the node.
    pub(in crate::driver::service) fn failure(&self) -> Option<StateError> {
        lock(&self.failure).clone()
    }

    pub(super) fn current(&self) -> Option<Current> {
        lock(&self.current).clone()
    }

    pub(in crate::driver::service) fn state_bytes(&self) -> u64 {
        lock(&self.size).file_bytes
    }

    /// The directories of replaced databases that are still on disk because a reader holds them.
    pub(in crate::driver::service) fn retained_directories(&self) -> Vec<PathBuf> {
        // Borrow `current` under the lock instead of cloning it. A clone could end up as the last reference,
        // and our caller, a health check, would then delete a directory.
        lock(&self.current).as_ref().map(|current| current.home().retired_directories()).unwrap_or_default()
    }

    /// For how long the checkpoint for a follower has lasted, while one is being made.
    pub(in crate::driver::service) fn checkpoint_busy_for(&self) -> Option<Duration> {
        lock(&self.copying).as_ref().map(|copying| copying.since.elapsed())
    }

    /// Reports to the operator, once, that a checkpoint is taking long. We don't act on it: only an operator
    /// can tell slow from hung, and another leader would have to start from scratch.
    pub(in crate::driver::service) fn watch_checkpoint(&self, state: &State) {
        let is_news = lock(&self.copying).as_mut().is_some_and(|copying| {
            copying.since.elapsed() >= SLOW_CHECKPOINT && !replace(&mut copying.is_reported, true)
        });
        if is_news {
            let remedy = "if it hangs, move the leadership, and then kill and start this node";
            report(state, format_args!("`checkpoint` has not returned for {SLOW_CHECKPOINT:?}: {remedy}"));
        }
    }

    /// The thread that changes the database.
    fn change(&self, mut state: OpenState) {
        let mut measured = Stopwatch::start();
        let mut pause = MEASURE_INTERVAL;
        while let Some(Order { job, inbox, .. }) = self.next_change(&state, pause) {
            let is_batch = matches!(job, Job::Apply(_));
            // Installing a copy drops the old database, and its destructor is application code that `call`
            // does not guard. So catch panics here too.
            let Ok(result) = catch_unwind(AssertUnwindSafe(|| self.carry_out(&mut state, job))) else {
                inbox.stop(Stop::Failed(NodeError::Panicked("apply")));
                continue;
            };
            if !is_batch || measured.elapsed() >= pause {
                pause = self.measure(&state).max(MEASURE_INTERVAL);
                measured = Stopwatch::start();
            }
            let result = result.unwrap_or_else(|error| {
                *lock(&self.failure) = Some(error);
                JobResult::Failed
            });
            self.finish(result, &inbox);
        }
        self.publish(None);
    }

    /// Waits for the next job, and keeps measuring the database meanwhile. Its files may shrink long after a
    /// deletion, and the disk quota may reject all writes until we notice.
    fn next_change(&self, state: &OpenState, mut interval: Duration) -> Option<Order> {
        loop {
            if let Some(order) = block_for(interval, self.next_order(&self.changes)) {
                return order;
            }
            interval = self.measure(state).max(IDLE_MEASURE_INTERVAL);
        }
    }

    /// Publishes the size of the database. Returns the least pause before the next measurement.
    fn measure(&self, state: &OpenState) -> Duration {
        let stopwatch = Stopwatch::start();
        let size = state.size();
        *lock(&self.size) = size;
        stopwatch.elapsed().saturating_mul(MEASURE_PAUSE_FACTOR)
    }

    fn carry_out(&self, state: &mut OpenState, job: Job) -> Result<JobResult, StateError> {
        match job {
            Job::Apply(batch) => {
                let applied = state.apply(&batch)?;
                self.stamped.store(batch.stamp.last.index.0, Ordering::SeqCst);
                Ok(applied)
            }
            Job::Sync => state.sync().map(|()| JobResult::Synced),
            Job::Unpack { is_first, parts } => state.unpack(is_first, parts).map(|()| JobResult::Unpacked),
            Job::Install => {
                let stamp = state.install()?;
                // Publish the new reader before we report the result. Otherwise the replica could answer a
                // read whose caller then gets the old database.
                self.publish(Some(state.current.clone()));
                self.stamped.store(index_of(stamp.as_deref()), Ordering::SeqCst);
                Ok(JobResult::Installed(stamp))
            }
            Job::Checkpoint | Job::ReadCopy | Job::DeleteCopy | Job::ReportNoRoom { .. } => {
                Ok(JobResult::Failed)
            }
        }
    }

    /// Replaces the current reader. Dropping the old one may delete its directory, so we do that outside of
    /// the lock.
    fn publish(&self, current: Option<Current>) {
        let old = replace(&mut *lock(&self.current), current);
        drop(old);
    }

    /// The thread that copies the database for followers.
    fn copy(self: &Arc<Self>) {
        let mut copy: Option<Checkpoint> = None;
        while let Some(Order { job, inbox, state }) = block_on(self.next_order(&self.copies)) {
            let result = match (job, &mut copy) {
                (Job::Checkpoint, None) => {
                    *lock(&self.copying) = Some(Copying { since: Moment::now(), is_reported: false });
                    let made = self.checkpoint(OUTGOING);
                    *lock(&self.copying) = None;
                    made.map(|made| JobResult::Copied(copy.insert(made).stamp.clone()))
                }
                (Job::ReadCopy, Some(copy)) => copy.next_part().map(JobResult::CopyPart),
                _ => {
                    copy = None;
                    Ok(JobResult::CopyDeleted)
                }
            };
            let result = result.unwrap_or_else(|error| {
                report(&state, error);
                JobResult::CopyFailed
            });
            self.finish(result, &inbox);
        }
    }

    /// Copies the database for a backup, after waiting until no checkpoint for a follower is on the disk. The
    /// caller must make only one backup at a time.
    ///
    /// The reverse does not hold: a follower never waits for a backup, because the reader of the backup
    /// may stall. The core checks that the disk has space for the follower's copy.
    pub(super) fn checkpoint_for_backup(self: &Arc<Self>) -> Result<Checkpoint, StateError> {
        block_on(self.checkpoints.until(|on_disk| {
            (self.is_closed.load(Ordering::Relaxed) || !on_disk.contains(OUTGOING)).then_some(())
        }));
        self.checkpoint(BACKUP)
    }

    /// Copies the database into the directory `name`. The copy has every batch that had returned before this call.
    fn checkpoint(self: &Arc<Self>, name: &'static str) -> Result<Checkpoint, StateError> {
        // Read `stamped` before `current`, because an installation updates them in the opposite order.
        // Otherwise we could demand the new database's stamp from a copy of the old one.
        let least = self.stamped.load(Ordering::SeqCst);
        let current = self.current().filter(|_| !self.is_closed.load(Ordering::Relaxed));
        let current = current.ok_or_else(|| StateError::new("a copy", "the node has stopped"))?;
        self.checkpoints.change(|on_disk| on_disk.insert(name));
        let directory =
            CheckpointDirectory { workers: Arc::clone(self), home: Arc::clone(current.home()), name };
        let path = directory.home.join(name);
        let failed = |error| StateError::new("a copy", error);
        tree::remove(&path).and_then(|()| tree::create_directory(&path)).map_err(failed)?;
        call(|| "`checkpoint`".into(), || self.kind.checkpoint(&current.reader, &path))?;

        // Open the copy only to read its stamp. It is closed again before `Packer` lists its files, so they
        // no longer change.
        let stamp = call(|| "`open` of a checkpoint".into(), || Ok(self.kind.open(&path)?.stamp))?;
        if stamp.is_none() || index_of(stamp.as_deref()) < least {
            let problem =
                "its stamp is missing, or older than a batch that had returned: copy the latest data";
            return Err(StateError::new("`checkpoint`", problem));
        }
        Ok(Checkpoint { stamp, packer: Packer::new(&path).map_err(failed)?, _directory: directory })
    }

    async fn next_order(&self, queue: &Channel<Order>) -> Option<Order> {
        loop {
            let order = queue.pop().await?;
            if !self.is_closed.load(Ordering::Relaxed) {
                return Some(order);
            }
        }
    }

    fn finish(&self, result: JobResult, inbox: &Inbox<Hosted>) {
        lock(&self.results).push(result);
        // Send a dummy request to wake the event loop, since any step collects the results. If the queue is
        // full, a step will happen anyway.
        let _ = inbox.request(Request::Status { id: UNANSWERED });
    }
}

/// The files of a copy, which are deleted with this value.
pub(super) struct Checkpoint {
    pub(super) stamp: Option<Vec<u8>>,
    packer: Packer,
    _directory: CheckpointDirectory,
}

impl Checkpoint {
    pub(super) fn next_part(&mut self) -> Result<Option<FilePart>, StateError> {
        self.packer.next_part().map_err(|error| StateError::new("reading a copy", error))
    }
}

/// The directory of a checkpoint, while it is in use.
struct CheckpointDirectory {
    workers: Arc<Workers>,
    home: Arc<Home>,
    name: &'static str,
}

impl Drop for CheckpointDirectory {
    fn drop(&mut self) {
        // Ignore errors: the next checkpoint or start deletes the directory.
        let _ = tree::remove(&self.home.join(self.name));
        self.workers.checkpoints.change(|on_disk| on_disk.remove(self.name));
    }
}

/// The index in an encoded stamp, or 0 if the stamp is missing or invalid.
fn index_of(stamp: Option<&[u8]>) -> u64 {
    stamp.and_then(|bytes| Stamp::decode(bytes).ok()).map_or(0, |stamp| stamp.last.index.0)
}

fn report(state: &State, problem: impl Display) {
    let description = format!("a follower waits for a copy of the state, but {problem}");
    state.report(Event::NeedsOperator { key: COPY_KEY.to_owned(), description });
}
