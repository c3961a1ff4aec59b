//! The ledger decides when each effect may leave a node. It holds a message back until the records that the
//! message depends on are durable (write-ahead), and lets the records of many steps share one fsync (group
//! commit). Every driver, the simulator and the model checker use it.
//!
//! The ledger stands between a machine and its driver, and does no I/O itself:
//! - It delays [after-persist](Release::AfterPersist) effects until every record before them is durable.
//!   [Immediate](Release::Immediate) effects are not delayed.
//! - It drops an after-persist message to another node if the last effect that waits for the disk is an equal
//!   message to the same node. Other duplicates are kept.
//! - It groups records into batches, so that one sync serves many steps.
//! - It keeps the node's timers and reports which is due.
//!
//! **To run a machine, use a [node](crate::node)**, which contains a ledger. A loop around a bare ledger has these steps:
//! 1. [`Machine::step`] with a [`LedgerContext`] from [`Ledger::context`];
//! 2. take each [`Output`] from [`Ledger::next_output`] and carry it out;
//! 3. if no batch is being written: [`Ledger::begin_batch`], write [`Ledger::batch`] and sync, then
//!    [`Ledger::complete`] and go to 2. [`Ledger::complete_into`] does both in one call;
//! 4. wait for a message, a request, the completion of the batch, or the time [`Ledger::next_due`], but never while
//!    the ledger [has work](Ledger::has_work).
//!
//! # How a machine learns that a record is durable
//! No input reports a finished write. Instead, a node sends a message to itself, called a *loopback*. The
//! ledger delivers it only when all earlier records are durable. [`docs/learn/decisions.md`] has the reason.
//!
//! [`docs/learn/decisions.md`]: ../../quorate/manual/decisions/index.html
//!
//! # Example
//! The loop checks for outputs again after each batch, because completing a batch releases the outputs that
//! waited for it.
//!
#![cfg_attr(feature = "raft", doc = "```")]
#![cfg_attr(not(feature = "raft"), doc = "```ignore")]
//! use quorate::durable::{Image, Recover};
//! use quorate::id::{ClusterId, NodeId};
//! use quorate::ledger::{LedgerOf, Output};
//! use quorate::machine::{Input, Machine};
//! use quorate::raft::{Config, Member, Raft};
//! use quorate::time::Time;
//!
//! let me = NodeId(1);
//! let mut disk = Image::default();
//! let mut raft = Raft::<u64>::recover(Member { me, config: Config::new(ClusterId(1), [me]).into() }, &disk, 0)?;
//! let mut ledger = LedgerOf::<Raft<u64>>::new(me);
//! let mut now = Time::ZERO;
//! let draw = || 4; // only a node without peers can do without random numbers
//! raft.step(Input::Start, &mut ledger.context(now, draw));
//! while !raft.is_leader() {
//!     if let Some(output) = ledger.next_output() {
//!         if let Output::Loopback(message) = output {
//!             raft.step(Input::Message { from: me, message }, &mut ledger.context(now, draw));
//!         }
//!     } else if let Some(batch) = ledger.begin_batch(4096) {
//!         ledger.batch().try_for_each(|record| disk.apply(record.clone()))?;
//!         ledger.complete(batch); // after the sync
//!     } else {
//!         now = ledger.next_due().ok_or("no timer is set")?; // sleep
//!         let timer = ledger.expire(now).ok_or("no timer is due")?;
//!         raft.step(Input::Timer(timer), &mut ledger.context(now, draw));
//!     }
//! }
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # A store that persists within the step
//! If a record is durable as soon as it is written, as in battery-backed memory, no effect has to wait, and you can
//! do without the ledger's queues. Implement [`Context`] yourself, and carry out each effect when it is emitted. On
//! a disk that needs an fsync, this would cost one fsync for each record, so use a [node](crate::node) there.
//!
//! Three rules replace the ledger:
//! 1. A record must be durable before `emit` returns. If the write fails, stop the node before it emits anything
//!    else, because the next effect may claim that the record is durable.
//! 2. A message to the node itself and the result of a load are inputs. Queue them, and step them in order
//!    afterwards.
//! 3. Keep the [`Timers`], and draw their delays at random.
//!
#![cfg_attr(feature = "raft", doc = "```")]
#![cfg_attr(not(feature = "raft"), doc = "```ignore")]
//! use std::collections::VecDeque;
//!
//! use quorate::durable::{Image, Recover};
//! use quorate::id::{ClusterId, NodeId, RequestId};
//! use quorate::ledger::Timers;
//! use quorate::machine::{Context, Effect, EffectOf, Input, InputOf, Machine};
//! use quorate::raft::{Cell, Config, Entry, Fate, Member, Notice, Raft, Request, Timer};
//! use quorate::time::Time;
//!
//! const ME: NodeId = NodeId(1);
//!
//! #[derive(Default)]
//! struct Host {
//!     now: Time,
//!     store: Image<Cell, Entry<u64>>,
//!     timers: Timers<Timer>,
//!     inputs: VecDeque<InputOf<Raft<u64>>>,
//!     notices: Vec<Notice<u64>>,
//! }
//!
//! impl Context<Raft<u64>> for Host {
//!     fn now(&self) -> Time {
//!         self.now
//!     }
//!
//!     fn choose(&mut self, upto: u32) -> u32 {
//!         upto / 2 // only a node without peers can do without random numbers
//!     }
//!
//!     fn emit(&mut self, effect: EffectOf<Raft<u64>>) {
//!         match effect {
//!             Effect::Persist(record) => self.store.apply(record).expect("the write must succeed"),
//!             Effect::Send { to: ME, message, .. } => self.inputs.push_back(Input::Message { from: ME, message }),
//!             Effect::Send { .. } => {} // hand the message to your network
//!             Effect::Load { log, from, upto } => {
//!                 let entries = self.store.range(log, from..=upto).cloned().collect();
//!                 self.inputs.push_back(Input::Loaded { log, from, entries });
//!             }
//!             Effect::SetTimer { timer, after } => {
//!                 let delay = after.at(self.choose(u32::MAX));
//!                 self.timers.set(timer, self.now.after(delay));
//!             }
//!             Effect::CancelTimer(timer) => self.timers.cancel(timer),
//!             Effect::Notify { notice, .. } => self.notices.push(notice),
//!         }
//!     }
//! }
//!
//! fn step(raft: &mut Raft<u64>, host: &mut Host, input: InputOf<Raft<u64>>) {
//!     raft.step(input, host);
//!     while let Some(input) = host.inputs.pop_front() {
//!         raft.step(input, host);
//!     }
//! }
//!
//! let mut host = Host::default();
//! let member = Member { me: ME, config: Config::new(ClusterId(1), [ME]).into() };
//! let mut raft = Raft::recover(member, &host.store, 0)?;
//! step(&mut raft, &mut host, Input::Start);
//!
//! host.now = host.timers.next_due().ok_or("no timer is set")?; // sleep until the election timeout
//! let timer = host.timers.expire(host.now).ok_or("no timer is due")?;
//! step(&mut raft, &mut host, Input::Timer(timer));
//!
//! step(&mut raft, &mut host, Input::Request(Request::Propose { id: RequestId(1), commands: [42].into() }));
//! assert!(matches!(host.notices.last(), Some(Notice::Settled { outcome: Fate::Committed { .. }, .. })));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! If your transport limits the length of messages, also implement [`Context::codec`], so that the machine can split
//! long ones.

