//! The durable records of an engine, crash recovery, and invariants. All sagas share one [journal](crate::durable::Journal).

use alloc::collections::BTreeSet;
use alloc::sync::Arc;

use super::archive::Archive;
use super::clock::TOLERANCE;
use super::hold::StartHold;
use super::{Engine, Event, Member, Retained, SagaBlock, WallTime, Workflow};
use crate::durable::{
    DurableState, IDENTITY, Identity, Image, JOURNAL, Record, Recover, RecoverError, read_cell, replay,
};
use crate::id::{CellId, ClusterId};
use crate::machine::Context;
use crate::saga::{Canonicalized, EPOCH, Event as Progress, MAX_STEPS, SagaId};
use crate::versions::CHILDREN_LEVEL;

/// The cell that holds [`Cell::IdFloor`], [`Cell::Floors`] or [`Cell::Recovered`]. We leave cells 1 and 2 to
/// `Orchestrator`, so that recovery can recognize an orchestrator's store.
const ID_FLOOR: CellId = CellId(3);
/// The cell of [`Cell::Time`].
const TIME: CellId = CellId(4);
/// The cell of [`Cell::Lifted`].
const LIFTED: CellId = CellId(5);

/// The value of a durable cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Cell {
    /// The owner of the durable state.
    Identity(Identity),
    /// An id above all forgotten sagas. Written before a saga is removed.
    IdFloor(SagaId),
    /// The active level of a replicated engine. Only its Raft group writes it.
    Level(u8),
    /// Replaces [`IdFloor`](Self::IdFloor) in a store that has an archive.
    Floors {
        /// An id above all forgotten and archived sagas.
        id: SagaId,
        /// The next index of the archive when this cell was written.
        next_block: u64,
    },
    /// The wall-clock time at which a recent sleep or wait for a signal began. After a restart, an earlier
    /// reading shows that the clock was set back.
    Time(WallTime),
    /// Replaces [`IdFloor`](Self::IdFloor) and [`Floors`](Self::Floors) for good in a store that comes from a
    /// disaster recovery. A release without holds cannot decode it, and so refuses the store instead of
    /// running its sagas.
    Recovered {
        /// An id above all forgotten and archived sagas.
        id: SagaId,
        /// The next index of the archive when this cell was written, or 0 without an archive.
        next_block: u64,
        /// Whether new sagas are [held](super::Status::Held).
        holds_starts: bool,
    },
    /// The time at which the hold on starts was [lifted](super::HoldAction::Lift). On Raft, it needs level 3.
    Lifted(WallTime),
}

/// An entry of the log.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Entry {
    /// The complete state of a saga with its key, written at its start and again at compaction.
    Saga(Arc<Workflow>),
    /// An event of a saga.
    Event(SagaId, Event),
    /// The retention of the saga has passed, or it has moved to the archive.
    Forgotten(SagaId),
    /// Ended sagas. Only the archive, which is log 1, has these entries.
    Block(Arc<SagaBlock>),
    /// As [`Saga`](Self::Saga), for a saga that is [held](super::Status::Held).
    Held(Arc<Workflow>),
    /// As [`Saga`](Self::Saga), for a [child](super::Work::Child). A release without children cannot decode it, and so
    /// refuses the store instead of running the child on its own. On Raft, it needs level 3.
    Child(Arc<Workflow>),
}

