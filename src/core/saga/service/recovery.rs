//! Durable records of a service, log compaction, and crash recovery.

use alloc::vec::Vec;

use super::{KeyRecord, Member, Service, Stage};
use crate::Payload;
use crate::durable::{
    DurableState, IDENTITY, Identity, Image, JOURNAL, Record, Recover, RecoverError, read_cell, replay,
};
use crate::id::{CellId, NodeId};
use crate::machine::Context;
use crate::saga::{Epoch, IdempotencyKey, SagaId};

/// The cell with the epoch and low watermark of each orchestrator.
pub const OWNERS: CellId = CellId(1);

/// What a service stores about one orchestrator, the *owner* of the keys in its calls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_structs, reason = "all that is kept of an orchestrator")]
pub struct Owner {
    /// The latest epoch in which it called.
    pub epoch: Epoch,
    /// The low watermark: its lowest saga that calls may still name.
    pub low_watermark: SagaId,
}

/// The value of a durable cell.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Cell {
    /// The owner of the durable state.
    Identity(Identity),
    /// The orchestrators that have called, ascending by id.
    Owners(Vec<(NodeId, Owner)>),
}

/// An entry of the log: the complete state of one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[allow(clippy::exhaustive_structs, reason = "all that there is to tell of a key")]
pub struct Entry {
    /// The key.
    pub key: IdempotencyKey,
    /// Its stage.
    pub stage: Stage,
}

impl<D: Payload> Service<D> {
    pub(super) fn persist_owners(&self, cx: &mut impl Context<Self>) {
        let owners = self.owners.iter().map(|(node, owner)| (*node, *owner)).collect();
        cx.persist(Record::Put { cell: OWNERS, value: Cell::Owners(owners) });
    }

    /// Sets the stage of a key and records it. Clears its pending call.
    pub(super) fn set_stage(&mut self, key: IdempotencyKey, stage: Stage, cx: &mut impl Context<Self>) {
        let last = self.keys.get(&key).map(|known| known.log_index);
        let log_index = self.journal.append(key, last, Entry { key, stage }, cx);
        self.keys.insert(key, KeyRecord { stage, log_index, pending_call: None });
    }

    /// Appends the current stage of a key to the log again, so that compaction can discard the key's earlier
    /// entry.
    pub(super) fn copy(&mut self, key: IdempotencyKey, cx: &mut impl Context<Self>) {
        let Some(known) = self.keys.get_mut(&key) else { return };
        let entry = Entry { key, stage: known.stage };
        known.log_index = self.journal.append(key, Some(known.log_index), entry, cx);
    }

    /// Restores one entry of the durable log.
    fn restore(&mut self, index: u64, entry: Entry) -> Result<(), RecoverError> {
        self.journal.restore(index)?;
        let Entry { key, stage } = entry;
        let Some(owner) = self.owners.get(&key.owner) else {
            return Err(RecoverError::Inconsistent("a key belongs to an orchestrator that never called"));
        };
        if key.saga >= owner.low_watermark {
            let known = KeyRecord { stage, log_index: index, pending_call: None };
            self.journal.set_owner(key, self.keys.insert(key, known).map(|known| known.log_index));
        }
        Ok(())
    }

    /// Restores the durable cells.
    fn restore_cells(
        &mut self,
        stored: &(impl DurableState<Cell, Entry> + ?Sized),
    ) -> Result<(), RecoverError> {
        let found = read_cell!(stored, IDENTITY, Cell::Identity(found) => found);
        let own = Identity { cluster: self.config.cluster, node: self.me };
        self.identified = own.recover(found, stored, &[OWNERS])?;
        let owners = read_cell!(stored, OWNERS, Cell::Owners(owners) => owners).unwrap_or_default();
        if !owners.is_sorted_by(|one, other| one.0 < other.0) {
            return Err(RecoverError::Inconsistent("the orchestrators are not ascending by id"));
        }
        self.owners = owners.into_iter().collect();
        Ok(())
    }
}

impl<D: Payload> Recover for Service<D> {
    /// `applied` is ignored: the application deduplicates by key.
    fn recover(
        member: Member,
        stored: &(impl DurableState<Cell, Entry> + ?Sized),
        _applied: u64,
    ) -> Result<Self, RecoverError> {
        let mut machine = Self::new(member).map_err(RecoverError::config)?;
        machine.restore_cells(stored)?;
        replay(stored, JOURNAL, |index, entry| machine.restore(index, entry))?;
        Ok(machine)
    }

    fn check_durable_state(&self, image: &Image<Cell, Entry>) -> Result<(), &'static str> {
        let twin =
            Self::recover(self.config.member(self.me), image, 0).map_err(|_| "durable state is invalid")?;
        if (twin.identified, &twin.owners) != (self.identified, &self.owners) {
            return Err("the durable identity, or an orchestrator's epoch or low watermark, differs");
        }
        if twin.journal != self.journal {
            return Err("the durable log has another first or last index");
        }
        let told = |(key, known): (&IdempotencyKey, &KeyRecord)| (*key, known.stage, known.log_index);
        if twin.keys.iter().map(told).eq(self.keys.iter().map(told)) {
            Ok(())
        } else {
            Err("the durable keys or their stages differ")
        }
    }
}
