//! The host of one node: the shipped `DiskMachine`, with a store, a database, and two workers.
//!
//! The store and the database become durable independently, so the data can be ahead of the log. The one ledger of a world would
//! order their writes. Therefore a host contains both disks, and its [`Event`]s flush them and crash the process.
//!
//! A [`Part`] acts at once, unless it is held. Then each of its steps is an event. So a world holds only the parts that it is about.

// Declared here, because the generators and the tests include this file by its path.
#[path = "corruption.rs"]
pub(crate) mod corruption;
#[path = "promises.rs"]
pub(crate) mod promises;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use quorate::durable::{Image, Record, Recover, RecoverError};
use quorate::id::{ClusterId, LogId, NodeId, RequestId};
use quorate::ledger::{LedgerOf, Output, PendingEffect};
use quorate::machine::{Context, Effect, EffectOf, Input, InputOf, Machine, Origin, Release};
use quorate::raft::{self, Cell, Entry, EntryPayload, Index, LOG};
use quorate::replicated::{Halt, Member, Message, Notice, Operation, Replica, Request, Timer};
use serde::{Deserialize, Serialize};

use super::database::{Data, Database, FILE};
use super::internal::InnerContext;
use super::internal::replicated::defer_catching_up;
use super::internal::replicated::disk::{
    DiskMachine, Echo, Finished, FromDiskMachine, Job, JobResult, Opening, Response, Stamp, ToDiskMachine,
    with_notice, with_request,
};
use corruption::{CORRUPTION, CorruptStore};
use promises::{PROMISES, Promises};

pub(super) const INVARIANTS: &str = "a node's own invariants";
pub(super) const JOBS: &str = "a worker gets one job at a time, which fits its files";
pub(super) const READER: &str = "no copy is made without a reader";
pub(super) const MARKER: &str = "a marker is never sent";
pub(super) const WRONG_STATE: &str = "a state that is older than the log, or foreign, never serves";

/// A host that takes more steps for one input loops for ever.
const MAX_STEPS: usize = 100_000;

pub(super) type Store = Image<Cell, Entry<Operation>>;
type Node = Replica<Echo>;

/// What works beside the steps of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum Part {
    /// Makes one record durable.
    Store,
    /// Passes one loopback, or the result of one read of the store, to the replica.
    Inbox,
    /// The worker that changes the database. A job takes two steps: its effect, and the arrival of its result.
    Writer,
    /// The worker that copies the database.
    Copier,
}

pub(super) const PARTS: [Part; 4] = [Part::Store, Part::Inbox, Part::Writer, Part::Copier];

