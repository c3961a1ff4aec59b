//! The state of a machine that runs as an actor, and the part of it that survives a crash.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::Arc;

use quorate::durable::Image;
use quorate::id::{LogId, NodeId};
use quorate::ledger::{Ledger, LedgerOf, Output};
use quorate::machine::{Context, Effect, EffectOf, Input, InputOf};
use quorate::time::Time;

use super::Explorable;

/// The state of a [`MachineActor`](super::MachineActor).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ActorState<M: Explorable> {
    pub(super) id: NodeId,
    pub(super) machine: M,
    pub(super) ledger: LedgerOf<M>,
    /// The outputs that the ledger has released, and that have not left the node.
    pub(super) outputs: VecDeque<Output<M::Message, M::Notice>>,
    /// Completed disk reads that have not been delivered to the machine yet, each as the log, the first index
    /// and the entries.
    pub(super) loaded: VecDeque<(LogId, u64, Vec<M::Entry>)>,
    /// Messages from the node to itself that the ledger has released, but that have not been delivered to the
    /// machine yet.
    pub(super) loopbacks: VecDeque<M::Message>,
    pub(super) storage: Arc<Storage<M>>,
    may_read_clock: bool,
}

/// Collects the effects of a step, and fails the search if the step needs more than an actor explores.
struct ActorContext<M: Explorable> {
    id: NodeId,
    may_read_clock: bool,
    effects: Vec<EffectOf<M>>,
}

impl<M: Explorable> Context<M> for ActorContext<M> {
    fn now(&self) -> Time {
        assert!(
            self.may_read_clock,
            "a step of {} reads the clock, which never moves in an actor: check this machine in a world, or call \
             `with_frozen_clock` if no property depends on the time",
            self.id
        );
        Time::ZERO
    }

    fn can_draw(&self) -> bool {
        false
    }

    fn choose(&mut self, upto: u32) -> u32 {
        assert!(
            upto < 2,
            "a step of {} calls `cx.choose`, and an actor would explore only one result: check this machine in a world",
            self.id
        );
        0
    }

    fn emit(&mut self, effect: EffectOf<M>) {
        self.effects.push(effect);
    }
}

/// The part of an actor that survives a crash.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Storage<M: Explorable> {
    disk: Image<M::Cell, M::Entry>,
    starts: u64,
    notices: Vec<M::Notice>,
}

impl<M: Explorable> ActorState<M> {
    /// The machine. Its state is ahead of the disk.
    #[must_use]
    pub const fn machine(&self) -> &M {
        &self.machine
    }

    /// The number of records that are not durable, and of outputs that wait for them.
    ///
    /// A timer that sends again can add any number of these before a flush. Bound them in `within_boundary`, beside the messages in
    /// the network.
    #[must_use]
    pub fn pending_effects(&self) -> usize {
        self.ledger.pending().len()
    }

    /// The part that survives a crash.
    #[must_use]
    pub fn storage(&self) -> &Storage<M> {
        &self.storage
    }

    pub(super) fn new(id: NodeId, machine: M, storage: Storage<M>, may_read_clock: bool) -> Self {
        Self {
            id,
            machine,
            ledger: Ledger::new(id),
            outputs: VecDeque::new(),
            loaded: VecDeque::new(),
            loopbacks: VecDeque::new(),
            storage: Arc::new(storage),
            may_read_clock,
        }
    }

    /// Steps the machine, and passes its effects to the ledger.
    pub(super) fn step(&mut self, input: InputOf<M>) {
        let mut cx =
            ActorContext::<M> { id: self.id, may_read_clock: self.may_read_clock, effects: Vec::new() };
        self.machine.step(input, &mut cx);
        for effect in cx.effects {
            match effect {
                // Store no deadline. Stateright fires a timer at any moment, so a deadline would only make
                // equivalent states look different.
                Effect::SetTimer { timer, .. } => self.ledger.timers_mut().set(timer, Time::ZERO),
                effect => Context::<M>::emit(&mut self.ledger.context(Time::ZERO, || 0), effect),
            }
        }
        self.collect_outputs();
    }

    pub(super) fn expire(&mut self, timer: M::Timer) {
        self.ledger.timers_mut().cancel(timer);
        self.step(Input::Timer(timer));
    }

    /// Makes the next record durable.
    pub(super) fn flush(&mut self) {
        let Some(batch) = self.ledger.begin_batch(1) else { return };
        for record in self.ledger.batch() {
            if let Err(error) = Arc::make_mut(&mut self.storage).disk.apply(record.clone()) {
                panic!("{record:?} does not fit the disk of {}: {error}", self.id);
            }
        }
        self.ledger.complete(batch);
        self.collect_outputs();
    }

    /// Reads entries from the disk. The machine receives them in a later action.
    pub(super) fn read(&mut self, log: LogId, range: RangeInclusive<u64>) {
        let from = *range.start();
        let entries = self.storage.disk.range(log, range).cloned().collect();
        self.loaded.push_back((log, from, entries));
    }

    /// Passes the oldest read to the machine, with at most `entries_max` of its entries.
    pub(super) fn load(&mut self, entries_max: usize) {
        if let Some((log, from, mut entries)) = self.loaded.pop_front() {
            entries.truncate(entries_max);
            self.step(Input::Loaded { log, from, entries });
        }
    }

    /// Delivers the oldest queued message from the node to itself.
    pub(super) fn loop_back(&mut self) {
        if let Some(message) = self.loopbacks.pop_front() {
            self.step(Input::Message { from: self.id, message });
        }
    }

    pub(super) fn retain(&mut self, notice: M::Notice, copies_max: usize) {
        if self.storage.notices.iter().filter(|known| **known == notice).count() < copies_max {
            Arc::make_mut(&mut self.storage).notices.push(notice);
        }
    }

    fn collect_outputs(&mut self) {
        while let Some(output) = self.ledger.next_output() {
            self.outputs.push_back(output);
        }
    }
}

impl<M: Explorable> Storage<M> {
    /// The durable records.
    #[must_use]
    pub const fn disk(&self) -> &Image<M::Cell, M::Entry> {
        &self.disk
    }

    /// The number of starts, including the first.
    #[must_use]
    pub const fn starts(&self) -> u64 {
        self.starts
    }

    /// The [selected](super::MachineActor::with_notices) notices that the application has received in all starts, oldest first.
    /// A repeated notice is listed twice, unless the actor [retains more](super::MachineActor::with_repeated_notices).
    #[must_use]
    pub fn notices(&self) -> &[M::Notice] {
        &self.notices
    }

    pub(super) const fn new(disk: Image<M::Cell, M::Entry>) -> Self {
        Self { disk, starts: 1, notices: Vec::new() }
    }

    pub(super) fn restarted(&self) -> Self {
        Self { starts: self.starts + 1, ..self.clone() }
    }
}
