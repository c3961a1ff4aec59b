//! One node of a world: its machine, its ledger, its disk, and the inputs that its driver has yet to deliver.
//! The ledger is the one used in production. It holds back a step's outputs, except immediate ones, until the
//! records before them are durable (fsynced).

use std::cell::Cell;
use std::collections::VecDeque;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, OnceLock};

use quorate::durable::{ApplyError, Image};
use quorate::id::{LogId, NodeId, Permutation, Permute};
use quorate::ledger::{LedgerOf, Output, PendingEffect};
use quorate::machine::{Codec, Context, Effect, EffectOf, InputOf, Machine, RecordOf, Release};
use quorate::time::{Delay, Time};
use smallvec::SmallVec;

use crate::hash::fingerprint;
use crate::spec::{CellOf, EntryOf, MessageOf, RequestOf, Spec, TimerOf};
use crate::world::Breach;

/// The content of a disk.
pub type ImageOf<S> = Image<CellOf<S>, EntryOf<S>>;

/// An input that the node's own driver still has to deliver.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Permute)]
pub enum PendingInput<M, E, R> {
    /// A message that the node sent to itself.
    Loopback(M),
    /// Entries that the machine asked to read back.
    Loaded {
        /// The log that was read.
        log: LogId,
        /// The first index.
        from: u64,
        /// The entries that were read.
        entries: Vec<E>,
    },
    /// The application's response to a notice: see [`Spec::response`].
    Request(R),
}

/// An input that a node of `S` still has to receive from its own driver.
pub type PendingInputOf<S> = PendingInput<MessageOf<S>, EntryOf<S>, RequestOf<S>>;

/// A disk image with a lazily computed fingerprint (64-bit hash). A disk changes far less often than its
/// machine, so successive states share it and hash it only once.
#[derive(Clone, Debug)]
pub struct Disk<V, E> {
    fingerprint: OnceLock<u64>,
    image: Image<V, E>,
}

impl<V, E> Disk<V, E> {
    const fn new(image: Image<V, E>) -> Self {
        Self { fingerprint: OnceLock::new(), image }
    }
}

impl<V: Hash, E: Hash> Disk<V, E> {
    fn fingerprint(&self) -> u64 {
        *self.fingerprint.get_or_init(|| fingerprint(&self.image))
    }
}

impl<V: PartialEq, E: PartialEq> PartialEq for Disk<V, E> {
    fn eq(&self, other: &Self) -> bool {
        self.image == other.image
    }
}

impl<V: Eq, E: Eq> Eq for Disk<V, E> {}

/// The state of one node.
pub struct Node<S: Spec> {
    /// The machine.
    pub machine: S::Machine,
    /// The effects that have not left the node yet. Invariant: between two actions, none of them is ready to
    /// leave.
    pub ledger: LedgerOf<S::Machine>,
    /// Inputs still to be delivered, in order.
    pub inbox: VecDeque<PendingInputOf<S>>,
    /// The last index that the application has durably applied.
    pub applied: u64,
    /// The time that the machine reads. It begins at zero with each start, as in a driver, and moves only by
    /// [ticks](crate::spec::Spec::ticks).
    pub now: Time,
    /// The [true time](Self::true_time) of the latest start.
    pub started_at: Time,
    disk: Arc<Disk<CellOf<S>, EntryOf<S>>>,
    /// Set if the network never loses messages. The order of the sends held in the ledger then matters,
    /// because it decides which of them a crash loses, so `sort_held_sends` must leave it alone. Also set if
    /// the spec keeps equal messages, because sorting would remove the copies. Each step copies this flag
    /// from the spec, and comparisons ignore it.
    pub(crate) keeps_send_order: bool,
}

impl<S: Spec> Node<S> {
    /// A node whose machine has just started, with the content of its disk. Its [`started_at`](Self::started_at) is zero.
    #[must_use]
    pub fn new(id: NodeId, machine: S::Machine, image: ImageOf<S>, applied: u64, now: Time) -> Self {
        let disk = Arc::new(Disk::new(image));
        let ledger = LedgerOf::<S::Machine>::new(id);
        Self {
            machine,
            ledger,
            inbox: VecDeque::new(),
            applied,
            now,
            started_at: Time::ZERO,
            disk,
            keeps_send_order: false,
        }
    }

    /// This node after a restart with the recovered `machine`. The disk is kept, and the clock restarts at
    /// zero.
    pub(crate) fn restarted(&self, id: NodeId, machine: S::Machine) -> Self {
        let node = Self::new(id, machine, self.disk().clone(), self.applied, Time::ZERO);
        Self { started_at: self.true_time(), ..node }
    }

