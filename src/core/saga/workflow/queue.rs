//! The steps that wait in one lane (see `lanes.rs`). Any of them can be removed in logarithmic time, because an
//! operator may cancel a long backlog in any order.

use alloc::collections::BTreeMap;

use super::lanes::Waiting;
use crate::saga::{SagaId, StepId};

/// The parts of a queue. `lanes.rs` defines them, and decides which is served.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum CallClass {
    Suspect,
    Woken,
    Ready,
    Late,
}

/// The class, the rank, and a number that orders the calls of that rank by their arrival.
type CallPosition = (CallClass, SagaId, u64);

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct CallQueue {
    calls: BTreeMap<CallPosition, Waiting>,
    positions: BTreeMap<(SagaId, StepId), CallPosition>,
}

impl CallQueue {
    pub(super) fn push(&mut self, class: CallClass, rank: SagaId, waiting: Waiting) {
        // Count from the last call of this rank. A counter for the whole queue would make equal queues differ
        // for a model checker.
        let last = self.calls.range((class, rank, 0)..=(class, rank, u64::MAX)).next_back();
        let position = (class, rank, last.map_or(0, |((.., number), _)| number.saturating_add(1)));
        self.calls.insert(position, waiting);
        self.positions.insert(waiting.key, position);
    }

    pub(super) fn first(&self, class: CallClass) -> Option<&Waiting> {
        // The very first call needs no search, and usually belongs to `class` or to a later one.
        let ((found, ..), waiting) = match self.calls.first_key_value()? {
            ((earlier, ..), _) if *earlier < class => self.calls.range((class, SagaId(0), 0)..).next()?,
            first => first,
        };
        (*found == class).then_some(waiting)
    }

    pub(super) fn pop(&mut self, class: CallClass) -> Option<Waiting> {
        self.remove(self.first(class)?.key)
    }

    pub(super) fn remove(&mut self, key: (SagaId, StepId)) -> Option<Waiting> {
        self.calls.remove(&self.positions.remove(&key)?)
    }

    pub(super) fn class_of(&self, key: (SagaId, StepId)) -> Option<CallClass> {
        self.positions.get(&key).map(|(class, ..)| *class)
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = (SagaId, StepId)> {
        self.calls.values().map(|waiting| waiting.key)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.calls.is_empty()
    }
}
