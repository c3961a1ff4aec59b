//! `TypedNode`, which runs a machine behind its ledger and leaves the encoding of messages to its caller.

use alloc::vec::Vec;
use core::time::Duration;
use core::{fmt, mem};

use super::draws::Draws;
use super::duties::{Departure, Duties, Format};
use crate::id::{LogId, NodeId};
use crate::ledger::{Ledger, LedgerOf, Output, OutputOf};
use crate::machine::{Codec, Input, InputOf, Machine, Origin, RecordOf};
use crate::time::Time;

/// The default limit for the number of records in one write batch.
const BATCH_RECORDS: usize = 4096;
/// The limit for the timers that expire in one [`Round`]. The same limit applies separately to its loopbacks
/// and loads together.
const ROUND_WORK: usize = 16;
/// The longest time between two measurements of free disk space. We also measure after each write, but other
/// programs can fill and free the disk while we are idle.
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);

/// What a [`TypedNode`] asks its event loop to do.
#[allow(clippy::exhaustive_enums, reason = "a loop that skipped an action would break the machine")]
#[allow(missing_debug_implementations, reason = "a machine's component types need not be Debug")]
pub enum TypedAction<Mc: Machine> {
    /// Send a message, adapted by [`Machine::for_peer`] to the capabilities of the receiver. It may be lost.
    Send {
        /// The receiver.
        to: NodeId,
        /// The receiver passes it to [`TypedNode::receive`].
        origin: Option<Origin>,
        /// The message.
        message: Mc::Message,
    },
    /// Make these records durable, in order, and then call [`TypedNode::written`].
    Write(Vec<RecordOf<Mc>>),
    /// Read a range of a log, and pass the entries to [`TypedNode::loaded`].
    Load {
        /// The log to read.
        log: LogId,
        /// The first index wanted.
        from: u64,
        /// The last index wanted.
        upto: u64,
    },
    /// Call [`TypedNode::measured`], if the store knows its size. Only a machine with a [quota](Machine::space_request) asks.
    Measure,
    /// Notify the application.
    Notify(Mc::Notice),
}

/// A machine with its ledger, timers and random numbers. See the [module](super).
///
/// Pass it each input, call [`poll`](Self::poll) until that returns `None`, and wait for the next input or the
/// [`deadline`](Self::deadline). Read `now` from a monotonic clock, after the input has arrived.
///
/// The transport has three duties at this layer:
///
/// 1. Verify the cluster, sender and receiver of each message, and carry its `origin` along. This keeps out other clusters with the
///    same ids.
/// 2. Announce [`Machine::CAPABILITIES`] to each peer, and pass outgoing messages through `Machine::for_peer`. Use
///    `Capabilities::NONE` for a peer that has announced nothing. A rolling upgrade depends on this.
/// 3. Call `Machine::fit_to_messages` before recovery, and `with_encoding` after it. The machine then refuses a payload that is too
///    long or would not read back, and sends a large CRDT in chunks.
pub struct TypedNode<Mc: Machine> {
    me: NodeId,
    machine: Mc,
    ledger: LedgerOf<Mc>,
    draws: Draws,
    format: Option<Format<Mc::Message>>,
    batch_records: usize,
    /// The emptied buffer of the last write batch, kept to save an allocation.
    spare_records: Vec<RecordOf<Mc>>,
    is_started: bool,
    round: Round,
    /// The timers that have expired in this round.
    expired: Vec<Mc::Timer>,
    /// When to next ask for the free disk space. `None` if the machine does not limit its disk usage.
    measure_at: Option<Time>,
    /// The steps since [`take_steps`](Self::take_steps).
    steps: usize,
}

/// Counts the work done since `poll` last returned `None`, which is when the event loop gets to receive
/// messages.
///
/// A machine splits long work, such as saving a snapshot, into steps. Each step triggers the next by setting
/// a timer again or by sending a loopback (a message to itself). If `poll` followed such a chain to its end,
/// incoming heartbeats would wait for all of it. So the work in a round is limited, and the next step of a
/// chain waits for the next round.
#[derive(Default)]
struct Round {
    /// The number of loopbacks and loads handled in this round.
    outputs: usize,
    /// Whether the last loopback has made another loopback ready. If so, further loopbacks wait for the next
    /// round.
    has_continuation: bool,
    has_written: bool,
}

impl<Mc: Machine> TypedNode<Mc> {
    /// Runs a `machine` that was just [recovered](crate::durable::Recover::recover). The first input or poll starts it.
    ///
    /// Draw a new `seed` from the operating system at each start: the ids of stores and clusters come from it. Nodes with different
    /// ids draw different numbers, even from the same seed.
    #[must_use]
    pub fn new(me: NodeId, machine: Mc, seed: u64) -> Self {
        let mut draws = Draws::new(seed);
        draws.mix(me.0);
        Self {
            me,
            machine,
            ledger: Ledger::new(me),
            draws,
            format: None,
            batch_records: BATCH_RECORDS,
            spare_records: Vec::new(),
            is_started: false,
            round: Round::default(),
            expired: Vec::with_capacity(ROUND_WORK),
            measure_at: Mc::space_request(0, 0).map(|_| Time::ZERO),
            steps: 0,
        }
    }

