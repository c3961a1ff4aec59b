//! A list with two operations: append a value, and read the whole list.

use std::fmt;
use std::hash::Hash;

use serde::{Deserialize, Serialize};

use crate::hash::{Map, Set};
use crate::history::{Observed, SearchHints, Sequential, Step};

/// A list, empty at first.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_structs, reason = "nothing to set")]
pub struct List<V>(pub std::marker::PhantomData<V>);

impl<V> Default for List<V> {
    fn default() -> Self {
        Self(std::marker::PhantomData)
    }
}

/// An operation on a [`List`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ListOperation<V> {
    /// Appends a value.
    Append(V),
    /// Returns the whole list.
    Read,
}

/// The outcome of an operation on a [`List`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ListOutcome<V> {
    /// The value was appended.
    Done,
    /// All values, oldest first.
    Items(Vec<V>),
}

impl<V: Clone + Eq + Hash> Sequential for List<V> {
    type State = Vec<V>;
    type Operation = ListOperation<V>;
    type Outcome = ListOutcome<V>;

    fn initial(&self) -> Vec<V> {
        Vec::new()
    }

    fn apply(&self, state: &mut Vec<V>, operation: &ListOperation<V>) -> ListOutcome<V> {
        match operation {
            ListOperation::Append(value) => {
                state.push(value.clone());
                ListOutcome::Done
            }
            ListOperation::Read => ListOutcome::Items(state.clone()),
        }
    }

    fn step(
        &self,
        state: &Vec<V>,
        operation: &ListOperation<V>,
        outcome: Option<&ListOutcome<V>>,
    ) -> Step<Vec<V>> {
        match (operation, outcome) {
            (ListOperation::Append(value), None | Some(ListOutcome::Done)) => {
                let mut next = Vec::with_capacity(state.len() + 1);
                next.extend_from_slice(state);
                next.push(value.clone());
                Step::Becomes(next)
            }
            (ListOperation::Read, None) => Step::Unchanged,
            (ListOperation::Read, Some(ListOutcome::Items(items))) if items == state => Step::Unchanged,
            _ => Step::Impossible,
        }
    }

    fn is_read(&self, operation: &ListOperation<V>, _: Option<&ListOutcome<V>>) -> bool {
        matches!(operation, ListOperation::Read)
    }

    /// A list only grows, so every state is either a prefix or an extension of the longest list that was
    /// read. And a value that no read returned was appended after all reads or never, so its `Append` cannot
    /// affect any outcome.
    fn search_hints<'a>(
        &'a self,
        history: &mut dyn Iterator<Item = Observed<'a, ListOperation<V>, ListOutcome<V>>>,
    ) -> Box<dyn SearchHints<'a, Self> + 'a> {
        let mut longest: &[V] = &[];
        let mut appended = Map::default();
        for (position, observed) in history.enumerate() {
            if let ListOperation::Append(value) = observed.operation {
                appended
                    .entry(value)
                    .and_modify(|call| *call = None)
                    .or_insert(Some((observed.called, position)));
            }
            if let Some(ListOutcome::Items(items)) = observed.outcome
                && items.len() > longest.len()
            {
                longest = items;
            }
        }
        Box::new(Longest { longest, found: longest.iter().collect(), appended })
    }
}

/// The longest list that was read.
struct Longest<'a, V> {
    longest: &'a [V],
    /// The values of `longest`. If another read has returned a further value, no order exists anyway.
    found: Set<&'a V>,
    /// The time at which the `Append` of each value was called, and its position to break ties. `None` if the
    /// value was appended more than once.
    appended: Map<&'a V, Option<(u64, usize)>>,
}

impl<V: Clone + Eq + Hash> SearchHints<'_, List<V>> for Longest<'_, V> {
    fn may_matter(&self, operation: &ListOperation<V>) -> bool {
        matches!(operation, ListOperation::Append(value) if self.found.contains(value))
    }

    fn is_necessary(&self, operation: &ListOperation<V>) -> bool {
        let is_only_append = |value| self.appended.get(value).is_some_and(Option::is_some);
        matches!(operation, ListOperation::Append(value) if self.found.contains(value) && is_only_append(value))
    }

    fn is_plausible(&self, state: &Vec<V>) -> bool {
        // No read has seen the values beyond `longest`, so their order does not matter. We only try the order
        // of their calls. Otherwise the search would try all the others before it reports a stale read.
        if let Some([.., previous, last]) = state.get(self.longest.len()..) {
            let call = |value| self.appended.get(value).copied().flatten();
            if call(previous).zip(call(last)).is_some_and(|(previous, last)| previous > last) {
                return false;
            }
        }
        let common = state.len().min(self.longest.len());
        state.iter().take(common).eq(self.longest.iter().take(common))
    }
}

impl<V: fmt::Debug> fmt::Display for ListOperation<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Append(value) => write!(f, "append {value:?}"),
            Self::Read => f.write_str("read"),
        }
    }
}

impl<V: fmt::Debug> fmt::Display for ListOutcome<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Done => f.write_str("done"),
            Self::Items(items) => write!(f, "{items:?}"),
        }
    }
}
