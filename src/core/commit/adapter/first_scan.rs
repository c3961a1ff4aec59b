//! Holds back new transactions after a restart, until each local resource has listed its prepared branches.
//!
//! The store may be an older copy. A branch with a number that it has not reached is the proof, but only
//! until new transactions have used that number again. Until then the scan must not abort anything either.

use alloc::collections::BTreeSet;

use super::Slot;
use crate::commit::TxId;

/// The listings begin at the first tick. A resource that hangs must not delay the others for long, so we stop
/// waiting at this one.
const MAX_TICKS: u8 = 3;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct FirstScan {
    /// The id that the next transaction gets.
    next: Option<TxId>,
    /// The resources whose listing has neither returned nor failed.
    awaited: BTreeSet<Slot>,
    ticks: u8,
    has_proof: bool,
}

impl FirstScan {
    pub(super) fn new(next: TxId, resources: impl Iterator<Item = Slot>) -> Self {
        Self { next: Some(next), awaited: resources.collect(), ticks: 0, has_proof: false }
    }

    /// Whether transactions may begin, and orphans may be aborted.
    pub(super) fn has_passed(&self) -> bool {
        self.awaited.is_empty() && !self.has_proof
    }

    /// Returns a listed branch that the store cannot have begun. The scan then never passes.
    pub(super) fn listed(&mut self, slot: Slot, mut branches: impl Iterator<Item = TxId>) -> Option<TxId> {
        let next = self.next.filter(|_| !self.has_passed())?;
        let proof = branches.find(|tx| tx.coordinator == next.coordinator && tx.number >= next.number);
        self.has_proof |= proof.is_some();
        self.awaited.remove(&slot);
        self.forget_if_passed();
        proof
    }

    pub(super) fn on_tick(&mut self) {
        self.ticks = self.ticks.saturating_add(1);
        if self.ticks >= MAX_TICKS {
            self.awaited.clear();
        }
        self.forget_if_passed();
    }

    /// Keeps a model check from telling states apart by what no longer matters.
    fn forget_if_passed(&mut self) {
        if self.has_passed() {
            *self = Self::default();
        }
    }
}