    /// Tells the machine how its messages are encoded. `check` returns whether a message reads back as written.
    #[must_use]
    pub fn with_encoding(mut self, codec: Codec<Mc::Message>, check: fn(&Mc::Message) -> bool) -> Self {
        self.format = Some(Format { codec, check });
        self
    }

    /// As [`with_encoding`](Self::with_encoding), for the [wire format](crate::wire) and messages of at most `max_bytes`.
    #[cfg(feature = "wire")]
    #[must_use]
    pub fn with_wire_encoding(self, max_bytes: usize) -> Self
    where
        Mc::Message: serde::Serialize + serde::de::DeserializeOwned,
    {
        self.with_encoding(Codec::counting_wire(max_bytes), |message| crate::wire::check(message).is_ok())
    }

    /// Limits a batch to this many records, but at least one. The default is 4,096.
    #[must_use]
    pub fn with_batch_records(mut self, at_most: usize) -> Self {
        self.batch_records = at_most.max(1);
        self
    }

    /// The machine. Its state may be ahead of the disk: reply to clients from notices.
    #[must_use]
    pub const fn machine(&self) -> &Mc {
        &self.machine
    }

    /// Passes a request of the application to the machine.
    pub fn request(&mut self, request: Mc::Request, now: Time) {
        self.step(Input::Request(request), now);
    }

    /// Passes a message of another node to the machine, if the machine [admits](Machine::admit_message) it. Returns whether it did.
    pub fn receive(&mut self, from: NodeId, origin: Option<Origin>, message: Mc::Message, now: Time) -> bool {
        self.start(now);
        let is_admitted = self.duties().admits(from, origin, &message);
        if is_admitted {
            self.step(Input::Message { from, message }, now);
        }
        is_admitted
    }

    /// Reports that the `records` of [`TypedAction::Write`] are durable. The node reuses their buffer.
    ///
    /// After a failed write or sync, drop the node instead, and recover: a second sync can succeed without the data.
    pub fn written(&mut self, mut records: Vec<RecordOf<Mc>>) {
        records.clear();
        self.spare_records = records;
        self.ledger.complete_writing();
        self.measure_at = self.measure_at.map(|_| Time::ZERO);
    }

    /// Answers [`TypedAction::Load`] with consecutive entries: at least one, unless there is none at `from`.
    pub fn loaded(&mut self, log: LogId, from: u64, entries: Vec<Mc::Entry>, now: Time) {
        self.step(Input::Loaded { log, from, entries }, now);
    }

    /// Answers [`TypedAction::Measure`] with the size of the store, and the bytes by which it can still grow.
    pub fn measured(&mut self, used_bytes: u64, free_bytes: u64, now: Time) {
        if let Some(request) = Mc::space_request(used_bytes, free_bytes) {
            self.request(request, now);
        }
    }

    /// When to [`poll`](Self::poll) again, unless an input arrives first. It is [`Time::ZERO`] while an action is ready.
    #[must_use]
    pub fn deadline(&self) -> Option<Time> {
        if !self.is_started || self.ledger.has_work() {
            return Some(Time::ZERO);
        }
        self.ledger.next_due().into_iter().chain(self.measure_at).min()
    }

    /// The next action. After `None`, receive what has arrived, and wait at most until the [`deadline`](Self::deadline).
    ///
    /// Long work also returns `None` after two or three of its steps, so that it does not keep the loop from receiving. The deadline
    /// is then due at once.
    pub fn poll(&mut self, now: Time) -> Option<TypedAction<Mc>>
    where
        RecordOf<Mc>: Clone,
    {
        self.start(now);
        loop {
            // Timers, outputs and writes each have their own limit per round, so none of them can starve the
            // others.
            if let Some(timer) = self.due_in_round(now) {
                self.expired.push(timer);
                self.expire(now, |other| other == timer, || now);
            } else if let Some(output) = self.output_in_round() {
                let earlier_outputs = self.ledger.ready_outputs().len();
                let departure = self.duties().route(output, || now);
                match departure {
                    Some(Departure::Send(to, origin, message)) => {
                        return Some(TypedAction::Send { to, origin, message });
                    }
                    Some(Departure::Notify(notice)) => return Some(TypedAction::Notify(notice)),
                    Some(Departure::Load(log, from, upto)) => {
                        self.round.outputs += 1;
                        return Some(TypedAction::Load { log, from, upto });
                    }
                    None => {
                        self.round.outputs += 1;
                        let mut caused = self.ledger.ready_outputs().skip(earlier_outputs);
                        self.round.has_continuation =
                            caused.any(|output| matches!(output, Output::Loopback(_)));
                    }
                }
            } else if self.measure_at.is_some_and(|at| at <= now) {
                // Measure before starting the next batch, so that the machine knows the free space before
                // more is written.
                self.measure_at = Some(now.after(MEASURE_INTERVAL));
                return Some(TypedAction::Measure);
            } else if !self.round.has_written
                // If a ready load or notice has been left for the next round, don't start a write before it.
                // A load must not see records that were emitted after it. An immediate notice must leave
                // before a later record is durable, because that record may end its repetition.
                && !self.ledger.has_ready_load_or_notice()
                && let Some(records) = self.next_batch()
            {
                self.round.has_written = true;
                return Some(TypedAction::Write(records));
            } else {
                self.round = Round::default();
                self.expired.clear();
                return None;
            }
        }
    }

