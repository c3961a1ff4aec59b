//! Durable records of an orchestrator, log compaction, and crash recovery.
//!
//! All sagas share one write-ahead log: an [`Entry::Saga`] when a saga begins, an [`Entry::Event`] for each event, an
//! [`Entry::Forgotten`] at the end. When the log grows too long, compaction writes the sagas at its head again at its
//! tail and discards the head. So the log is bounded, however long a saga takes.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use crate::Payload;
use crate::durable::{
    DurableState, IDENTITY, Identity, Image, JOURNAL, Record, Recover, RecoverError, read_cell, replay,
};
use crate::id::CellId;
use crate::machine::Context;
use crate::saga::config::find_unchanged;
use crate::saga::progress::Saga;
use crate::saga::table::SagaTable;
use crate::saga::{Epoch, Event, Member, Orchestrator, SagaId, SagaState};

/// The cell of the epoch.
pub const EPOCH: CellId = CellId(1);
/// The cell of the highest forgotten saga.
pub const FORGOTTEN: CellId = CellId(2);

/// The value of a durable cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[non_exhaustive]
pub enum Cell {
    /// The owner of the durable state.
    Identity(Identity),
    /// The epoch of the last run. Written first in each run.
    Epoch(Epoch),
    /// The highest forgotten saga. Written before the saga is removed.
    Forgotten(SagaId),
}

/// An entry of the log.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Entry<D> {
    /// The complete state of a saga, written when it begins and again at compaction.
    Saga {
        /// The saga.
        saga: SagaId,
        /// Its state.
        state: Box<SagaState<D>>,
    },
    /// An event of a saga.
    Event {
        /// Of this saga.
        saga: SagaId,
        /// The event.
        event: Event,
    },
    /// The saga was forgotten.
    Forgotten {
        /// The saga.
        saga: SagaId,
    },
}

impl<D: Payload> Orchestrator<D> {
    /// Persists our identity, if the store lacks it, and a new epoch. These are the first records after a
    /// start.
    pub(super) fn persist_epoch(&mut self, cx: &mut impl Context<Self>) {
        Identity { cluster: self.config.cluster, node: self.me }.persist(
            &mut self.identified,
            Cell::Identity,
            cx,
        );
        self.epoch = Epoch(self.epoch.0.saturating_add(1)).max(self.config.min_epoch);
        cx.persist(Record::Put { cell: EPOCH, value: Cell::Epoch(self.epoch) });
    }

    /// Applies an event and records it.
    pub(super) fn record(&mut self, id: SagaId, event: Event, cx: &mut impl Context<Self>) {
        let Some(saga) = self.sagas.get_mut(&id) else { return };
        saga.state.apply(event);
        self.journal.append_event(Entry::Event { saga: id, event }, cx);
    }

    /// Appends the whole state of a saga to the log again, so that compaction can discard the saga's earlier
    /// entries.
    pub(super) fn copy(&mut self, id: SagaId, cx: &mut impl Context<Self>) {
        let Some(saga) = self.sagas.get_mut(&id) else { return };
        let entry = Entry::Saga { saga: id, state: Box::new(saga.state.clone()) };
        saga.log_index = self.journal.append(id, Some(saga.log_index), entry, cx);
    }

    /// Replays one entry of the log during recovery.
    ///
    /// Compaction may have discarded the first [`Entry::Saga`] of a saga but kept some of its events.
    /// `orphans` collects such sagas. A later entry must hold the saga's whole state or forget the saga;
    /// otherwise the log is inconsistent.
    fn restore(
        &mut self,
        index: u64,
        entry: Entry<D>,
        orphans: &mut BTreeSet<SagaId>,
    ) -> Result<(), RecoverError> {
        self.journal.restore(index)?;
        match entry {
            Entry::Saga { saga, state } => {
                orphans.remove(&saga);
                let definition_index = self.find_definition_index(&state);
                self.journal.set_owner(saga, self.sagas.get(&saga).map(|saga| saga.log_index));
                self.sagas.insert(saga, Saga::new(*state, definition_index, index));
            }
            Entry::Event { saga, event } => match self.sagas.get_mut(&saga) {
                Some(saga) => saga.state.apply(event),
                None => {
                    orphans.insert(saga);
                }
            },
            Entry::Forgotten { saga } => {
                orphans.remove(&saga);
                self.journal.release(self.sagas.remove(&saga).map(|saga| saga.log_index));
                if self.highest_forgotten.is_none_or(|upto| upto < saga) {
                    return Err(RecoverError::Inconsistent("the log and the FORGOTTEN cell disagree"));
                }
            }
        }
        Ok(())
    }

    /// The index of the saga's definition, if it is configured with the same fingerprint.
    pub(super) fn find_definition_index(&self, state: &SagaState<D>) -> Option<usize> {
        let wanted = (state.definition, state.version, state.fingerprint);
        find_unchanged(&self.config.definitions, wanted).map(|(index, _)| index)
    }
}

impl<D: Payload> Recover for Orchestrator<D> {
    /// `applied` is ignored: the application reports each processed end by [`Request::Forget`](crate::saga::Request::Forget).
    fn recover(
        member: Member,
        stored: &(impl DurableState<Cell, Entry<D>> + ?Sized),
        _applied: u64,
    ) -> Result<Self, RecoverError> {
        let mut machine = Self::new(member).map_err(RecoverError::config)?;
        let found = read_cell!(stored, IDENTITY, Cell::Identity(found) => found);
        let own = Identity { cluster: machine.config.cluster, node: machine.me };
        machine.identified = own.recover(found, stored, &[EPOCH, FORGOTTEN])?;
        let epoch = read_cell!(stored, EPOCH, Cell::Epoch(epoch) => epoch);
        machine.epoch = epoch.unwrap_or_default();
        machine.highest_forgotten = read_cell!(stored, FORGOTTEN, Cell::Forgotten(saga) => saga);
        if machine.epoch.0 == u64::MAX {
            return Err(RecoverError::Inconsistent("the epoch is at its maximum"));
        }
        let mut orphans = BTreeSet::new();
        replay(stored, JOURNAL, |index, entry| machine.restore(index, entry, &mut orphans))?;
        let said = !machine.journal.is_empty() || machine.highest_forgotten.is_some();
        if said && epoch.is_none() {
            return Err(RecoverError::Missing(EPOCH));
        }
        if !orphans.is_empty() {
            return Err(RecoverError::Inconsistent("the log has events of a saga, but not its state"));
        }
        for (id, saga) in machine.sagas.iter() {
            machine.check_saga(*id, saga).map_err(RecoverError::Inconsistent)?;
        }
        Ok(machine)
    }

    fn check_durable_state(&self, image: &Image<Cell, Entry<D>>) -> Result<(), &'static str> {
        let twin =
            Self::recover(self.config.member(self.me), image, 0).map_err(|_| "durable state is invalid")?;
        if (twin.identified, twin.epoch, twin.highest_forgotten)
            != (self.identified, self.epoch, self.highest_forgotten)
        {
            return Err("the durable identity, epoch or last forgotten saga differs");
        }
        if twin.journal != self.journal {
            return Err("the durable log has another first or last index");
        }
        let durable_states = |sagas: &SagaTable<Saga<D>>| {
            sagas.iter().map(|(id, saga)| (*id, saga.log_index, saga.state.clone())).collect::<Vec<_>>()
        };
        if durable_states(&twin.sagas) != durable_states(&self.sagas) {
            return Err("the durable state of a saga differs");
        }
        Ok(())
    }
}
