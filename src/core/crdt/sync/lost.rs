//! The *lost* states: those from before a pruning that may have dropped changes (see `ends.rs`).
//!
//! Such a state can be the last copy of an acknowledged change. A notice alone would not protect it, because
//! a crash can lose the notice and keep the pruned state that follows. So we write the lost state before the
//! pruned one, and report it at each start until the application dismisses it.

use alloc::collections::BTreeMap;
use core::ops::Range;

use super::{AntiEntropy, Cell, Changes, Notice};
use crate::crdt::{Crdt, DotStore};
use crate::durable::{DurableState, Record, RecoverError, read_cell};
use crate::id::{CellId, RequestId};
use crate::machine::Context;

/// Each lost state has one of these cells.
const CELLS: Range<u8> = 16..48;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub(super) struct LostStates<S> {
    /// Each state with the number of its cell, by the number of its notice.
    states: BTreeMap<u64, (u8, Crdt<S>)>,
    /// The greatest number so far. A dismissed number is not used again before the next start, so a repeated
    /// dismissal cannot delete a later state.
    last: u64,
}

impl<S: DotStore> AntiEntropy<S> {
    /// The states of the [`Notice::Outdated`] that are not dismissed, with their numbers, the oldest first.
    pub fn lost(&self) -> impl Iterator<Item = (u64, &Crdt<S>)> {
        self.lost.states.iter().map(|(number, (_, state))| (*number, state))
    }

    /// Persists and reports the current state as lost. Returns false if all cells are in use. The caller must
    /// then leave the state as it is, until the application has dismissed one. Falling behind can be undone,
    /// whereas overwriting a cell could destroy the last copy of a change.
    pub(super) fn keep_lost(&mut self, cx: &mut impl Context<Self>) -> bool {
        // After a crash between this record and the pruned state, we adopt the same pruning again, and reuse the
        // cell. The state gets a new number, because the application may be dismissing the earlier report, at
        // which nothing was missing yet.
        let kept = self.lost().find(|(_, state)| state.seen() == self.state().seen());
        let kept = kept.map(|(number, _)| number).and_then(|number| self.lost.states.remove(&number));
        let is_free = |cell: &u8| self.lost.states.values().all(|(used, _)| used != cell);
        let Some(cell) = kept.map(|(cell, _)| cell).or_else(|| CELLS.into_iter().find(is_free)) else {
            cx.notify(Notice::Stalled);
            return false;
        };
        let number = self.lost.last.saturating_add(1);
        let mut state = self.state().clone();
        self.lost.last = number;
        self.lost.states.insert(number, (cell, state.clone()));
        state.history.add_check(&state.store, &self.state().foreign.0);
        cx.persist(Record::Put { cell: CellId(cell), value: Cell::Lost { number, state } });
        cx.notify(Notice::Outdated { state: self.state().clone(), number });
        true
    }

    /// Needs no limit like `max_unwritten`, because there is at most one record for each lost state.
    pub(super) fn dismiss(&mut self, id: RequestId, number: u64, cx: &mut impl Context<Self>) {
        if let Some((cell, _)) = self.lost.states.remove(&number) {
            cx.persist(Record::Remove { cell: CellId(cell) });
        }
        cx.notify(Notice::Changed { id });
    }

    pub(super) fn recover_lost(
        &mut self,
        stored: &(impl DurableState<Cell<S>, Changes<S>> + ?Sized),
    ) -> Result<(), RecoverError> {
        for cell in CELLS {
            let lost = read_cell!(stored, CellId(cell), Cell::Lost { number, state } => (number, state));
            if let Some((number, mut state)) = lost {
                state.foreign.0 = state.history.take_check().map_err(RecoverError::ChangedType)?;
                self.lost.last = self.lost.last.max(number);
                self.lost.states.insert(number, (cell, state));
            }
        }
        Ok(())
    }
}