/// What happens before a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Outage {
    /// The page cache survives.
    Kill,
    PowerCut,
    /// An operator deletes the database.
    Deletion,
    /// An operator puts the database of another cluster in its place.
    Swap,
    /// The process recovers its node again. The results that were on their way to the old one may still arrive.
    Recovery,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Event {
    Call(Request<Response, ()>),
    /// A timer expires once, for worlds in which it otherwise never does.
    Expire(Timer),
    Hold(Part),
    Advance(Part),
    /// Ends the hold and the failures of a part.
    Resume(Part),
    /// The jobs of a worker fail. One that has had its effect already fails too.
    Break(Part),
    /// The operating system writes the database back.
    Flush,
    Restart(Outage),
    /// Whether all messages from and to this host are lost.
    Isolate(bool),
    /// This entry of the store is unreadable, until it is replaced. A restart does not change that.
    Rot(LogId, u64),
    /// An operator repairs the device, so that all entries are readable again.
    RepairDevice,
    /// A result from before an [`Outage::Recovery`] arrives.
    StaleResult,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Report {
    Notice(Notice<Response, ()>),
    /// A read has passed its barrier, and has found this number of rows.
    Read(RequestId, usize),
    Committed(Index, Entry<Operation>),
    Job(Job),
    Violated(&'static str),
}

/// The job of a worker.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Task {
    /// It waits for this number of records.
    Queued(Job, usize),
    Done(JobResult),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Host {
    pub(super) store: Store,
    pub(super) database: Database,
    machine: DiskMachine<Echo>,
    /// Why the start was refused, if it was. That is `Halt::Damaged` if the store could not be read.
    refusal: Option<Halt>,
    /// The number of recoveries in this process, and the results of the runs before them.
    run: u64,
    stale: VecDeque<Finished>,
    /// Whether the replica catches up only once something needs that.
    defers_catching_up: bool,
    /// The operator's mistake, if any, after which this node may halt.
    pub(super) mistake: Option<Outage>,
    /// Whether a job has failed in this run.
    pub(super) has_failed: bool,
    /// Whether any entry has been unreadable in this run, and those that still are.
    pub(super) has_rotted: bool,
    pub(super) unreadable: BTreeSet<(LogId, u64)>,
    pub(super) is_isolated: bool,
    ledger: LedgerOf<Node>,
    timers: BTreeSet<Timer>,
    inbox: VecDeque<InputOf<Node>>,
    tasks: BTreeMap<Part, Task>,
    held: BTreeSet<Part>,
    broken: BTreeSet<Part>,
    /// The last entry of the snapshot, when this run began.
    first_snapshot: Index,
    promises: Promises,
}

impl Deref for Host {
    type Target = DiskMachine<Echo>;

    fn deref(&self) -> &Self::Target {
        &self.machine
    }
}

impl DerefMut for Host {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.machine
    }
}

impl Machine for Host {
    type Config = (Member, Store, Database);
    type Message = Message;
    type Timer = Timer;
    type Request = Event;
    type Cell = ();
    type Entry = ();
    type Notice = Report;

    fn origin(&self) -> Option<Origin> {
        self.replica.origin()
    }

    fn admit_message(&mut self, from: NodeId, origin: Option<Origin>, message: &Message) -> bool {
        !self.is_isolated && self.machine.admit_message(from, origin, message)
    }

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        match input {
            Input::Start => self.feed(Input::Start, cx),
            Input::Message { from, message } if !self.is_isolated => {
                self.feed(Input::Message { from, message }, cx);
            }
            Input::Timer(timer) => {
                self.timers.remove(&timer);
                self.feed(Input::Timer(timer), cx);
            }
            Input::Request(event) => self.on_event(event, cx),
            Input::Message { .. } | Input::Loaded { .. } => {}
        }
        for _ in 0..MAX_STEPS {
            let is_free = |part: &Part| !self.held.contains(part) && self.can_advance(*part);
            let Some(part) = PARTS.into_iter().find(is_free) else { return };
            self.advance(part, cx);
        }
        require(false, INVARIANTS, cx);
    }
}

impl Host {
    /// A host whose process is about to start.
    pub(super) fn new(member: Member, store: Store, mut database: Database) -> Result<Self, RecoverError> {
        database.delete_leftovers();
        let ledger = LedgerOf::<Node>::new(member.me);
        let replica = Node::recover(member, &store, 0)?;
        // `open` replaces this machine, unless the database is refused.
        let empty = Opening { run: 0, stamp: None, size: database.size() };
        let mut host = Self {
            first_snapshot: replica.status().snapshot,
            machine: DiskMachine::new(replica.clone(), empty).map_err(RecoverError::config)?,
            store,
            database,
            refusal: None,
            run: 0,
            stale: VecDeque::new(),
            defers_catching_up: false,
            mistake: None,
            has_failed: false,
            has_rotted: false,
            unreadable: BTreeSet::new(),
            is_isolated: false,
            ledger,
            timers: BTreeSet::new(),
            inbox: VecDeque::new(),
            tasks: BTreeMap::new(),
            held: BTreeSet::new(),
            broken: BTreeSet::new(),
            promises: Promises::default(),
        };
        host.open(replica);
        Ok(host)
    }

    /// Lets the replica of each run catch up only once something needs that. Otherwise its read would multiply the states.
    #[allow(dead_code, reason = "only the worlds need it")]
    pub(super) fn deferring_catch_up(mut self) -> Self {
        self.defers_catching_up = true;
        self.open(self.replica.clone());
        self
    }

    /// Gives the database to `replica`, which has taken no step.
    fn open(&mut self, mut replica: Node) {
        if self.defers_catching_up {
            defer_catching_up(&mut replica);
        }
        let opening = Opening {
            run: self.run,
            stamp: self.database.current.stamp.as_deref(),
            size: self.database.size(),
        };
        self.refusal = DiskMachine::new(replica, opening).map(|machine| self.machine = machine).err();
    }

    /// The result that [`Event::StaleResult`] would deliver.
    #[allow(dead_code, reason = "only the worlds need it")]
    pub(super) fn stale_result(&self) -> Option<&JobResult> {
        self.stale.front().map(|finished| &finished.result)
    }

    #[allow(dead_code, reason = "only the worlds need it")]
    pub(super) fn waits_for_sync(&self) -> bool {
        matches!(self.tasks.get(&Part::Writer), Some(Task::Queued(Job::Sync, _)))
    }