#[cfg(feature = "arbitrary")]
mod arbitrary_impls;
#[cfg(feature = "serde")]
mod serial;
mod timer_tree;
mod timers;

use alloc::collections::VecDeque;

use crate::durable::Record;
use crate::id::{LogId, NodeId};
use crate::machine::{Codec, Context, Effect, EffectOf, Machine, RecordOf, Release};
use crate::time::{Delay, Time};

pub use timers::Timers;

/// An action for the driver to carry out now.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[allow(clippy::exhaustive_enums, reason = "a driver that skipped an output would break the machine")]
pub enum Output<M, N> {
    /// Send a message to another node, never to the node itself. The message may be lost.
    Send {
        /// The receiver.
        to: NodeId,
        /// The message.
        message: M,
    },
    /// Feed this message back to the machine as a message from itself, after the outputs before it. Everything that
    /// the machine persisted before it is durable.
    Loopback(M),
    /// Notify the application.
    Notify(N),
    /// Read a range of a log, and feed the entries back as [`Input::Loaded`](crate::machine::Input::Loaded).
    Load {
        /// The log to read.
        log: LogId,
        /// The first index wanted.
        from: u64,
        /// The last index wanted.
        upto: u64,
    },
}

/// The outputs of machine `Mc`.
pub type OutputOf<Mc> = Output<<Mc as Machine>::Message, <Mc as Machine>::Notice>;