    /// The time since the world began, as the sum of this node's ticks. Unlike [`now`](Self::now) it runs on through a crash, so a
    /// property can compare it across restarts. No machine can read it.
    #[must_use]
    pub const fn true_time(&self) -> Time {
        Time(self.started_at.0.saturating_add(self.now.0))
    }

    /// The content of the disk.
    #[must_use]
    pub fn disk(&self) -> &ImageOf<S> {
        &self.disk.image
    }

    /// The same node with another disk.
    pub(crate) fn with_disk(self, image: ImageOf<S>, applied: u64) -> Self {
        Self { disk: Arc::new(Disk::new(image)), applied, ..self }
    }

    /// Makes records durable.
    ///
    /// # Errors
    /// [`ApplyError`], if a record does not fit the content of the disk. The disk is unchanged then.
    pub fn persist(
        &mut self,
        records: impl IntoIterator<Item = RecordOf<S::Machine>>,
    ) -> Result<(), ApplyError> {
        self.persist_each(&mut records.into_iter())
    }

    /// The body of `persist`. It takes a `dyn Iterator` so that it is not compiled again for each iterator
    /// type.
    fn persist_each(
        &mut self,
        records: &mut dyn Iterator<Item = RecordOf<S::Machine>>,
    ) -> Result<(), ApplyError> {
        let mut image = self.disk.image.clone();
        for record in records {
            image.apply(record)?;
        }
        self.disk = Arc::new(Disk::new(image));
        Ok(())
    }

    /// Checks that the disk, once all pending records are durable, equals the durable state of the machine.
    ///
    /// # Errors
    /// The violated property.
    pub(crate) fn check_durable_state(&self, spec: &S) -> Result<(), Breach> {
        let mut records = self.pending_records().peekable();
        if records.peek().is_none() {
            return spec.check_durable_state(&self.machine, &self.disk.image).map_err(Breach::state_differs);
        }
        let mut image = self.disk.image.clone();
        for record in records {
            image.apply(record.clone()).map_err(|error| Breach::record_refused(&error))?;
        }
        spec.check_durable_state(&self.machine, &image).map_err(Breach::state_differs)
    }

    /// The records that are not durable yet.
    pub fn pending_records(&self) -> impl Iterator<Item = &RecordOf<S::Machine>> {
        self.ledger.pending().filter_map(|held| match held {
            PendingEffect::Record(record) => Some(record),
            PendingEffect::Output(_) => None,
        })
    }

    /// The number of sends that wait for a record.
    #[must_use]
    pub fn held_sends(&self) -> usize {
        self.ledger
            .pending()
            .filter(|held| matches!(held, PendingEffect::Output(Output::Send { .. })))
            .count()
    }

    /// The points at which a crash is worth exploring, each given as the number of pending changes that take
    /// effect before the crash.
    ///
    /// A crash between two sends is equivalent to a crash after both in which the network loses the second,
    /// and message loss is not limited by a budget. Loopbacks and loaded entries are lost in any crash. So we
    /// only need to crash before a record, between the entries of a record, before a notice, and at the end.
    /// If the network never loses messages, we also need to crash before each send.
    pub fn crash_points(&self) -> impl Iterator<Item = usize> {
        let mut end = 0;
        let before = self.ledger.pending().flat_map(move |held| {
            let start = end;
            end += held.changes();
            match held {
                PendingEffect::Record(_) | PendingEffect::Output(Output::Notify(_)) => start..end,
                PendingEffect::Output(Output::Send { .. }) if self.keeps_send_order => start..end,
                PendingEffect::Output(_) => end..end,
            }
        });
        before.chain([self.ledger.pending_changes()])
    }

    /// Sorts the sends held in the ledger, so that states that differ only in their order compare equal. Does
    /// nothing if the order matters (see `keeps_send_order`).
    pub(crate) fn sort_held_sends(&mut self) {
        if !self.keeps_send_order {
            self.ledger.canonicalize();
        }
    }

    /// Resets the deadline of every timer to zero. The search fires a timer at any moment, regardless of its
    /// deadline, so in a world without a clock, deadlines would only make equivalent states look different.
    pub(crate) fn clear_due_times(&mut self) {
        let set: SmallVec<[TimerOf<S>; 4]> = self.ledger.timers().iter().map(|(timer, _)| timer).collect();
        set.into_iter().for_each(|timer| self.ledger.timers_mut().set(timer, Time::ZERO));
    }

