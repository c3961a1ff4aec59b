//! Wraps the pure `Replica` with what it needs from the driver. It limits the time that one step spends in
//! the state machine, turns a panic in `apply` into a halt, captures backups, and publishes the health.

use core::ops::{Deref, DerefMut};
use core::time::Duration;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use super::backup::Capture;
use super::disk::workers::{Attachment, Workers};
use super::erased::{Answer, AnyValue, Erased, Response};
use super::router::{State, UNANSWERED};
use crate::driver::runtime::{Stopwatch, catch_unwind, lock};
use crate::driver::store::gauge::Reading;
use crate::id::{LogId, NodeId, RequestId};
use crate::internal::InnerContext;
use crate::internal::raft::is_quiet_leader;
use crate::internal::replicated::disk::{DiskMachine, FromDiskMachine, Job};
use crate::internal::replicated::{
    Constants, Hooks, PreparedCommand, Publisher, SnapshotTurns, StopReport, Stopping, TIME_SLICE, halt,
    has_work, hide_priority, set_allowance, set_share,
};
use crate::machine::{Capabilities, Context, Effect, EffectOf, Input, InputOf, Machine, Origin};
use crate::raft::{Cell, Entry};
use crate::replicated::backup::{BackupPermit, BackupWriter};
use crate::replicated::{Halt, Message, Notice, Operation, Replica, Request, Timer};
use crate::time::{Delay, Time};

type ReplicaInput = InputOf<Replica<Erased>>;
pub(super) type ErasedRequest = Request<PreparedCommand, Option<AnyValue>>;

/// A replica as the event loop runs it. The replica calls the state machine at most once per step, and we
/// keep stepping it for up to a [`TIME_SLICE`]. So the limit is real time, and not a number of calls.
pub(super) struct DrivenReplica {
    replica: InnerReplica,
    state: Arc<State>,
    space: Reading,
    /// Our share of the host's resources. `None` on a plain node.
    share: Option<Arc<Share>>,
    /// How long the last chunk of a snapshot took to encode.
    chunk_time: Duration,
    publisher: Publisher,
    stopping: Option<Stopping>,
    /// The backup requests whose linearizable reads have finished. They wait here while the state is being
    /// copied for another snapshot.
    backups: Vec<(RequestId, BackupPermit)>,
}

/// A replica alone, or inside the machine of a state on disk.
#[allow(clippy::large_enum_variant, reason = "a state in memory is the usual case, and needs no indirection")]
enum InnerReplica {
    InMemory(Replica<Erased>),
    OnDisk(Box<Attachment>),
}

/// What a host grants to one of its groups.
#[derive(Default)]
pub(super) struct Share {
    /// The number by which the group divides its configured cache limits.
    pub(super) sharers: AtomicUsize,
    /// Whether the group must wait for one batch of proposals to commit before it appends the next.
    pub(super) is_paced: AtomicBool,
    /// A new share of the disk, until the replica takes it: the room for commands, the bytes of trailing
    /// entries, and the log's percentage of the stored bytes.
    pub(super) allowance: Mutex<Option<(u64, u64, u64)>>,
    /// The schedule by which all groups of the host take turns at saving snapshots.
    pub(super) turns: Arc<Mutex<SnapshotTurns>>,
}

/// A timer of the replica, or of its host.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum DrivenTimer {
    Replica(Timer),
    /// The [turn](SnapshotTurns) for the next chunk of a snapshot has come.
    Chunk,
}

/// A notice to the router.
pub(super) enum Report {
    Replica(Notice<Response, Answer>),
    /// In place of `Notice::Halted`, with what we need to explain it.
    Halted(Halt, Constants),
    Captured(RequestId, Box<Capture>),
    Stop(StopReport),
    Job(Job),
    /// The replica has failed the requests whose time was up at this time.
    RetryInterval(Time),
}