impl Engine {
    /// Applies an event and records it.
    pub(super) fn record(&mut self, id: SagaId, event: Event, cx: &mut impl Context<Self>) {
        let uncalled_pivot = match event {
            Event::Progress(Progress::CompensationStarted(_)) => {
                self.planned(id).and_then(|(saga, plan)| saga.uncalled_pivot(plan))
            }
            _ => None,
        };
        let Some(saga) = self.sagas.get_mut(&id) else { return };
        let plan = saga.plan.as_ref().and_then(|plan| plan.get(&self.config));
        let skipped_signal = plan.and_then(|plan| saga.state.signal_skipped_by(&event, plan));
        let state = Arc::make_mut(&mut saga.state);
        if let Event::Done(_, value) | Event::Signalled(_, value) = &event {
            self.journal.credit(value.len());
        }
        state.apply(&event);
        if let Some(pivot) = uncalled_pivot {
            // The compensation starts while the pivot is pending but was never called. Mark the pivot as
            // undone in the same log entry. If a crash separated the two, recovery would reject the saga as
            // compensating past its pivot.
            state.apply(&Event::Progress(Progress::Undone(pivot)));
            if self.config.room_for_errors(state).is_none() {
                // The saga is too large to be copied into one entry, so append both events in one record.
                // That is atomic here, because entries are limited only on Raft, which commits a record as a
                // whole.
                let events = [event, Event::Progress(Progress::Undone(pivot))];
                return self.journal.append_events(events.map(|event| Entry::Event(id, event)), cx);
            }
            self.copy(id, cx);
        } else if let Some(step) = skipped_signal.filter(|_| self.config.room_for_errors(state).is_some()) {
            // The event skips a step whose signal has already arrived. Persist the skip and the removal of
            // the signal as one copy of the saga, so that a crash cannot leave a skipped step with a result.
            // Older releases can read a copy too.
            state.discard_signal(step);
            self.copy(id, cx);
        } else {
            self.journal.append_event(Entry::Event(id, event), cx);
        }
    }

    /// Appends the whole state of a saga to the journal, which supersedes its earlier entries. We do this for
    /// compaction, and for changes that no single event can express.
    pub(super) fn copy(&mut self, id: SagaId, cx: &mut impl Context<Self>) {
        let Some(saga) = self.sagas.get_mut(&id) else { return };
        self.config.fit_errors(&mut saga.state);
        saga.log_index = self.journal.append(id, Some(saga.log_index), saga.state.entry(), cx);
    }

    /// Copies a saga so that compaction can discard its earlier entries, unless it is too large for an entry.
    ///
    /// We charge the journal for the saga's size, which slows compaction down after a large copy. Otherwise a
    /// stream of small sagas would make it rewrite the large waiting ones again and again.
    pub(super) fn copy_for_compaction(&mut self, id: SagaId, cx: &mut impl Context<Self>) {
        if self.sagas.get(&id).is_some_and(|saga| self.config.room_for_errors(&saga.state).is_none()) {
            return;
        }
        let values = self.sagas.get(&id).into_iter().flat_map(|saga| saga.state.values());
        self.journal.charge(values.map(<[u8]>::len).sum());
        self.copy(id, cx);
    }

    pub(super) fn forget(&mut self, id: SagaId, cx: &mut impl Context<Self>) {
        let Some(saga) = self.remove(id) else { return };
        // Persist a floor above this id before we remove the saga. Otherwise, after a restart, a new saga
        // could get the same id.
        if id >= self.id_floor {
            self.persist_floors(cx);
        }
        self.journal.release(Some(saga.log_index));
        self.journal.append_event(Entry::Forgotten(id), cx);
    }

    /// Removes a saga from `sagas` and from the in-memory indices, without writing a record.
    pub(super) fn remove(&mut self, id: SagaId) -> Option<Retained> {
        let saga = self.sagas.remove(&id)?;
        self.keys.remove(&saga.state.key);
        self.families.remove(id);
        if let Some(at) = saga.alarm {
            self.alarms.remove(&(at, id));
        }
        if let Some(at) = saga.state.ended_at {
            self.ended.remove(&(at, id));
        }
        for step in saga.queued.iter() {
            self.lanes.remove(&self.config, &saga.state, step);
        }
        Some(saga)
    }

    /// Persists the current time when saga `id` begins a sleep or a wait for a signal, so that we notice
    /// after a restart if the clock was set back. We cannot derive this time from the recorded end of the
    /// wait, because a new release may change the wait's length. We skip the write if a time within
    /// `TOLERANCE` is already on disk.
    pub(super) fn record_time(&mut self, id: SagaId, cx: &mut impl Context<Self>) {
        let Some(saga) = self.sagas.get(&id).filter(|_| !self.may_be_downgraded()) else { return };
        if self.clock.now > self.recorded_time.max(saga.state.started_at).after(TOLERANCE) {
            self.recorded_time = self.clock.now;
            cx.persist(Record::Put { cell: TIME, value: Cell::Time(self.recorded_time) });
        }
    }

