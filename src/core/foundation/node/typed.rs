//! `TypedNode`, which runs a machine behind its ledger and leaves the encoding of messages to its caller.

use alloc::vec::Vec;
use core::{fmt, mem};

use super::draws::Draws;
use super::duties::{Departure, Duties, Format};
use super::job::JobOutcome;
use super::schedule::Jobs;
use super::{DiskSpace, JobDoneOf, LoadJob, StoreJob, StoreJobOf, StoreWarning, WriteJob};
use crate::durable::{Identity, OwnedState, RecoverError};
use crate::id::NodeId;
use crate::ledger::{Ledger, LedgerOf, Output, OutputOf};
use crate::machine::{Codec, Input, InputOf, Machine, Origin, RecordOf};
use crate::time::Time;

/// The limit for the timers that expire in one [`Round`]. The same limit applies separately to its loopbacks
/// and loads together.
const ROUND_WORK: usize = 16;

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
    /// Carry out this job on the store, and pass its result to [`TypedNode::done`].
    Store(StoreJobOf<Mc>),
    /// Notify the application.
    Notify(Mc::Notice),
    /// Show this to an operator.
    Warn(StoreWarning),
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
    jobs: Jobs<Mc>,
    /// The corruption that the last load has found, for `poll` to return.
    corruption: Option<StoreWarning>,
    is_started: bool,
    round: Round,
    /// The timers that have expired in this round.
    expired: Vec<Mc::Timer>,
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
    /// Checks that `stored` belongs to no other node than `identity`, [mixes](Machine::seed_config) `seed` into `config`, and runs
    /// the machine that `recover` builds from it. The first input or poll starts the machine.
    ///
    /// Draw a new `seed` from the operating system at each start. The ids of stores and clusters come from it, and so does every
    /// other random number. Nodes with different ids draw different numbers, even from the same seed.
    ///
    /// # Errors
    /// [`RecoverError::Foreign`], and the errors of `stored` and `recover`.
    pub fn recover_with(
        identity: Identity,
        seed: u64,
        mut config: Mc::Config,
        stored: &(impl OwnedState<Mc::Cell, Mc::Entry> + ?Sized),
        recover: impl FnOnce(Mc::Config) -> Result<Mc, RecoverError>,
    ) -> Result<Self, RecoverError> {
        let owner = stored.owner()?;
        if let Some(found) = owner.filter(|found| *found != identity) {
            return Err(RecoverError::Foreign { found });
        }
        let mut draws = Draws::new(seed);
        draws.mix(identity.cluster.0);
        let node_seed = draws.next_u64();
        draws.mix(identity.node.0);
        Mc::seed_config(&mut config, draws.next_u64());
        let mut node = Self::new(identity.node, recover(config)?, node_seed);
        node.jobs.claim = owner.is_none().then_some(identity);
        Ok(node)
    }

    /// Runs a `machine` that you have built yourself, for example one without a disk. Unlike [`recover_with`](Self::recover_with),
    /// this neither checks the owner of a store nor seeds the machine's configuration.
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
            jobs: Jobs::new(),
            corruption: None,
            is_started: false,
            round: Round::default(),
            expired: Vec::with_capacity(ROUND_WORK),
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
        self.jobs.batch_records = at_most.max(1);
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

    /// Takes the result of the job of [`TypedAction::Store`]. The node issues its next job only after this.
    pub fn done(&mut self, done: JobDoneOf<Mc>, now: Time) {
        match self.jobs.finish(done, now) {
            Some(JobOutcome::Written { space, .. }) => {
                self.ledger.complete_writing();
                self.report_space(space, now);
            }
            Some(JobOutcome::Loaded { log, from, entries, corrupt }) => {
                // Report the corruption before we deliver the entries, so that the machine knows why some are
                // missing.
                if let Some((index, finding)) = corrupt
                    && let Some(request) = Mc::damage_request(log, index)
                {
                    self.request(request, now);
                    self.corruption = Some(StoreWarning::Corrupt { log, index, finding });
                }
                self.step(Input::Loaded { log, from, entries }, now);
            }
            Some(JobOutcome::Measured(space)) => self.report_space(space, now),
            Some(JobOutcome::Claimed) | None => {}
        }
    }

    fn report_space(&mut self, space: DiskSpace, now: Time) {
        let used_bytes = space.used_bytes.unwrap_or(0);
        let free_bytes = space.free_bytes.unwrap_or(u64::MAX);
        if space != DiskSpace::UNKNOWN
            && let Some(request) = Mc::space_request(used_bytes, free_bytes)
        {
            self.request(request, now);
        }
    }

    /// When to [`poll`](Self::poll) again, unless an input arrives first. It is [`Time::ZERO`] while an action is ready.
    #[must_use]
    pub fn deadline(&self) -> Option<Time> {
        if !self.is_started || self.ledger.ready_outputs().len() > 0 || self.corruption.is_some() {
            return Some(Time::ZERO);
        }
        self.ledger.next_due().into_iter().chain(self.jobs.deadline(&self.ledger)).min()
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
        let warning = self.corruption.take();
        let overdue = || self.jobs.overdue(now).map(|waited| StoreWarning::Overdue { waited });
        if let Some(warning) = warning.or_else(overdue) {
            return Some(TypedAction::Warn(warning));
        }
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
                    Some(Departure::Load(log, from, upto)) => self.jobs.queue_load(log, from, upto),
                    None => {
                        self.round.outputs += 1;
                        let mut caused = self.ledger.ready_outputs().skip(earlier_outputs);
                        self.round.has_continuation =
                            caused.any(|output| matches!(output, Output::Loopback(_)));
                    }
                }
            } else if let Some(job) = self.job_in_round(now) {
                self.jobs.watch(now);
                return Some(TypedAction::Store(job));
            } else {
                self.round = Round::default();
                self.expired.clear();
                return None;
            }
        }
    }

    /// Takes the next job, unless it must wait for the next round.
    fn job_in_round(&mut self, now: Time) -> Option<StoreJobOf<Mc>>
    where
        RecordOf<Mc>: Clone,
    {
        if self.round.outputs < ROUND_WORK
            && let Some(load) = self.jobs.next_load()
        {
            self.round.outputs += 1;
            return Some(StoreJob::Load(load));
        }
        // Measure before starting the next batch, so that the machine knows the free space before more is
        // written.
        let job = self.jobs.next_measurement(now).or_else(|| self.jobs.next_claim(&self.ledger));
        if job.is_some() || self.round.has_written {
            return job;
        }
        let write = self.jobs.next_write(&mut self.ledger)?;
        self.round.has_written = true;
        Some(StoreJob::Write(write))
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

    /// Returns the next send or notice. Any loopbacks that are queued before it are fed to the machine first,
    /// and any loads wait for `next_load`.
    #[inline]
    pub(crate) fn next_departure(
        &mut self,
        clock: impl Fn() -> Time,
    ) -> Option<Departure<Mc::Message, Mc::Notice>> {
        loop {
            let output = self.ledger.next_output()?;
            let departure = self.duties().route(output, &clock);
            match departure {
                Some(Departure::Load(log, from, upto)) => self.jobs.queue_load(log, from, upto),
                Some(departure) => return Some(departure),
                None => self.steps = self.steps.wrapping_add(1),
            }
        }
    }

    /// The next load, unless a job is out.
    pub(crate) fn next_load(&mut self) -> Option<LoadJob> {
        self.jobs.next_load()
    }

    /// The next write batch. `None` if no record is pending, if a job is out, or if a load must go first.
    pub(crate) fn next_write(&mut self) -> Option<WriteJob<Mc::Cell, Mc::Entry>>
    where
        RecordOf<Mc>: Clone,
    {
        self.jobs.next_write(&mut self.ledger)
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