/// The ledger of machine `Mc`.
pub type LedgerOf<Mc> = Ledger<
    <Mc as Machine>::Message,
    <Mc as Machine>::Timer,
    <Mc as Machine>::Cell,
    <Mc as Machine>::Entry,
    <Mc as Machine>::Notice,
>;

/// A record that is not durable yet, or an output that waits for the records before it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[allow(clippy::exhaustive_enums, reason = "model checkers handle both variants")]
pub enum PendingEffect<M, V, E, N> {
    /// A record, not yet durable.
    Record(Record<V, E>),
    /// An output that waits for the records before it.
    Output(Output<M, N>),
}

/// Proof that a batch was begun. Pass it to [`Ledger::complete`] once the batch is durable.
///
/// If the write or the sync failed, drop it. The outputs that wait for records are then never released. This is
/// intended: after a failed sync the content of the disk is unknown, and only recovery can read it.
#[derive(Debug)]
#[must_use = "complete the batch once it is durable"]
pub struct Batch {
    records: usize,
}

impl Batch {
    /// The number of records in the batch; never 0.
    #[must_use]
    pub const fn records(&self) -> usize {
        self.records
    }
}

/// The pending effects, batches and timers of one node. See the [module](self).
///
/// A ledger that was serialised while a batch was being written never releases that batch, as if the write had
/// failed.
#[doc(alias = "write-ahead log")]
#[doc(alias = "group commit")]
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub struct Ledger<M, T, V, E, N> {
    me: NodeId,
    /// Records that are not durable yet, and the outputs that wait for them, in the order in which the
    /// machine emitted them. Invariant: the first element is a record, because an output with no record
    /// before it goes to `ready`.
    pending: VecDeque<PendingEffect<M, V, E, N>>,
    /// The number of records in `pending`. A batch usually takes them all, and then needs no pass over `pending`.
    #[cfg_attr(feature = "serde", serde(skip))]
    records: usize,
    /// The number of records in the batch that is being written: the first ones in `pending`.
    writing: usize,
    /// Outputs that may leave now, in order.
    ready: VecDeque<Output<M, N>>,
    #[cfg_attr(feature = "check", permute(skip))]
    timers: Timers<T>,
}

impl<M, T: Copy + Ord, V, E, N> Ledger<M, T, V, E, N> {
    /// An empty ledger for node `me`. Create a new one at every start: a crash loses everything that waited in the
    /// old one.
    #[must_use]
    pub fn new(me: NodeId) -> Self {
        Self {
            me,
            pending: VecDeque::new(),
            records: 0,
            writing: 0,
            ready: VecDeque::new(),
            timers: Timers::new(),
        }
    }