impl DrivenReplica {
    pub(super) fn new(replica: Replica<Erased>, state: Arc<State>, space: Reading) -> Self {
        Self {
            replica: InnerReplica::InMemory(replica),
            state,
            space,
            share: None,
            chunk_time: Duration::ZERO,
            publisher: Publisher::default(),
            stopping: None,
            backups: Vec::new(),
        }
    }

    pub(super) fn sharing(self, share: Arc<Share>) -> Self {
        Self { share: Some(share), ..self }
    }

    /// Makes this the replica of the state on disk that `workers` have opened.
    pub(super) fn attach(self, workers: &Arc<Workers>) -> Result<Self, Halt> {
        let InnerReplica::InMemory(replica) = self.replica else { return Ok(self) };
        let machine = DiskMachine::new(replica, workers.runner.opening())?;
        self.state.workers.get_or_init(|| Arc::clone(workers));
        let attachment = Box::new(Attachment { machine, workers: Arc::clone(workers) });
        Ok(Self { replica: InnerReplica::OnDisk(attachment), ..self })
    }

    /// Whether we are an idle leader on a host, so that heartbeat replies need not wake the event loop. They
    /// are processed with the next heartbeat timer instead, which saves two of three visits in a group of
    /// three.
    pub(super) fn is_dozing(&self) -> bool {
        self.share.is_some() && self.stopping.is_none() && is_quiet_leader(self.replica.raft())
    }

    /// Whether we are on a host, and `input` is an urgent message or a Raft timer. The event loop serves
    /// those for all groups back to back, so we must keep such steps short.
    fn is_shared_heartbeat(&self, input: &ReplicaInput) -> bool {
        self.share.is_some()
            && match input {
                Input::Message { message, .. } => Self::is_urgent(message),
                input => matches!(input, Input::Timer(Timer::Raft(_))),
            }
    }

    /// Converts `input` for the replica. On a host, `ChunkSaved` is not passed on but starts a timer, so that
    /// the next chunk of a snapshot waits for this group's turn.
    fn lower(&self, input: InputOf<Self>, cx: &mut impl Context<Self>) -> Option<ReplicaInput> {
        let me = self.replica.raft().id();
        if let (Input::Message { from, message: Message::ChunkSaved }, Some(share)) = (&input, &self.share)
            && *from == me
        {
            let wait = lock(&share.turns).reserve(self.chunk_time, cx.now());
            cx.set_timer(DrivenTimer::Chunk, Delay::exactly(wait));
            return None;
        }
        Some(match input {
            Input::Timer(DrivenTimer::Chunk) => Input::Message { from: me, message: Message::ChunkSaved },
            Input::Timer(DrivenTimer::Replica(timer)) => Input::Timer(timer),
            Input::Start => Input::Start,
            Input::Message { from, message } => Input::Message { from, message },
            Input::Request(request) => Input::Request(request),
            Input::Loaded { log, from, entries } => Input::Loaded { log, from, entries },
        })
    }

    fn adopt_share(&mut self) {
        if let Some(share) = &self.share {
            let part = |whole: usize| whole.div_ceil(share.sharers.load(Ordering::Relaxed).max(1));
            let whole = &self.replica.config().raft;
            let entries = part(whole.max_cached_entries);
            let bytes = part(whole.max_cached_bytes);
            set_share(&mut self.replica, entries, bytes, share.is_paced.load(Ordering::Relaxed));
        }
    }