    pub(super) fn member(&self) -> Member {
        Member { me: self.replica.raft().id(), config: Arc::new(self.replica.config().clone()) }
    }

    pub(super) fn halt(&self) -> Option<Halt> {
        self.refusal.or(self.replica.halt())
    }

    pub(super) fn can_advance(&self, part: Part) -> bool {
        match part {
            Part::Store => self.ledger.has_pending(),
            Part::Inbox => !self.inbox.is_empty(),
            worker => matches!(self.tasks.get(&worker), Some(Task::Queued(_, 0) | Task::Done(_))),
        }
    }

    /// The store as a recovery sees it.
    pub(super) const fn corrupt_store(&self) -> CorruptStore<'_, Operation> {
        CorruptStore { store: &self.store, unreadable: &self.unreadable }
    }

    /// The bytes of the snapshot in the store.
    pub(super) fn snapshot_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let Some(Cell::Snapshot { chunks, .. }) = self.store.get(raft::SNAPSHOT) else { return bytes };
        for (_, entry) in self.store.log(*chunks) {
            if let EntryPayload::Chunk(chunk) = &entry.payload {
                bytes.extend(chunk.data.iter());
            }
        }
        bytes
    }

    /// Whether that snapshot contains the file of the database.
    pub(super) fn stores_copy(&self) -> bool {
        self.snapshot_bytes().windows(FILE.len()).any(|bytes| bytes == FILE.as_bytes())
    }

    fn on_event(&mut self, event: Event, cx: &mut impl Context<Self>) {
        match event {
            Event::Call(request) => self.feed(Input::Request(request), cx),
            Event::Expire(timer) => self.feed(Input::Timer(timer), cx),
            Event::Hold(part) => _ = self.held.insert(part),
            Event::Advance(part) if self.can_advance(part) => self.advance(part, cx),
            Event::Advance(_) => {}
            Event::Resume(part) => {
                self.held.remove(&part);
                self.broken.remove(&part);
            }
            Event::Break(part) => _ = self.broken.insert(part),
            Event::Flush => self.database.flush(),
            Event::Restart(outage) => self.restart(outage, cx),
            Event::Isolate(is_isolated) => self.is_isolated = is_isolated,
            Event::Rot(log, index) => {
                self.has_rotted = true;
                self.unreadable.insert((log, index));
            }
            Event::RepairDevice => self.unreadable.clear(),
            Event::StaleResult => {
                if let Some(finished) = self.stale.pop_front() {
                    self.call(Input::Request(ToDiskMachine::Finished(finished)), cx);
                }
            }
        }
    }

    fn restart(&mut self, outage: Outage, cx: &mut impl Context<Self>) {
        let mut database = self.database.clone();
        let mut mistake = self.mistake;
        let mut run = 0;
        let mut stale = VecDeque::new();
        match outage {
            Outage::Kill => {}
            Outage::Recovery => {
                run = self.run + 1;
                stale = self.stale.clone();
                stale.extend(self.tasks.values().filter_map(|task| match task {
                    Task::Done(result) => Some(self.finished(result.clone())),
                    Task::Queued(..) => None,
                }));
            }
            Outage::PowerCut => database.current = database.durable.clone(),
            Outage::Deletion | Outage::Swap => {
                let stamp = database.current.decoded_stamp().filter(|_| outage == Outage::Swap);
                let foreign = stamp.map(|stamp| Stamp { cluster: ClusterId(u64::MAX), ..stamp }.encode());
                mistake = Some(if foreign.is_some() { Outage::Swap } else { Outage::Deletion });
                database.current = Data { rows: Vec::new(), stamp: foreign };
                database.flush();
            }
        }
        let Ok(new) = Self::new(self.member(), self.store.clone(), database) else {
            return require(false, INVARIANTS, cx);
        };
        require(self.promises.are_kept_by(new.replica.raft()), PROMISES, cx);
        self.timers.iter().for_each(|timer| cx.cancel_timer(*timer));
        *self = Self {
            mistake,
            run,
            stale,
            defers_catching_up: self.defers_catching_up,
            is_isolated: self.is_isolated,
            held: self.held.clone(),
            promises: self.promises,
            has_rotted: !self.unreadable.is_empty(),
            unreadable: self.unreadable.clone(),
            ..new
        };
        self.open(self.replica.clone());
        if self.has_rotted {
            self.recover_from_corruption(cx);
        }
        self.feed(Input::Start, cx);
    }

    /// Repeats the recovery, this time with the unreadable entries, and compares the two results.
    fn recover_from_corruption(&mut self, cx: &mut impl Context<Self>) {
        let store = self.corrupt_store();
        let recovered = Node::recover(self.member(), &store, 0).ok();
        require(store.permits(recovered.as_ref().map(Node::raft), self.replica.raft()), CORRUPTION, cx);
        let Some(replica) = recovered else {
            self.refusal = Some(Halt::Damaged(self.replica.raft().last().index));
            return;
        };
        self.open(replica);
    }

    fn advance(&mut self, part: Part, cx: &mut impl Context<Self>) {
        match part {
            Part::Store => self.write_record(cx),
            Part::Inbox => self.inbox.pop_front().into_iter().for_each(|input| self.feed(input, cx)),
            worker => self.work(worker, cx),
        }
    }

    fn write_record(&mut self, cx: &mut impl Context<Self>) {
        let Some(batch) = self.ledger.begin_batch(1) else { return };
        let is_applied = self.ledger.batch().all(|record| self.store.apply(record.clone()).is_ok());
        self.ledger.complete(batch);
        self.unreadable.retain(|(log, index)| self.store.entry(*log, *index).is_some());
        let is_equal = self.ledger.has_pending() || self.replica.check_durable_state(&self.store).is_ok();
        require(is_applied && is_equal, INVARIANTS, cx);
        for task in self.tasks.values_mut() {
            if let Task::Queued(_, records) = task {
                *records = records.saturating_sub(1);
            }
        }
        self.release_outputs(cx);
    }

    fn work(&mut self, worker: Part, cx: &mut impl Context<Self>) {
        let failure = if worker == Part::Writer { JobResult::Failed } else { JobResult::CopyFailed };
        let is_broken = self.broken.contains(&worker);
        match self.tasks.remove(&worker) {
            Some(Task::Queued(job, _)) if is_broken && job != Job::DeleteCopy => {
                self.tasks.insert(worker, Task::Done(failure));
            }
            Some(Task::Queued(job, _)) => {
                let result = self.database.run(job);
                require(result.is_some(), JOBS, cx);
                self.tasks.insert(worker, Task::Done(result.unwrap_or(failure)));
            }
            Some(Task::Done(result)) => {
                let result = if is_broken && result != JobResult::CopyDeleted { failure } else { result };
                self.has_failed |= result == JobResult::Failed;
                self.finish(result, cx);
            }
            None => {}
        }
    }

    fn feed(&mut self, input: InputOf<Node>, cx: &mut impl Context<Self>) {
        self.call(with_request(input, ToDiskMachine::Replica), cx);
    }

    fn finish(&mut self, result: JobResult, cx: &mut impl Context<Self>) {
        self.call(Input::Request(ToDiskMachine::Finished(self.finished(result))), cx);
    }

    fn finished(&self, result: JobResult) -> Finished {
        Finished { run: self.run, result, size: Some(self.database.size()) }
    }

    /// Steps the shipped machine.
    fn call<C: Context<Self>>(&mut self, input: InputOf<DiskMachine<Echo>>, cx: &mut C) {
        let Self { refusal: None, machine, ledger, timers, .. } = self else { return };
        let committed = machine.replica.raft().commit();
        let mut jobs = Vec::new();
        let emit = |effect: EffectOf<DiskMachine<Echo>>, cx: &mut C| match effect {
            Effect::Notify { notice: FromDiskMachine::Job(job), release } => jobs.push((job, release)),
            Effect::SetTimer { timer, after } => {
                timers.insert(timer);
                cx.set_timer(timer, after);
            }
            Effect::CancelTimer(timer) => {
                timers.remove(&timer);
                cx.cancel_timer(timer);
            }
            effect => {
                let effect = with_notice(effect, |notice| match notice {
                    FromDiskMachine::Replica(notice) => notice,
                    FromDiskMachine::Job(_) => unreachable!("the first arm takes each job"),
                });
                Context::<Node>::emit(&mut ledger.context(cx.now(), || 0), effect);
            }
        };
        machine.step(input, &mut InnerContext::<Self, _, _, Message>::new(cx, emit));
        require(machine.on_disk.check(&machine.replica).is_ok(), INVARIANTS, cx);
        // A measurement changes nothing, so it takes no step of a worker.
        let measures = jobs.pop_if(|(job, _)| *job == Job::Measure).is_some();

        self.report_committed(committed, cx);
        jobs.into_iter().for_each(|(job, release)| self.queue(job, release, cx));
        self.release_outputs(cx);
        if measures {
            self.finish(JobResult::Measured, cx);
        }
    }

    fn followers(&self) -> &[raft::Progress] {
        match self.replica.raft().role() {
            raft::Role::Leader(leader) => &leader.progress,
            _ => &[],
        }
    }

    fn pending_records(&self) -> impl Iterator<Item = &Record<Cell, Entry<Operation>>> {
        self.ledger.pending().filter_map(|effect| match effect {
            PendingEffect::Record(record) => Some(record),
            PendingEffect::Output(_) => None,
        })
    }

    /// Reports the committed entries after `before`, as their records have them. Those in a received snapshot are unknown.
    fn report_committed(&self, before: Index, cx: &mut impl Context<Self>) {
        let raft = self.replica.raft();
        for index in before.max(raft.log_start().index).0 + 1..=raft.commit().0 {
            let appends = self.pending_records().filter(|it| matches!(it, Record::Append { log: LOG, .. }));
            let pending = appends.flat_map(Record::appended).filter(|(at, _)| *at == index).last();
            if let Some(entry) = pending.map(|(_, entry)| entry).or(self.store.entry(LOG, index)) {
                cx.notify_immediate(Report::Committed(Index(index), entry.clone()));
            }
        }
    }

    fn queue(&mut self, job: Job, release: Release, cx: &mut impl Context<Self>) {
        cx.notify_immediate(Report::Job(job.clone()));
        if matches!(job, Job::ReportNoRoom { .. }) {
            return;
        }
        let raft = self.replica.raft();
        let lacks_log =
            |peer: &raft::Progress| peer.last_reply().is_some() && peer.next <= raft.log_start().index;
        require(job != Job::Checkpoint || self.followers().iter().any(lacks_log), READER, cx);
        require(self.mistake != Some(Outage::Swap), WRONG_STATE, cx);

        let records = if release == Release::AfterPersist { self.pending_records().count() } else { 0 };
        let worker = if job.is_copying() { Part::Copier } else { Part::Writer };
        let earlier = self.tasks.insert(worker, Task::Queued(job, records));
        require(earlier.is_none(), JOBS, cx);
    }

    /// As a driver does, reports an unreadable entry first, and then returns the entries before it.
    fn load(&mut self, log: LogId, from: u64, upto: u64) {
        let limit = self.replica.config().raft.max_append_entries;
        let mut entries = Vec::new();
        for (entry, index) in self.store.range(log, from..=upto).take(limit).zip(from..) {
            if self.unreadable.contains(&(log, index)) {
                self.inbox.push_back(Input::Request(Request::Damaged { log, index }));
                break;
            }
            entries.push(entry.clone());
        }
        self.inbox.push_back(Input::Loaded { log, from, entries: entries.into_iter().collect() });
    }

    fn release_outputs(&mut self, cx: &mut impl Context<Self>) {
        while let Some(output) = self.ledger.next_output() {
            match output {
                Output::Send { to, message } => {
                    require(!has_chunk(&message) || self.stores_copy(), MARKER, cx);
                    if !self.is_isolated {
                        self.promises.on_sent(self.machine.replica.raft(), to, &message);
                        cx.send_immediate(to, message);
                    }
                }
                Output::Loopback(message) => {
                    let me = self.replica.raft().id();
                    self.promises.on_sent(self.machine.replica.raft(), me, &message);
                    self.inbox.push_back(Input::Message { from: me, message });
                }
                Output::Load { log, from, upto } => self.load(log, from, upto),
                Output::Notify(Notice::Answered { id, .. }) => {
                    let data = &self.database.current;
                    let is_own = self.mistake != Some(Outage::Swap);
                    require(is_own && data.last().index >= self.first_snapshot, WRONG_STATE, cx);
                    cx.notify_immediate(Report::Read(id, data.rows.len()));
                }
                Output::Notify(notice) => cx.notify_immediate(Report::Notice(notice)),
            }
        }
    }
}

/// Whether a message has bytes of a snapshot.
fn has_chunk(message: &Message) -> bool {
    let (Message::Raft(message) | Message::Snapshot(message) | Message::LeveledSnapshot { message, .. }) =
        message
    else {
        return false;
    };
    matches!(message, raft::Message::InstallSnapshot { chunk, .. } if chunk.data.is_some())
}

fn require(holds: bool, property: &'static str, cx: &mut impl Context<Host>) {
    if !holds {
        cx.notify_immediate(Report::Violated(property));
    }
}