    /// A context for one step at time `now`. `draw` returns random numbers for choices and jitter, uniform over all
    /// of `u32`.
    pub fn context<D: FnMut() -> u32>(&mut self, now: Time, draw: D) -> LedgerContext<'_, M, T, V, E, N, D> {
        LedgerContext { ledger: self, now, draw, encoding_check: None, codec: None }
    }

    /// Handles one effect of a step at time `now`. `draw` is the source of jitter for timers.
    fn handle_effect(&mut self, effect: Effect<M, T, V, E, N>, now: Time, draw: &mut impl FnMut() -> u32)
    where
        M: PartialEq,
    {
        match effect {
            Effect::Persist(record) => self.persist(record),
            Effect::SetTimer { timer, after } => self.set_timer(timer, after, now, draw),
            Effect::CancelTimer(timer) => self.timers.cancel(timer),
            Effect::Send { to, message, release } => self.send(to, message, release),
            Effect::Notify { notice, release } => self.enqueue(Output::Notify(notice), release),
            Effect::Load { log, from, upto } => {
                self.enqueue(Output::Load { log, from, upto }, Release::AfterPersist);
            }
        }
    }

    fn set_timer(&mut self, timer: T, after: Delay, now: Time, draw: &mut impl FnMut() -> u32) {
        let delay = if after.max > after.min { after.at(draw()) } else { after.min };
        self.timers.set(timer, now.after(delay));
    }

    #[inline]
    fn persist(&mut self, record: Record<V, E>) {
        self.pending.push_back(PendingEffect::Record(record));
        self.records += 1;
    }

    // `send` and `enqueue` are always inlined, so that the output is constructed directly in the queue
    // instead of being moved there.
    #[inline(always)]
    fn send(&mut self, to: NodeId, message: M, release: Release)
    where
        M: PartialEq,
    {
        if to == self.me {
            // A message to ourselves ignores `release` and always waits for the disk, because the machine
            // takes its arrival as proof that all earlier records are durable.
            return self.enqueue(Output::Loopback(message), Release::AfterPersist);
        }
        // While our disk hangs, a peer may retry the same request indefinitely, and our identical replies
        // would pile up in `pending`. So drop a message that equals the last pending effect. That is safe,
        // because the network could lose the duplicate anyway.
        let is_repeated = release == Release::AfterPersist
            && self.pending.back().and_then(PendingEffect::as_send) == Some((to, &message));
        if !is_repeated {
            self.enqueue(Output::Send { to, message }, release);
        }
    }

    #[inline(always)]
    fn enqueue(&mut self, output: Output<M, N>, release: Release) {
        if release == Release::Immediate || self.pending.is_empty() {
            self.ready.push_back(output);
        } else {
            self.pending.push_back(PendingEffect::Output(output));
        }
    }

    /// The next output that may leave now, if any.
    #[inline]
    pub fn next_output(&mut self) -> Option<Output<M, N>> {
        self.ready.pop_front()
    }

    /// Begins a batch of the first pending records, at most `at_most` of them. Returns `None` if there are none, or
    /// if a batch is already being written.
    #[inline]
    pub fn begin_batch(&mut self, at_most: usize) -> Option<Batch> {
        if self.writing > 0 || self.pending.is_empty() {
            return None;
        }
        self.writing = self.records.min(at_most);
        (self.writing > 0).then_some(Batch { records: self.writing })
    }

    /// The records of the batch that is being written, in the order in which they must become durable.
    ///
    /// They may become durable together or one by one, but never a later record before an earlier one.
    pub fn batch(&self) -> impl Iterator<Item = &Record<V, E>> {
        let records = self.pending.iter().filter_map(|held| match held {
            PendingEffect::Record(record) => Some(record),
            PendingEffect::Output(_) => None,
        });
        records.take(self.writing)
    }

    /// Call this once `batch`, which this ledger began, is durable. Releases the outputs that waited for it.
    pub fn complete(&mut self, batch: Batch) {
        let released = self.end_batch(batch);
        for held in self.pending.drain(..released) {
            if let PendingEffect::Output(output) = held {
                self.ready.push_back(output);
            }
        }
    }

    /// Completes the batch that is being written, if there is one.
    pub(crate) fn complete_writing(&mut self) {
        self.complete(Batch { records: self.writing });
    }

    /// As [`complete`](Self::complete), but passes every output that may leave to `take`, in the order of
    /// [`next_output`](Self::next_output), instead of queueing it. Also passes each record of the batch, in its place
    /// among the outputs.
    ///
    /// This saves a driver one queue. An in-memory store may apply the records as they come: each comes before the
    /// outputs that waited for it. Feed a [loopback](Output::Loopback) to the machine after this call has returned,
    /// and before anything that leaves later.
    #[inline]
    pub fn complete_into(&mut self, batch: Batch, mut take: impl FnMut(PendingEffect<M, V, E, N>)) {
        let released = self.end_batch(batch);
        while let Some(output) = self.ready.pop_front() {
            take(PendingEffect::Output(output));
        }
        // `drain` has a fixed cost, which the small batches of a store in memory would not earn back.
        for _ in 0..released {
            if let Some(held) = self.pending.pop_front() {
                take(held);
            }
        }
    }

    /// Ends the write of `batch`, and returns how many pending effects that releases: all before the first record
    /// that was not in the batch.
    #[inline]
    fn end_batch(&mut self, batch: Batch) -> usize {
        let durable = batch.records.min(self.writing);
        self.writing = 0;
        self.records -= durable;
        if self.records == 0 { self.pending.len() } else { self.position_of_record(durable) }
    }

    /// The position in `pending` of the record that has `earlier` records before it.
    #[inline(never)]
    fn position_of_record(&self, earlier: usize) -> usize {
        let mut records =
            self.pending.iter().enumerate().filter(|(_, held)| matches!(held, PendingEffect::Record(_)));
        records.nth(earlier).map_or(self.pending.len(), |(position, _)| position)
    }

    /// Whether an output is ready, or a batch can begin. An event loop must not sleep then.
    #[must_use]
    pub fn has_work(&self) -> bool {
        !self.ready.is_empty() || (self.writing == 0 && self.has_pending())
    }

    /// The outputs that may leave, in order.
    pub(crate) fn ready_outputs(&self) -> impl ExactSizeIterator<Item = &Output<M, N>> {
        self.ready.iter()
    }

    /// Whether a load or a notice is among the outputs that may leave.
    pub(crate) fn has_ready_load_or_notice(&self) -> bool {
        self.ready.iter().any(|output| matches!(output, Output::Load { .. } | Output::Notify(_)))
    }

    /// Whether any record waits to become durable.
    #[must_use]
    pub fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// All records that are not durable, and the outputs that wait for them, in order. A crash keeps a prefix
    /// of the records. It may lose an output although it keeps a later record, because one fsync can cover
    /// the records on both sides of that output.
    pub fn pending(&self) -> impl ExactSizeIterator<Item = &PendingEffect<M, V, E, N>> + DoubleEndedIterator {
        self.pending.iter()
    }

    /// The number of points at which a crash can cut the [`pending`](Self::pending) effects: one for each output, and one
    /// for each [change](Record::changes) of a record.
    #[must_use]
    pub fn pending_changes(&self) -> usize {
        self.pending.iter().map(PendingEffect::changes).sum()
    }

    /// The pending effects that can still happen if the node crashes after `kept` changes. The crash may also
    /// lose outputs among them: see [`pending`](Self::pending). A record of several entries is split into one
    /// record for each.
    pub fn kept_by_crash(&self, kept: usize) -> impl Iterator<Item = PendingEffect<M, V, E, N>>
    where
        M: Clone,
        V: Clone,
        E: Clone,
        N: Clone,
    {
        let changes = self.pending.iter().flat_map(|held| {
            let (records, output) = match held {
                PendingEffect::Record(record) => (Some(record.split()), None),
                output @ PendingEffect::Output(_) => (None, Some(output.clone())),
            };
            records.into_iter().flatten().map(PendingEffect::Record).chain(output)
        });
        changes.take(kept)
    }

    /// When the next timer is due. Sleep until then only if the ledger [has no work](Self::has_work).
    #[must_use]
    pub fn next_due(&self) -> Option<Time> {
        self.timers.next_due()
    }

    /// Removes and returns the earliest timer that is due at `now`. Feed it to the machine.
    pub fn expire(&mut self, now: Time) -> Option<T> {
        self.timers.expire(now)
    }

    /// The timers.
    #[must_use]
    pub const fn timers(&self) -> &Timers<T> {
        &self.timers
    }

    /// The timers, for a model checker that expires them in any order.
    pub const fn timers_mut(&mut self) -> &mut Timers<T> {
        &mut self.timers
    }
}