    fn step_replica(&mut self, input: ReplicaInput, start: Stopwatch, cx: &mut impl Context<Self>) {
        // On a host, long work must wait for this group's turn, and only `Timer::Work` does that. So we drop
        // `Message::Continue` there, and don't start a time slice on a heartbeat.
        let is_on_host = self.share.is_some();
        let is_hurried = self.is_shared_heartbeat(&input);
        let Self { replica, backups, .. } = self;
        let constants = replica.state().constants();
        // The backup of a state on disk needs only the permit, because its caller copies the database.
        let captures = matches!(replica, InnerReplica::InMemory(_));
        let cx = &mut InnerContext::new(cx, |effect: EffectOf<DiskMachine<Erased>>, cx| match effect {
            Effect::Notify {
                notice: FromDiskMachine::Replica(Notice::BackupReady { id, permit }), ..
            } if captures => {
                backups.push((id, permit));
            }
            Effect::Notify { notice: FromDiskMachine::Replica(Notice::Halted(halt)), release } => {
                cx.emit(Effect::Notify { notice: Report::Halted(halt, constants), release });
            }
            Effect::Send { message: Message::Continue, .. } if is_on_host => {}
            effect => cx.emit(lift(effect)),
        });
        let begins_slice = matches!(input, Input::Timer(Timer::Work)) || !(is_hurried || has_work(replica));
        let stepped = catch_unwind(AssertUnwindSafe(|| {
            replica.step(input, cx);
            while begins_slice
                && has_work(replica)
                && !replica.state().is_copying_snapshot()
                && start.elapsed() < TIME_SLICE
            {
                replica.step(Input::Timer(Timer::Work), cx);
            }
        }));
        if let Err(panic) = stepped {
            let Some(index) = replica.state().applying else { resume_unwind(panic) };
            halt(replica, Halt::Panicked(index), &mut DiskMachine::<Erased>::replica_context(cx));
        }
    }

    fn report_space(&mut self, start: Stopwatch, cx: &mut impl Context<Self>) {
        let allowance = self.share.as_ref().and_then(|share| lock(&share.allowance).take());
        if let Some((room, trailing_bytes, log_percent)) = allowance {
            set_allowance(&mut self.replica, room, trailing_bytes, log_percent);
        }
        let reading = lock(&self.space).take();
        if let Some((used_bytes, free_bytes)) = reading {
            self.step_replica(Input::Request(Request::DiskSpace { used_bytes, free_bytes }), start, cx);
        }
    }

    /// Captures the state for one waiting backup. The backup's own thread then encodes it.
    fn capture(&mut self, cx: &mut impl Context<Self>) {
        if self.replica.halt().is_none()
            && !self.replica.state().is_copying_snapshot()
            && let Some((id, permit)) = self.backups.pop()
        {
            let capture = BackupWriter::new(&self.replica, permit);
            // The state has only committed entries, so the capture need not wait for an fsync.
            cx.notify_immediate(Report::Captured(id, Box::new(capture)));
        }
    }

    fn continue_stop(&mut self, start: Stopwatch, cx: &mut impl Context<Self>) {
        // Stop advertising our priority. Otherwise the next leader could hand the leadership back to us.
        hide_priority(&mut self.replica);
        let mut stopping = self.stopping.unwrap_or_else(|| Stopping::new(self.replica.config(), cx.now()));
        if let Some(to) = stopping.next_transfer(self.replica.raft(), cx.now()) {
            let request = Request::TransferLeadership { id: UNANSWERED, to };
            self.step_replica(Input::Request(request), start, cx);
        }
        if let Some(report) = stopping.report(self.replica.raft(), cx.now()) {
            // The report is about leadership and not about our disk, so it need not wait for an fsync.
            cx.notify_immediate(Report::Stop(report));
        }
        self.stopping = Some(stopping);
    }
}

impl InnerReplica {
    fn step(&mut self, input: ReplicaInput, cx: &mut impl Context<DiskMachine<Erased>>) {
        match self {
            Self::InMemory(replica) => replica.step(input, &mut DiskMachine::<Erased>::replica_context(cx)),
            Self::OnDisk(disk) => disk.step(input, cx),
        }
    }
}

impl Deref for InnerReplica {
    type Target = Replica<Erased>;

    fn deref(&self) -> &Replica<Erased> {
        match self {
            Self::InMemory(replica) => replica,
            Self::OnDisk(disk) => &disk.machine.replica,
        }
    }
}