    /// Notes that the hold on starts is lifted now. While an older release may lead, which could not read the
    /// cell, only this engine knows the time.
    pub(super) fn record_lift(&mut self, cx: &mut impl Context<Self>) {
        self.lifted_at = Some(self.clock.now);
        if self.level >= CHILDREN_LEVEL {
            cx.persist(Record::Put { cell: LIFTED, value: Cell::Lifted(self.clock.now) });
        }
    }

    pub(super) fn persist_floors(&mut self, cx: &mut impl Context<Self>) {
        self.id_floor = self.next_id;
        cx.persist(Record::Put { cell: ID_FLOOR, value: self.floors() });
    }

    fn floors(&self) -> Cell {
        match self.archive.next_index() {
            next_block if self.start_hold != StartHold::NeverRecovered => {
                Cell::Recovered { id: self.id_floor, next_block, holds_starts: self.holds_starts() }
            }
            0 => Cell::IdFloor(self.id_floor),
            next_block => Cell::Floors { id: self.id_floor, next_block },
        }
    }

    /// Disaster recovery: changes the `image` of the engine `old` so that it belongs to `cluster`, and so that
    /// all open sagas and all new ones are held. Returns the number of open sagas.
    pub(crate) fn hold_all(
        old: Member,
        image: &mut Image<Cell, Entry>,
        cluster: ClusterId,
    ) -> Result<usize, RecoverError> {
        let mut engine = Self::recover(old, image, 0)?;
        engine.start_hold = StartHold::InForce;
        let identity = Cell::Identity(Identity { cluster, node: engine.me });
        let cells = [(IDENTITY, identity), (ID_FLOOR, engine.floors())];
        let open = || engine.sagas.values().filter(|saga| saga.state.ended_at.is_none());
        let holds = (engine.journal.next_index()..)
            .zip(open())
            .map(|(index, saga)| Record::append(JOURNAL, index, Entry::Held(Arc::clone(&saga.state))));
        for record in cells.map(|(cell, value)| Record::Put { cell, value }).into_iter().chain(holds) {
            image.apply(record).map_err(|_| RecoverError::Inconsistent("the journal cannot be continued"))?;
        }
        Ok(open().count())
    }

    /// Whether `image` comes from a disaster recovery.
    #[cfg(all(feature = "raft", feature = "wire"))]
    pub(crate) fn is_recovered(image: &Image<Cell, Entry>) -> bool {
        matches!(image.get(ID_FLOOR), Some(Cell::Recovered { .. }))
    }

    /// As [`holds_starts`](Self::holds_starts), for the engine that would recover from `image`.
    #[cfg(all(feature = "raft", feature = "wire"))]
    pub(crate) fn holds_starts_in(image: &Image<Cell, Entry>) -> bool {
        matches!(image.get(ID_FLOOR), Some(Cell::Recovered { holds_starts: true, .. }))
    }

    /// Replays one entry of the journal during recovery.
    ///
    /// Compaction may have discarded the first `Entry::Saga` of a saga but kept some of its events. `orphans`
    /// collects such sagas. A later entry must hold the saga's whole state or forget the saga; otherwise the
    /// journal is inconsistent.
    fn restore(
        &mut self,
        index: u64,
        entry: Entry,
        orphans: &mut BTreeSet<SagaId>,
    ) -> Result<(), RecoverError> {
        self.journal.restore(index)?;
        let is_held = matches!(entry, Entry::Held(_));
        match entry {
            Entry::Saga(mut state) | Entry::Held(mut state) | Entry::Child(mut state) => {
                let id = state.id;
                if state.is_held != is_held {
                    Arc::make_mut(&mut state).is_held = is_held;
                }
                let plan = self.run_plans.of(&self.config, &state);
                if let Some(plan) = plan.as_ref().and_then(|plan| plan.get(&self.config)) {
                    // The decoded outline equals the plan's. Use the plan's `Arc`, so that all its sagas
                    // share one copy of the names.
                    Arc::make_mut(&mut state).outline = Arc::clone(&plan.outline);
                }
                orphans.remove(&id);
                self.next_id = self.next_id.max(SagaId(id.0.saturating_add(1)));
                let old = self.sagas.insert(id, Retained::new(state, plan, index));
                self.journal.set_owner(id, old.map(|old| old.log_index));
            }
            Entry::Event(id, event) => match self.sagas.get_mut(&id) {
                Some(saga) => Arc::make_mut(&mut saga.state).apply(&event),
                None => _ = orphans.insert(id),
            },
            Entry::Block(_) => {
                return Err(RecoverError::Inconsistent("the journal has a block of the archive"));
            }
            Entry::Forgotten(id) => {
                orphans.remove(&id);
                self.journal.release(self.sagas.remove(&id).map(|saga| saga.log_index));
            }
        }
        Ok(())
    }