impl<M: Ord, T, V, E, N> Ledger<M, T, V, E, N> {
    /// Sorts each run of consecutive pending sends and removes duplicates in it. For model checkers whose network
    /// reorders and duplicates messages: no node can notice the difference. Records, notices, loads and
    /// loopbacks keep their places.
    pub fn canonicalize(&mut self) {
        if self.pending.len() < 2 {
            return;
        }
        let held = self.pending.make_contiguous();
        for run in held.chunk_by_mut(|a, b| a.as_send().is_some() && b.as_send().is_some()) {
            // Insertion sort. The runs are short, and the standard library's sort would add compile time for
            // every machine type.
            for end in 1..run.len() {
                let mut at = end;
                while at > 0 && run[at].as_send() < run[at - 1].as_send() {
                    run.swap(at, at - 1);
                    at -= 1;
                }
            }
        }
        let mut index = 1;
        while index < self.pending.len() {
            let repeated = match (self.pending.get(index - 1), self.pending.get(index)) {
                (Some(before), Some(here)) => here.as_send().is_some() && before.as_send() == here.as_send(),
                _ => false,
            };
            if repeated {
                self.pending.remove(index);
            } else {
                index += 1;
            }
        }
    }
}

impl<M, V, E, N> PendingEffect<M, V, E, N> {
    /// The number of changes that a crash can separate: one for an output, [`Record::changes`] for a record.
    #[must_use]
    pub fn changes(&self) -> usize {
        match self {
            Self::Record(record) => record.changes(),
            Self::Output(_) => 1,
        }
    }