impl DerefMut for InnerReplica {
    fn deref_mut(&mut self) -> &mut Replica<Erased> {
        match self {
            Self::InMemory(replica) => replica,
            Self::OnDisk(disk) => &mut disk.machine.replica,
        }
    }
}

fn lift(effect: EffectOf<DiskMachine<Erased>>) -> EffectOf<DrivenReplica> {
    match effect {
        Effect::Notify { notice: FromDiskMachine::Replica(notice), release } => {
            Effect::Notify { notice: Report::Replica(notice), release }
        }
        Effect::Notify { notice: FromDiskMachine::Job(job), release } => {
            Effect::Notify { notice: Report::Job(job), release }
        }
        Effect::Persist(record) => Effect::Persist(record),
        Effect::Send { to, message, release } => Effect::Send { to, message, release },
        Effect::SetTimer { timer, after } => Effect::SetTimer { timer: DrivenTimer::Replica(timer), after },
        Effect::CancelTimer(timer) => Effect::CancelTimer(DrivenTimer::Replica(timer)),
        Effect::Load { log, from, upto } => Effect::Load { log, from, upto },
    }
}

impl Machine for DrivenReplica {
    type Config = ();
    type Message = Message;
    type Timer = DrivenTimer;
    type Request = ErasedRequest;
    type Cell = Cell;
    type Entry = Entry<Operation>;
    type Notice = Report;

    const CAPABILITIES: Capabilities = Replica::<Erased>::CAPABILITIES;

    fn for_peer(message: Message, peer: Capabilities) -> Option<Message> {
        Replica::<Erased>::for_peer(message, peer)
    }

    fn damage_request(log: LogId, index: u64) -> Option<ErasedRequest> {
        Replica::<Erased>::damage_request(log, index)
    }

    fn origin(&self) -> Option<Origin> {
        self.replica.origin()
    }

    fn admit_message(&mut self, from: NodeId, origin: Option<Origin>, message: &Self::Message) -> bool {
        self.replica.admit_message(from, origin, message)
    }

    fn is_urgent(message: &Message) -> bool {
        Replica::<Erased>::is_urgent(message)
    }

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        let is_chunk = matches!(input, Input::Timer(DrivenTimer::Chunk));
        let Some(input) = self.lower(input, cx) else { return };
        let start = Stopwatch::start();
        let is_request = matches!(input, Input::Request(_));
        if let (Input::Timer(Timer::Clock), InnerReplica::OnDisk(disk)) = (&input, &self.replica) {
            disk.workers.watch_checkpoint(&self.state);
        }
        let is_start = matches!(input, Input::Start);
        let retry_time = matches!(input, Input::Timer(Timer::Retry)).then(|| cx.now());
        // Skip this bookkeeping for requests and heartbeats. Most steps of a host are heartbeats, whose cost
        // is dominated by the memory that they touch.
        if !(is_request || is_start || self.is_shared_heartbeat(&input)) {
            self.adopt_share();
            self.report_space(start, cx);
        }
        self.step_replica(input, start, cx);
        if let Some(now) = retry_time {
            // The report only ends waits as unknown, so it need not wait for an fsync.
            cx.notify_immediate(Report::RetryInterval(now));
        }
        if is_chunk {
            self.chunk_time = start.elapsed();
        }
        if is_start {
            self.report_space(start, cx);
        }
        if !self.backups.is_empty() {
            self.capture(cx);
        }
        if self.state.is_stopping.load(Ordering::Relaxed) {
            self.continue_stop(start, cx);
        }
        self.state.feed.publish(self.replica.applied(), self.replica.leadership());
        // Don't publish the health after a request. Requests are the most frequent input, and a message or
        // timer that does publish it follows soon.
        if !is_request {
            let mut health = lock(&self.state.health);
            self.publisher.publish(&self.replica, cx.now(), &mut health);
            if let InnerReplica::OnDisk(disk) = &self.replica {
                health.condition = disk.machine.on_disk.condition(health.condition.clone(), cx.now());
            }
            health.at = self.state.runtime.now();
        }
    }
}
