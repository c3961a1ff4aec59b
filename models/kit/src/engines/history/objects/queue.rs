//! A first-in, first-out queue.
//!
//! The order of two concurrent enqueues shows only when their values leave the queue. A search that guesses
//! each such order learns of a wrong guess much later, and by then it has made exponentially many others. So
//! if the values are distinct, `ranks` computes their order in advance, and the search follows only that one.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::fmt;
use std::hash::Hash;

use serde::{Deserialize, Serialize};

use crate::hash::{Map, Set};
use crate::history::{Observed, SearchHints, Sequential};

/// A queue, empty at first.
///
/// Enqueue each value only once. If values repeat, the check of a few hundred calls may exhaust its budget.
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

    fn search_hints<'a>(
        &'a self,
        history: &mut dyn Iterator<Item = Observed<'a, QueueOperation<V>, QueueOutcome<V>>>,
    ) -> Box<dyn SearchHints<'a, Self> + 'a> {
        Box::new(QueueHints::of(history))
    }
}

/// What the history shows about the values. A *blind* dequeue is one of unknown outcome, and a value is
/// *unreceived* if it has certainly entered the queue, but no dequeue has returned it.
struct QueueHints<'a, V> {
    /// The call and the return of the dequeue that has returned each value.
    received: Map<&'a V, (u64, u64)>,
    /// Whether a blind dequeue certainly took effect. It may need any value to remove.
    has_certain_blind_dequeue: bool,
    needs_blind_dequeues: bool,
    /// The result of [`ranks`], or empty if it does not apply.
    ranks: Map<&'a V, usize>,
}

impl<'a, V: Eq + Hash> QueueHints<'a, V> {
    fn of(history: &mut dyn Iterator<Item = Observed<'a, QueueOperation<V>, QueueOutcome<V>>>) -> Self {
        let mut hints = Self {
            received: Map::default(),
            has_certain_blind_dequeue: false,
            needs_blind_dequeues: true,
            ranks: Map::default(),
        };
        let mut enqueues = Vec::new();
        let mut blind = Vec::new();
        for Observed { operation, outcome, certain, called, returned } in history {
            let times = (called, returned.unwrap_or(u64::MAX));
            match (operation, outcome) {
                (QueueOperation::Enqueue(value), _) => enqueues.push((value, times, certain)),
                // If a value left twice but entered once, no order exists, and so any hint is correct.
                (QueueOperation::Dequeue, Some(QueueOutcome::Item(Some(value)))) => {
                    hints.received.entry(value).or_insert(times);
                }
                (QueueOperation::Dequeue, None) => {
                    hints.has_certain_blind_dequeue |= certain;
                    blind.push(times);
                }
                (QueueOperation::Dequeue, Some(_)) => {}
            }
        }
        let mut distinct = Set::default();
        if hints.has_certain_blind_dequeue || !enqueues.iter().all(|(value, ..)| distinct.insert(*value)) {
            return hints;
        }
        let mut stays = Vec::new();
        for (value, (enqueue_called, enqueue_returned), certain) in enqueues {
            let dequeue = hints.received.get(value).copied();
            if certain || dequeue.is_some() {
                stays.push(Stay { value, enqueue_called, enqueue_returned, dequeue });
            }
        }
        hints.needs_blind_dequeues = stays.iter().any(|stay| stay.dequeue.is_none());
        // `ranks` assumes that a blind dequeue can be delayed for as long as we like. That is not true of the
        // calls that shrinking has forgotten, because they have returned. We can then use it only if they
        // cannot help: because no value is unreceived, or because no order exists anyway.
        if hints.needs_blind_dequeues && blind.iter().any(|(_, returned)| *returned < u64::MAX) {
            if !has_lost_value(&stays, &blind) {
                return hints;
            }
            hints.needs_blind_dequeues = false;
        }
        hints.ranks = ranks(stays, blind);
        hints
    }
}

/// The times of a value that has certainly entered the queue.
struct Stay<'a, V> {
    value: &'a V,
    enqueue_called: u64,
    enqueue_returned: u64,
    /// The call and the return of its dequeue. `None` if the value is unreceived.
    dequeue: Option<(u64, u64)>,
}