    /// Runs one step of the machine with `input`, and puts its effects into the ledger. `script` supplies the
    /// results of the step's calls to `cx.choose`. The `upto` argument of each call is appended to
    /// `choice_ranges`, even if the step panics afterwards.
    pub(crate) fn step(
        &mut self,
        spec: &S,
        input: InputOf<S::Machine>,
        script: &[u32],
        choice_ranges: &mut Vec<u32>,
    ) -> StepOutcome<TimerOf<S>> {
        self.keeps_send_order = !spec.loses_messages() || spec.keeps_equal_messages();
        let outcome = StepOutcome {
            timers_set: SmallVec::new(),
            has_read_clock: Cell::new(false),
            has_effect: false,
            has_merged: false,
        };
        let mut port = ScriptedContext::<S> {
            spec,
            ledger: &mut self.ledger,
            now: self.now,
            script,
            choice_ranges,
            outcome,
        };
        self.machine.step(input, &mut port);
        port.outcome
    }
}

/// The property that, after each step, recovery from all emitted records restores the durable state of the
/// machine.
pub const RECOVERY_RESTORES_STATE: &str = "recovery restores the durable state";
/// The property that each record fits the durable state to which it is applied.
pub const RECORDS_APPLY: &str = "every record applies to the disk";

/// The timers that a step set, with the range of each delay, in order.
pub(crate) type TimersSet<T> = SmallVec<[(T, Delay); 1]>;

/// What the checker needs to know about a step, apart from the effects in the ledger.
pub(crate) struct StepOutcome<T> {
    /// The timers it set.
    pub(crate) timers_set: TimersSet<T>,
    pub(crate) has_read_clock: Cell<bool>,
    /// Whether it had an effect other than on timers.
    pub(crate) has_effect: bool,
    /// Whether one of its messages has merged with an equal one that waits for the same fsync.
    pub(crate) has_merged: bool,
}

/// The `Context` that a machine is stepped with in a world. It is deterministic: `choose` returns the values
/// in `script`, and timers get no jitter.
struct ScriptedContext<'a, S: Spec> {
    spec: &'a S,
    ledger: &'a mut LedgerOf<S::Machine>,
    now: Time,
    script: &'a [u32],
    choice_ranges: &'a mut Vec<u32>,
    outcome: StepOutcome<TimerOf<S>>,
}

/// The result of a step's call to `choose` number `position`, when the script has run out.
///
/// Normally 0. After `ZEROS` calls we switch to pseudo-random values, because a step that keeps choosing
/// until it likes the result would otherwise loop forever.
fn unscripted_choice(position: usize) -> u32 {
    const ZEROS: usize = 4096;
    if position < ZEROS { 0 } else { oorandom::Rand32::new(position as u64).rand_u32() }
}

impl<S: Spec> ScriptedContext<'_, S> {
    /// Whether the ledger already holds an identical send, with nothing but other sends queued after it. If the
    /// spec keeps equal messages, only the very last send counts, because the ledger itself drops a copy of that.
    fn is_among_last_sends(&self, to: NodeId, message: &MessageOf<S>) -> bool {
        let compared = if self.spec.keeps_equal_messages() { 1 } else { usize::MAX };
        let mut sends = self.ledger.pending().rev().take(compared).map_while(|held| match held {
            PendingEffect::Output(Output::Send { to, message }) => Some((*to, message)),
            _ => None,
        });
        sends.any(|send| send == (to, message))
    }
}

impl<S: Spec> Context<S::Machine> for ScriptedContext<'_, S> {
    fn can_draw(&self) -> bool {
        false
    }

    fn now(&self) -> Time {
        self.outcome.has_read_clock.set(true);
        self.now
    }

    fn choose(&mut self, upto: u32) -> u32 {
        if upto < 2 {
            return 0;
        }
        let asked = &mut *self.choice_ranges;
        let scripted =
            self.script.get(asked.len()).copied().unwrap_or_else(|| unscripted_choice(asked.len()));
        asked.push(upto);
        scripted.checked_rem(upto).unwrap_or(0)
    }

    fn codec(&self) -> Option<Codec<MessageOf<S>>> {
        self.spec.codec()
    }

    fn emit(&mut self, effect: EffectOf<S::Machine>) {
        match &effect {
            Effect::SetTimer { timer, after } => self.outcome.timers_set.push((*timer, *after)),
            Effect::CancelTimer { .. } => {}
            _ => self.outcome.has_effect = true,
        }
        // Drop a send that duplicates one still waiting for the same fsync. The network is a set, so it would
        // merge the two anyway. Otherwise a retransmission timer that keeps firing would grow the ledger
        // without bound.
        if let Effect::Send { to, message, release: Release::AfterPersist } = &effect
            && self.is_among_last_sends(*to, message)
        {
            self.outcome.has_merged = true;
            return;
        }
        // Use zero jitter. The search fires a timer at any moment, regardless of its deadline, so jitter
        // would only make equivalent states look different.
        let mut port = self.ledger.context(self.now, || 0);
        Context::<S::Machine>::emit(&mut port, effect);
    }
}