    /// The earliest due timer that may still fire in this round. A round fires each timer at most once, and
    /// at most `ROUND_WORK` in total.
    fn due_in_round(&self, now: Time) -> Option<Mc::Timer> {
        let (due, timer) = self.next_timer(|timer| !self.expired.contains(&timer))?;
        (due <= now && self.expired.len() < ROUND_WORK).then_some(timer)
    }

    /// Takes the next output, unless it must wait for the next round.
    fn output_in_round(&mut self) -> Option<OutputOf<Mc>> {
        let is_loopback = matches!(self.ledger.ready_outputs().next()?, Output::Loopback(_));
        if self.round.outputs >= ROUND_WORK || (is_loopback && self.round.has_continuation) {
            return None;
        }
        self.ledger.next_output()
    }
}

/// The individual stages of [`poll`](Self::poll). The driver runs many nodes in one event loop, so it calls
/// these in its own order.
impl<Mc: Machine> TypedNode<Mc> {
    /// Feeds [`Input::Start`] to the machine, unless it has already started.
    #[inline]
    pub(crate) fn start(&mut self, now: Time) {
        if !mem::replace(&mut self.is_started, true) {
            // Mix the clock into the seed, so that a node that is restarted with the same seed may still get
            // different random numbers.
            self.draws.mix(if Mc::DRAWS_FROM_SEED_ALONE { 0 } else { now.0 });
            self.step(Input::Start, now);
        }
    }

    /// Returns the next send, notice or load. Any loopbacks that are queued before it are fed to the machine
    /// first.
    #[inline]
    pub(crate) fn next_departure(
        &mut self,
        clock: impl Fn() -> Time,
    ) -> Option<Departure<Mc::Message, Mc::Notice>> {
        loop {
            let output = self.ledger.next_output()?;
            let departure = self.duties().route(output, &clock);
            if departure.is_some() {
                return departure;
            }
            self.steps = self.steps.wrapping_add(1);
        }
    }

    /// Begins the next write batch (group commit) and returns its records. `None` if no record is pending, or
    /// if a batch is already being written.
    pub(crate) fn next_batch(&mut self) -> Option<Vec<RecordOf<Mc>>>
    where
        RecordOf<Mc>: Clone,
    {
        let _ = self.ledger.begin_batch(self.batch_records)?;
        let mut records = mem::take(&mut self.spare_records);
        records.extend(self.ledger.batch().cloned());
        Some(records)
    }

    /// The earliest of the `wanted` timers.
    pub(crate) fn next_timer(&self, wanted: impl Fn(Mc::Timer) -> bool) -> Option<(Time, Mc::Timer)> {
        self.ledger.timers().earliest(wanted)
    }

    /// Fires the earliest of the `wanted` timers, if it is due by `limit`. Returns whether a timer fired.
    pub(crate) fn expire(
        &mut self,
        limit: Time,
        wanted: impl Fn(Mc::Timer) -> bool,
        clock: impl FnOnce() -> Time,
    ) -> bool {
        let Some((_, timer)) = self.next_timer(wanted).filter(|(due, _)| *due <= limit) else { return false };
        self.ledger.timers_mut().cancel(timer);
        self.step(Input::Timer(timer), clock());
        true
    }

    /// The number of steps since the last call, for the driver's metrics. Loopbacks that `poll` handles are
    /// not counted.
    pub(crate) fn take_steps(&mut self) -> usize {
        mem::take(&mut self.steps)
    }

    fn step(&mut self, input: InputOf<Mc>, now: Time) {
        self.start(now);
        self.duties().step(input, now);
        self.steps = self.steps.wrapping_add(1);
    }

    #[inline]
    fn duties(&mut self) -> Duties<'_, Mc, impl FnMut() -> u32> {
        let Self { me, machine, ledger, draws, format, .. } = self;
        Duties { me: *me, machine, ledger, format: format.as_ref(), draw: || draws.next_u32() }
    }
}

impl<Mc: Machine> fmt::Debug for TypedNode<Mc> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TypedNode")
            .field("me", &self.me)
            .field("deadline", &self.deadline())
            .finish_non_exhaustive()
    }
}