    fn as_send(&self) -> Option<(NodeId, &M)> {
        match self {
            Self::Output(Output::Send { to, message }) => Some((*to, message)),
            _ => None,
        }
    }
}

/// The [`Context`] of one step: passes the effects to a [`Ledger`].
#[derive(Debug)]
pub struct LedgerContext<'a, M, T, V, E, N, D> {
    ledger: &'a mut Ledger<M, T, V, E, N>,
    now: Time,
    draw: D,
    encoding_check: Option<fn(&M) -> bool>,
    codec: Option<Codec<M>>,
}

impl<M, T, V, E, N, D> LedgerContext<'_, M, T, V, E, N, D> {
    /// Answers [`Context::codec`] with `codec`. Use the same one on all nodes.
    #[must_use]
    pub const fn with_codec(mut self, codec: Codec<M>) -> Self {
        self.codec = Some(codec);
        self
    }

    /// Answers [`Context::can_encode`] with `check`: for the wire format, `|message| wire::check(message).is_ok()`.
    #[must_use]
    pub fn with_encoding_check(mut self, check: fn(&M) -> bool) -> Self {
        self.encoding_check = Some(check);
        self
    }
}

impl<Mc, D> Context<Mc> for LedgerContext<'_, Mc::Message, Mc::Timer, Mc::Cell, Mc::Entry, Mc::Notice, D>
where
    Mc: Machine,
    D: FnMut() -> u32,
{
    fn now(&self) -> Time {
        self.now
    }

    fn choose(&mut self, upto: u32) -> u32 {
        // Scales the random number to `0..upto`. The result is uniform except for a bias below upto / 2^32.
        let scaled = (u64::from((self.draw)()) * u64::from(upto)) >> 32;
        u32::try_from(scaled).unwrap_or(0)
    }

    fn emit(&mut self, effect: EffectOf<Mc>) {
        self.ledger.handle_effect(effect, self.now, &mut self.draw);
    }

    fn codec(&self) -> Option<Codec<Mc::Message>> {
        self.codec
    }

    fn can_encode(&self, message: &dyn Fn() -> Mc::Message) -> bool {
        self.encoding_check.is_none_or(|check| check(&message()))
    }

    // The methods below behave like the trait's defaults, but call the ledger directly. The defaults
    // construct an `Effect` first, and moving that large enum is a significant part of the cost of a step.

    fn persist(&mut self, record: RecordOf<Mc>) {
        self.ledger.persist(record);
    }

    fn send(&mut self, to: NodeId, message: Mc::Message) {
        self.ledger.send(to, message, Release::AfterPersist);
    }

    #[inline]
    fn send_immediate(&mut self, to: NodeId, message: Mc::Message) {
        self.ledger.send(to, message, Release::Immediate);
    }

    fn set_timer(&mut self, timer: Mc::Timer, after: Delay) {
        self.ledger.set_timer(timer, after, self.now, &mut self.draw);
    }

    #[inline(always)]
    fn notify(&mut self, notice: Mc::Notice) {
        self.ledger.enqueue(Output::Notify(notice), Release::AfterPersist);
    }

    fn notify_immediate(&mut self, notice: Mc::Notice) {
        self.ledger.enqueue(Output::Notify(notice), Release::Immediate);
    }
}
