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
        let mut enqueues = Vec::new();
        let mut dequeues = Map::default();
        let mut blind = Vec::new();
        for observed in history {
            match (observed.operation, observed.outcome) {
                (QueueOperation::Enqueue(value), _) => enqueues.push((value, observed)),
                // If a value left twice but entered once, no order exists, and so any hint is correct.
                (QueueOperation::Dequeue, Some(QueueOutcome::Item(Some(value)))) => {
                    dequeues.entry(value).or_insert(observed.called);
                }
                (QueueOperation::Dequeue, None) => blind.push(observed),
                (QueueOperation::Dequeue, Some(_)) => {}
            }
        }
        let mut hints = QueueHints {
            dequeued: enqueues
                .iter()
                .map(|(value, _)| *value)
                .filter(|it| dequeues.contains_key(it))
                .collect(),
            has_certain_blind_dequeue: blind.iter().any(|dequeue| dequeue.certain),
            needs_blind_dequeues: true,
            ranks: Map::default(),
        };
        let mut distinct = Set::default();
        if hints.has_certain_blind_dequeue || !enqueues.iter().all(|(value, _)| distinct.insert(*value)) {
            return Box::new(hints);
        }
        let mut stays = Vec::new();
        for (value, Observed { certain, called, returned, .. }) in enqueues {
            let dequeue_called = dequeues.get(value).copied();
            if certain || dequeue_called.is_some() {
                let enqueue_returned = returned.unwrap_or(u64::MAX);
                stays.push(Stay { value, enqueue_called: called, enqueue_returned, dequeue_called });
            }
        }
        hints.needs_blind_dequeues = stays.iter().any(|stay| stay.dequeue_called.is_none());
        // `ranks` assumes that a blind dequeue can be delayed for as long as we like. That is not true of the
        // calls that shrinking has forgotten, because they have returned.
        if !hints.needs_blind_dequeues || blind.iter().all(|dequeue| dequeue.returned.is_none()) {
            hints.ranks = ranks(stays, blind.iter().map(|dequeue| dequeue.called).collect());
        }
        Box::new(hints)
    }
}

/// The times of a value that has certainly entered the queue.
struct Stay<'a, V> {
    value: &'a V,
    enqueue_called: u64,
    enqueue_returned: u64,
    /// `None` if no dequeue is known to have returned the value.
    dequeue_called: Option<u64>,
}

/// Numbers distinct values in an order in which they can pass through the queue, if the history is linearizable.
/// `blind_calls` are the times at which the blind dequeues (see [`QueueHints`]) were called.
///
/// Value `a` must precede value `b` if the enqueue of `a` returned before that of `b` was called, or if the
/// dequeue of `a` returned before either call of `b`. Any order that respects these constraints explains the
/// dequeues that returned a value: let each enqueue take effect as early, and each dequeue as late, as the order
/// allows.
///
/// So we repeatedly pick, among the values whose enqueue need not wait for another, the one that can leave
/// first. If a dequeue forced another value to precede that one, it would force the same on all other
/// candidates, and no order would exist. This choice also explains the dequeues that found the queue empty: at
/// any moment at which the queue can be empty, the values that can have left by then come first in our order.
fn ranks<V: Eq + Hash>(mut stays: Vec<Stay<'_, V>>, mut blind_calls: Vec<u64>) -> Map<&V, usize> {
    // A value that nobody has received is in the way from the return of its enqueue until a blind dequeue
    // removes it. So it is best to give the earliest blind dequeues to the earliest such values.
    stays.sort_by_key(|stay| stay.enqueue_returned);
    blind_calls.sort_unstable();
    for (stay, called) in stays.iter_mut().filter(|stay| stay.dequeue_called.is_none()).zip(blind_calls) {
        stay.dequeue_called = Some(called);
    }
    let mut by_call: Vec<_> = stays.iter().enumerate().collect();
    by_call.sort_by_key(|(_, stay)| stay.enqueue_called);
    let mut by_call = by_call.into_iter().peekable();
    let mut candidates = BinaryHeap::new();
    let mut ranks = Map::default();
    // `oldest` has the earliest return of an enqueue among the values without a rank. Only an enqueue that was
    // called by then can be next.
    for oldest in &stays {
        while let Some((at, stay)) = by_call.next_if(|(_, it)| it.enqueue_called <= oldest.enqueue_returned) {
            let can_leave = stay.dequeue_called.unwrap_or(u64::MAX).max(stay.enqueue_called);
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

/// What the history shows about the values. A *blind* dequeue is one of unknown outcome.
struct QueueHints<'a, V> {
    /// The values that a dequeue has returned.
    dequeued: Set<&'a V>,
    /// Whether a blind dequeue certainly took effect. It may need any value to remove.
    has_certain_blind_dequeue: bool,
    /// False if each value that has certainly entered the queue has also been returned by a dequeue.
    needs_blind_dequeues: bool,
    /// The result of [`ranks`], or empty if it does not apply.
    ranks: Map<&'a V, usize>,
}

impl<V: Clone + Eq + Hash> SearchHints<'_, Queue<V>> for QueueHints<'_, V> {
    /// If no dequeue has returned a value, we can omit its enqueue from any order, together with the blind
    /// dequeue that has removed it.
    fn may_matter(&self, operation: &QueueOperation<V>) -> bool {
        match operation {
            QueueOperation::Enqueue(value) => self.has_certain_blind_dequeue || self.dequeued.contains(value),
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
