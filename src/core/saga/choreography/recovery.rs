//! Durable records of a participant, log compaction, and crash recovery.
//!
//! All sagas share one write-ahead log: an [`Entry::Saga`] when the participant first learns of a saga, an
//! [`Entry::Event`] for each event. Recovery ignores sagas below the low watermark of their initiator. When the log
//! grows too long, compaction writes the sagas at its head again at its tail and discards the head.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use super::progress::{Event, Saga, SagaState};
use super::{GlobalSagaId, Member, Participant};
use crate::Payload;
use crate::durable::{
    DurableState, IDENTITY, Identity, Image, JOURNAL, Recover, RecoverError, read_cell, replay,
};
use crate::id::{CellId, NodeId};
use crate::machine::Context;
use crate::saga::SagaId;
use crate::saga::config::find_unchanged;

/// The cell of the low watermarks: which sagas are forgotten.
pub const LOW_WATERMARKS: CellId = CellId(1);

/// The value of a durable cell.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Cell {
    /// The owner of the durable state.
    Identity(Identity),
    /// For each initiator, ascending, its low watermark: all of its sagas below it are forgotten. Written before they
    /// are removed.
    LowWatermarks(Vec<(NodeId, SagaId)>),
}

/// An entry of the log.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Entry<D> {
    /// The complete state of a saga, written when the participant first learns of it and again at compaction.
    Saga {
        /// The saga.
        saga: GlobalSagaId,
        /// Its state.
        state: Box<SagaState<D>>,
    },
    /// An event of a saga.
    Event {
        /// Of this saga.
        saga: GlobalSagaId,
        /// The event.
        event: Event,
    },
}

impl<D: Payload> Participant<D> {
    /// Applies an event and records it.
    pub(super) fn record(&mut self, name: GlobalSagaId, event: Event, cx: &mut impl Context<Self>) {
        let Some(saga) = self.sagas.get_mut(&name) else { return };
        saga.state.apply(event);
        self.journal.append_event(Entry::Event { saga: name, event }, cx);
    }

    /// Appends the whole state of a saga to the log again, so that compaction can discard the saga's earlier
    /// entries.
    pub(super) fn copy(&mut self, name: GlobalSagaId, cx: &mut impl Context<Self>) {
        let Some(saga) = self.sagas.get_mut(&name) else { return };
        let entry = Entry::Saga { saga: name, state: Box::new(saga.state.clone()) };
        saga.log_index = self.journal.append(name, Some(saga.log_index), entry, cx);
    }

    /// Replays one entry of the log during recovery.
    ///
    /// Compaction may have discarded the first [`Entry::Saga`] of a saga but kept some of its events.
    /// `orphans` collects such sagas. A later entry must hold the saga's whole state; otherwise the log is
    /// inconsistent.
    fn restore(
        &mut self,
        index: u64,
        entry: Entry<D>,
        orphans: &mut BTreeSet<GlobalSagaId>,
    ) -> Result<(), RecoverError> {
        self.journal.restore(index)?;
        let (Entry::Saga { saga: name, .. } | Entry::Event { saga: name, .. }) = entry;
        if name.saga < self.low_watermark(name.initiator) {
            return Ok(());
        }
        match entry {
            Entry::Saga { state, .. } => {
                orphans.remove(&name);
                let wanted = (state.definition, state.version, state.fingerprint);
                let plan = find_unchanged(&self.config.definitions, wanted);
                let saga = Saga::new((self.me, name), *state, plan, index);
                self.journal.set_owner(name, self.sagas.insert(name, saga).map(|saga| saga.log_index));
            }
            Entry::Event { event, .. } => match self.sagas.get_mut(&name) {
                Some(saga) => saga.state.apply(event),
                None => {
                    orphans.insert(name);
                }
            },
        }
        Ok(())
    }

    fn restore_cells(
        &mut self,
        stored: &(impl DurableState<Cell, Entry<D>> + ?Sized),
    ) -> Result<(), RecoverError> {
        let found = read_cell!(stored, IDENTITY, Cell::Identity(found) => found);
        let own = Identity { cluster: self.config.cluster, node: self.me };
        self.identified = own.recover(found, stored, &[LOW_WATERMARKS])?;
        let low_watermarks =
            read_cell!(stored, LOW_WATERMARKS, Cell::LowWatermarks(low_watermarks) => low_watermarks)
                .unwrap_or_default();
        if !low_watermarks.is_sorted_by(|(one, _), (other, _)| one < other) {
            return Err(RecoverError::Inconsistent("an initiator has two low watermarks"));
        }
        self.low_watermarks = low_watermarks.into_iter().collect();
        Ok(())
    }
}

impl<D: Payload> Recover for Participant<D> {
    /// `applied` is ignored: the application reports each processed end by [`Request::Forget`](super::Request::Forget).
    fn recover(
        member: Member,
        stored: &(impl DurableState<Cell, Entry<D>> + ?Sized),
        _applied: u64,
    ) -> Result<Self, RecoverError> {
        let mut machine = Self::new(member).map_err(RecoverError::config)?;
        machine.restore_cells(stored)?;
        let mut orphans = BTreeSet::new();
        replay(stored, JOURNAL, |index, entry| machine.restore(index, entry, &mut orphans))?;
        if !orphans.is_empty() {
            return Err(RecoverError::Inconsistent("the log has events of a saga, but not its state"));
        }
        for (name, saga) in &machine.sagas {
            machine.check_saga(*name, saga).map_err(RecoverError::Inconsistent)?;
        }
        Ok(machine)
    }

    fn check_durable_state(&self, image: &Image<Cell, Entry<D>>) -> Result<(), &'static str> {
        let twin =
            Self::recover(self.config.member(self.me), image, 0).map_err(|_| "durable state is invalid")?;
        if (twin.identified, &twin.low_watermarks) != (self.identified, &self.low_watermarks) {
            return Err("the durable identity or a low watermark differs");
        }
        if twin.journal != self.journal {
            return Err("the durable log has another first or last index");
        }
        let durable_states = |sagas: &BTreeMap<GlobalSagaId, Saga<D>>| {
            sagas.iter().map(|(name, saga)| (*name, saga.log_index, saga.state.clone())).collect::<Vec<_>>()
        };
        if durable_states(&twin.sagas) != durable_states(&self.sagas) {
            return Err("the durable state of a saga differs");
        }
        Ok(())
    }
}