    /// For model checkers, as [`Orchestrator::canonicalize`](crate::saga::Orchestrator::canonicalize): the same engine with one entry
    /// in its journal for each durable saga. `simplify` changes each saga, in memory and in its entry.
    #[must_use]
    pub fn canonicalize(
        &self,
        disk: &(impl DurableState<Cell, Entry> + ?Sized),
        simplify: impl Fn(&mut Workflow),
    ) -> Option<Canonicalized<Self, Entry>> {
        let mut durable = Self::recover(self.member(), disk, 0).ok()?;
        let mut machine = self.clone();
        for (_, saga) in machine.sagas.iter_mut().chain(durable.sagas.iter_mut()) {
            simplify(Arc::make_mut(&mut saga.state));
        }
        let indices = machine.sagas.iter_mut().map(|(id, saga)| (*id, &mut saga.log_index));
        let index_offset = machine.journal.canonicalize(&durable.journal, indices)?;
        let entries = durable.sagas.values().map(|saga| saga.state.entry()).collect();
        Some(Canonicalized { machine, entries, index_offset })
    }

    /// Checks the engine's own invariants.
    ///
    /// # Errors
    /// The violated invariant: a bug in this crate.
    pub fn check(&self) -> Result<(), &'static str> {
        let mut running = 0;
        for (id, Retained { state, alarm, queued, .. }) in self.sagas.iter() {
            if self.keys.get(&state.key) != Some(id) || *id >= self.next_id {
                return Err("two sagas have the same key, or an id is out of range");
            }
            self.check_saga(state)?;
            let calls = state.steps_where(|step| step.running.is_some()).len();
            running += calls;
            let goes_on = calls > 0
                || state.is_paused
                || state.is_held
                || !queued.is_empty()
                || self.waits_for_relative(*id);
            let wakes = alarm.is_some_and(|at| self.alarms.contains(&(at, *id)));
            if self.resumed && self.planned(*id).is_some() && !goes_on && !wakes && state.stuck().is_empty() {
                return Err("a saga makes no progress, but is not stuck");
            }
        }
        if self.resumed && (running != self.lanes.running().len() || running > self.config.max_calls) {
            return Err("the running calls are miscounted, or above their limit");
        }
        let queued: usize = self.sagas.values().map(|saga| saga.queued.len()).sum();
        let is_queued = |(id, step)| self.sagas.get(&id).is_some_and(|saga| saga.queued.contains(step));
        if self.lanes.waiting().count() != queued || !self.lanes.waiting().all(is_queued) {
            return Err("the lanes do not hold the queued steps");
        }
        let is_missing = |(id, saga): (_, &Retained)| saga.needs_operator() && !self.troubled.contains(id);
        if self.resumed && self.sagas.iter().any(is_missing) {
            return Err("a saga needs an operator, but is not listed");
        }
        if self.waits.keys().any(|id| self.sagas.get(id).is_none_or(Retained::has_settled)) {
            return Err("a request waits for a saga that has settled");
        }
        if self.keys.len() != self.sagas.len() || self.alarms.len() > self.sagas.len() {
            return Err("a key or an alarm has no saga");
        }
        self.journal.check(self.sagas.iter().map(|(id, saga)| (*id, saga.log_index)))
    }

    fn check_saga(&self, saga: &Workflow) -> Result<(), &'static str> {
        let steps = saga.steps.len();
        if steps > MAX_STEPS
            || steps != saga.outline.steps.len()
            || steps != saga.progress.failed_attempts.len()
        {
            return Err("a saga has too many steps, or not one state for each");
        }
        let Some((_, plan)) = self.planned(saga.id) else { return Ok(()) };
        saga.progress.check(&plan.definition)?;
        let turn = saga.progress.steps_to_call(&plan.definition);
        if !turn.is_superset(saga.steps_where(|step| step.running.is_some())) {
            return Err("a step runs out of turn");
        }
        if saga.ended_at.is_some() && !turn.union(saga.stuck()).is_empty() {
            return Err("a saga has ended before its steps");
        }
        Ok(())
    }

    /// The configuration with which this engine would recover.
    fn member(&self) -> Member {
        Member { me: self.me, config: Arc::clone(&self.config) }
    }
}