/// Numbers distinct values in an order in which they can pass through the queue, if the history is
/// linearizable. `blind` has the call and the return of each blind dequeue (see [`QueueHints`]).
///
/// Value `a` must precede value `b` if the enqueue of `a` returned before that of `b` was called, or if the
/// dequeue of `a` returned before either call of `b`. Any order that respects these constraints explains the
/// dequeues that returned a value: let each enqueue take effect as early, and each dequeue as late, as the
/// order allows.
///
/// So we repeatedly pick, among the values whose enqueue need not wait for another, the one that can leave
/// first. If a dequeue forced another value to precede that one, it would force the same on all other
/// candidates, and no order would exist. This choice also explains the dequeues that found the queue empty:
/// at any moment at which the queue can be empty, the values that can have left by then come first in our
/// order.
fn ranks<V: Eq + Hash>(mut stays: Vec<Stay<'_, V>>, mut blind: Vec<(u64, u64)>) -> Map<&V, usize> {
    // An unreceived value blocks the queue from the return of its enqueue until a blind dequeue
    // removes it. So it is best to give the earliest blind dequeues to the earliest such values.
    stays.sort_by_key(|stay| stay.enqueue_returned);
    blind.sort_unstable();
    for (stay, dequeue) in stays.iter_mut().filter(|stay| stay.dequeue.is_none()).zip(blind) {
        stay.dequeue = Some(dequeue);
    }
    let mut by_call: Vec<_> = stays.iter().enumerate().collect();
    by_call.sort_by_key(|(_, stay)| stay.enqueue_called);
    let mut by_call = by_call.into_iter().peekable();
    let mut candidates = BinaryHeap::new();
    let mut ranks = Map::default();
    // `oldest` has the earliest return of an enqueue among the values without a rank. Only an enqueue that
    // was called by then can be next.
    for oldest in &stays {
        while let Some((at, stay)) = by_call.next_if(|(_, it)| it.enqueue_called <= oldest.enqueue_returned) {
            let can_leave = stay.dequeue.map_or(u64::MAX, |(called, _)| called).max(stay.enqueue_called);
            candidates.push(Reverse((can_leave, at)));
        }
        while !ranks.contains_key(oldest.value)
            && let Some(next) = candidates.pop().and_then(|Reverse((_, at))| stays.get(at))
        {
            ranks.insert(next.value, ranks.len());
        }
    }
    ranks
}

/// Whether a later value has overtaken an unreceived one, while no `blind` dequeue could have removed that.
fn has_lost_value<V>(stays: &[Stay<'_, V>], blind: &[(u64, u64)]) -> bool {
    let first_exit =
        minimum_from(stays.iter().filter_map(|stay| Some((stay.enqueue_called, stay.dequeue?.1))));
    let first_blind_call = minimum_from(blind.iter().map(|(called, returned)| (*returned, *called)));
    let mut unreceived = stays.iter().filter(|stay| stay.dequeue.is_none());
    unreceived.any(|stay| {
        first_exit(stay.enqueue_returned.saturating_add(1)) < first_blind_call(stay.enqueue_called)
    })
}

/// Returns a function that finds the least value among the `pairs` whose key is at least its argument, or
/// `u64::MAX` if there is none.
fn minimum_from(pairs: impl Iterator<Item = (u64, u64)>) -> impl Fn(u64) -> u64 {
    let mut pairs = Vec::from_iter(pairs);
    pairs.sort_unstable();
    let mut least = u64::MAX;
    for (_, value) in pairs.iter_mut().rev() {
        least = least.min(*value);
        *value = least;
    }
    move |from| pairs.get(pairs.partition_point(|(key, _)| *key < from)).map_or(u64::MAX, |(_, least)| *least)
}

impl<V: Clone + Eq + Hash> SearchHints<'_, Queue<V>> for QueueHints<'_, V> {
    /// If no dequeue has returned a value, we can omit its enqueue from any order, together with the blind
    /// dequeue that has removed it.
    fn may_matter(&self, operation: &QueueOperation<V>) -> bool {
        match operation {
            QueueOperation::Enqueue(value) => {
                self.has_certain_blind_dequeue || self.received.contains_key(value)
            }
            QueueOperation::Dequeue => self.needs_blind_dequeues,
        }
    }

    /// The search asks after each step, so it is enough to look at the two newest values.
    fn is_plausible(&self, state: &VecDeque<V>) -> bool {
        let mut newest = state.iter().rev().map(|value| self.ranks.get(value));
        match (newest.next().flatten(), newest.next().flatten()) {
            (Some(last), Some(previous)) => *last == previous + 1,
            _ => true,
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