impl<S: Spec> Clone for Node<S> {
    fn clone(&self) -> Self {
        Self {
            machine: self.machine.clone(),
            ledger: self.ledger.clone(),
            inbox: self.inbox.clone(),
            applied: self.applied,
            now: self.now,
            started_at: self.started_at,
            disk: Arc::clone(&self.disk),
            keeps_send_order: self.keeps_send_order,
        }
    }
}

impl<S: Spec> PartialEq for Node<S> {
    fn eq(&self, other: &Self) -> bool {
        self.machine == other.machine
            && self.ledger == other.ledger
            && self.inbox == other.inbox
            && self.applied == other.applied
            && self.now == other.now
            && self.started_at == other.started_at
            && self.disk == other.disk
    }
}

impl<S: Spec> Eq for Node<S> {}

impl<S: Spec> Hash for Node<S> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.machine.hash(state);
        self.ledger.hash(state);
        self.inbox.hash(state);
        self.applied.hash(state);
        self.now.hash(state);
        state.write_u64(self.disk.fingerprint());
        // `started_at` is nonzero only after a restart of a node whose clock had moved. Skipping it when it
        // is zero keeps the fingerprints of all other nodes independent of this field.
        if self.started_at != Time::ZERO {
            self.started_at.hash(state);
        }
    }
}

impl<S: Spec> fmt::Debug for Node<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node")
            .field("machine", &self.machine)
            .field("held", &self.ledger.pending().collect::<Vec<_>>())
            .field("timers", &self.ledger.timers().iter().map(|(timer, _)| timer).collect::<Vec<_>>())
            .field("inbox", &self.inbox)
            .field("disk", &self.disk.image)
            .field("applied", &self.applied)
            .finish()
    }
}

impl<S: Spec> Permute for Node<S> {
    fn permute(&mut self, by: &Permutation<'_>) {
        self.machine.permute(by);
        self.ledger.permute(by);
        self.sort_held_sends();
        self.inbox.iter_mut().for_each(|owed| owed.permute(by));
        let mut image = self.disk.image.clone();
        image.permute(by);
        self.disk = Arc::new(Disk::new(image));
    }
}

/// An immutable node, shared by worlds, with values that are costly to compute. They are computed on demand,
/// because simulations never need them.
pub struct Frozen<S: Spec> {
    fingerprint: OnceLock<u64>,
    signature: OnceLock<u64>,
    held_sends: usize,
    node: Node<S>,
}

impl<S: Spec> Frozen<S> {
    /// Freezes a node.
    #[must_use]
    pub fn new(node: Node<S>) -> Self {
        let held_sends = node.held_sends();
        Self { fingerprint: OnceLock::new(), signature: OnceLock::new(), held_sends, node }
    }

    /// The fingerprint of the whole node.
    #[must_use]
    pub fn fingerprint(&self) -> u64 {
        *self.fingerprint.get_or_init(|| fingerprint(&self.node))
    }

    /// A summary that does not change when nodes are renamed.
    #[must_use]
    pub fn signature(&self, spec: &S) -> u64 {
        *self.signature.get_or_init(|| {
            fingerprint(&(
                spec.signature(&self.machine),
                self.ledger.pending().len(),
                self.held_sends,
                self.inbox.len(),
                self.applied,
                self.now,
                self.ledger.timers(),
            ))
        })
    }

    /// The number of sends that wait for a record.
    #[must_use]
    pub const fn held_sends(&self) -> usize {
        self.held_sends
    }

    /// The same node after renaming nodes.
    #[must_use]
    pub(crate) fn renamed(&self, by: &Permutation<'_>) -> Self {
        let mut node = self.node.clone();
        node.permute(by);
        Self {
            fingerprint: OnceLock::new(),
            signature: self.signature.clone(),
            held_sends: self.held_sends,
            node,
        }
    }
}

impl<S: Spec> std::ops::Deref for Frozen<S> {
    type Target = Node<S>;

    fn deref(&self) -> &Node<S> {
        &self.node
    }
}

impl<S: Spec> fmt::Debug for Frozen<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.node.fmt(f)
    }
}

impl<S: Spec> PartialEq for Frozen<S> {
    fn eq(&self, other: &Self) -> bool {
        let print = |node: &Self| node.fingerprint.get().copied();
        print(self).zip(print(other)).is_none_or(|(one, other)| one == other) && self.node == other.node
    }
}

impl<S: Spec> Eq for Frozen<S> {}