impl Recover for Engine {
    /// `applied` is ignored.
    fn recover(
        member: Member,
        stored: &(impl DurableState<Cell, Entry> + ?Sized),
        _applied: u64,
    ) -> Result<Self, RecoverError> {
        let mut engine = Self::new(member).map_err(RecoverError::config)?;
        let found = read_cell!(stored, IDENTITY, Cell::Identity(found) => found);
        let own = Identity { cluster: engine.config.cluster, node: engine.me };
        engine.identified = own.recover(found, stored, &[ID_FLOOR])?;
        if stored.cell(EPOCH)?.is_some() {
            return Err(RecoverError::Inconsistent("the store belongs to an orchestrator"));
        }
        let (id_floor, next_block) = match stored.cell(ID_FLOOR)? {
            None => (engine.id_floor, 0),
            Some(Cell::IdFloor(id)) => (id, 0),
            Some(Cell::Floors { id, next_block }) => (id, next_block),
            Some(Cell::Recovered { id, next_block, holds_starts }) => {
                engine.start_hold = if holds_starts { StartHold::InForce } else { StartHold::Lifted };
                (id, next_block)
            }
            Some(_) => return Err(RecoverError::Inconsistent("a cell holds the value of another cell")),
        };
        engine.archive = Archive::recover(stored, id_floor, next_block)?;
        engine.recorded_time = read_cell!(stored, TIME, Cell::Time(at) => at).unwrap_or_default();
        engine.lifted_at = read_cell!(stored, LIFTED, Cell::Lifted(at) => at);
        engine.id_floor = id_floor;
        engine.next_id = engine.id_floor;
        let mut orphans = BTreeSet::new();
        replay(stored, JOURNAL, |index, entry| engine.restore(index, entry, &mut orphans))?;
        if !orphans.is_empty() {
            return Err(RecoverError::Inconsistent("the log has events of a saga, but not its state"));
        }
        engine.keys = engine.sagas().map(|saga| (Arc::clone(&saga.key), saga.id)).collect();
        engine.link_children();
        engine.check().map_err(RecoverError::Inconsistent)?;
        Ok(engine)
    }

    fn check_durable_state(&self, image: &Image<Cell, Entry>) -> Result<(), &'static str> {
        let twin = Self::recover(self.member(), image, 0).map_err(|_| "durable state is invalid")?;
        if (twin.identified, twin.next_id, &twin.journal) != (self.identified, self.next_id, &self.journal) {
            return Err("the durable identity, next id or log differs");
        }
        if twin.start_hold != self.start_hold {
            return Err("the durable hold on starts differs");
        }
        if !twin.families.has_links_of(&self.families, |parent| self.is_open(parent)) {
            return Err("the durable links between parents and children differ");
        }
        if twin.archive != self.archive {
            return Err("the durable archive differs");
        }
        let durable = self.sagas.values().map(|saga| saga.state.durable());
        let is_equal = twin.sagas.values().map(|saga| Arc::clone(&saga.state)).eq(durable);
        if is_equal { Ok(()) } else { Err("the durable state of a saga differs") }
    }
}
