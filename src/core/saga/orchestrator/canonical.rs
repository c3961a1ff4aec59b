//! State-space reduction for model checkers: rewrites a machine's log in canonical form, with indices from 1.
//!
//! A log matters only for the state that recovery restores from it, and its indices matter only for
//! compaction. So two nodes behave alike if their logs restore the same state, whatever entries led to it.
//! Rewriting both logs to one entry per saga lets a checker see that the nodes are equal.

use alloc::boxed::Box;
use alloc::vec::Vec;

use crate::Payload;
use crate::durable::{DurableState, Recover};
use crate::saga::{Cell, Entry, Orchestrator};

/// A machine with a canonical log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "taken apart by explorers")]
pub struct Canonicalized<M, E> {
    /// The machine.
    pub machine: M,
    /// The durable entries of its log, from index 1 on.
    pub entries: Vec<E>,
    /// Subtract this from the log index of each record that is not durable yet.
    pub index_offset: u64,
}

impl<D: Payload> Orchestrator<D> {
    /// The same orchestrator with a canonical log: one entry for each durable saga. `disk` is the durable state.
    ///
    /// Do not use this if the log can reach its limit: canonical logs are compacted at other times. `None` if recovery
    /// from `disk` fails, or if the durable log has another first index.
    #[must_use]
    pub fn canonicalize(
        &self,
        disk: &(impl DurableState<Cell, Entry<D>> + ?Sized),
    ) -> Option<Canonicalized<Self, Entry<D>>> {
        let durable = Self::recover(self.config.member(self.me), disk, 0).ok()?;
        let mut machine = self.clone();
        let indices = machine.sagas.iter_mut().map(|(saga, kept)| (*saga, &mut kept.log_index));
        let index_offset = machine.journal.canonicalize(&durable.journal, indices)?;
        let sagas = durable.sagas.iter();
        let entries =
            sagas.map(|(&saga, kept)| Entry::Saga { saga, state: Box::new(kept.state.clone()) }).collect();
        Some(Canonicalized { machine, entries, index_offset })
    }
}
