//! A first-in, first-out queue.

use std::collections::VecDeque;
use std::fmt;
use std::hash::Hash;

use serde::{Deserialize, Serialize};

use crate::hash::Set;
use crate::history::{Observed, SearchHints, Sequential};

/// A queue, empty at first.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_structs, reason = "nothing to set")]
pub struct Queue<V>(pub std::marker::PhantomData<V>);

impl<V> Default for Queue<V> {
    fn default() -> Self {
        Self(std::marker::PhantomData)
    }
}

/// An operation on a [`Queue`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QueueOperation<V> {
    /// Appends a value.
    Enqueue(V),
    /// Removes and returns the first value.
    Dequeue,
}

/// The outcome of an operation on a [`Queue`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QueueOutcome<V> {
    /// The value was appended.
    Done,
    /// The first value, if there was one.
    Item(Option<V>),
}

impl<V: Clone + Eq + Hash> Sequential for Queue<V> {
    type State = VecDeque<V>;
    type Operation = QueueOperation<V>;
    type Outcome = QueueOutcome<V>;

    fn initial(&self) -> VecDeque<V> {
        VecDeque::new()
    }

    fn apply(&self, state: &mut VecDeque<V>, operation: &QueueOperation<V>) -> QueueOutcome<V> {
        match operation {
            QueueOperation::Enqueue(value) => {
                state.push_back(value.clone());
                QueueOutcome::Done
            }
            QueueOperation::Dequeue => QueueOutcome::Item(state.pop_front()),
        }
    }

    fn is_read(&self, _: &QueueOperation<V>, outcome: Option<&QueueOutcome<V>>) -> bool {
        matches!(outcome, Some(QueueOutcome::Item(None)))
    }

    /// A value that was never dequeued is behind all values that were, so we never need its `Enqueue` to
    /// explain a known outcome. The exception is a history with a `Dequeue` of unknown outcome, which may
    /// have removed that value.
    fn search_hints<'a>(
        &'a self,
        history: &mut dyn Iterator<Item = Observed<'a, QueueOperation<V>, QueueOutcome<V>>>,
    ) -> Box<dyn SearchHints<'a, Self> + 'a> {
        let mut taken = Taken { items: Set::default(), all: false };
        for Observed { operation, outcome, .. } in history {
            match (operation, outcome) {
                (QueueOperation::Dequeue, Some(QueueOutcome::Item(Some(item)))) => {
                    taken.items.insert(item);
                }
                (QueueOperation::Dequeue, None) => taken.all = true,
                _ => {}
            }
        }
        Box::new(taken)
    }
}

/// The values that were dequeued.
struct Taken<'a, V> {
    items: Set<&'a V>,
    /// Whether the history has a `Dequeue` of unknown outcome, which could have removed any value.
    all: bool,
}

impl<V: Clone + Eq + Hash> SearchHints<'_, Queue<V>> for Taken<'_, V> {
    fn may_matter(&self, operation: &QueueOperation<V>) -> bool {
        match operation {
            QueueOperation::Enqueue(value) => self.all || self.items.contains(value),
            QueueOperation::Dequeue => true,
        }
    }
}

impl<V: fmt::Debug> fmt::Display for QueueOperation<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Enqueue(value) => write!(f, "enqueue {value:?}"),
            Self::Dequeue => f.write_str("dequeue"),
        }
    }
}

impl<V: fmt::Debug> fmt::Display for QueueOutcome<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Done => f.write_str("done"),
            Self::Item(Some(item)) => write!(f, "{item:?}"),
            Self::Item(None) => f.write_str("empty"),
        }
    }
}
