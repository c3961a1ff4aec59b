//! The hints of an object must make long histories decidable, and must not change any verdict.

use std::cell::Cell;
use std::ops::Range;

use quorate_check::history::{
    BUDGET, Client, Event, EventKind, Key, List, ListOperation, ListOutcome, NoHints, Observed, Queue,
    QueueOperation, QueueOutcome, SearchHints, Sequential, Verdict, linearizable,
};

use super::generated::{Random, Shape, generate, history, small};
use crate::tier;

type Events<S> = Vec<Event<<S as Sequential>::Operation, <S as Sequential>::Outcome>>;

/// The same object without its hints.
struct Unaided<'a, S> {
    object: &'a S,
    /// Whether the next search has hints all the same.
    is_aided_once: Cell<bool>,
}

impl<S: Sequential> Sequential for Unaided<'_, S> {
    type State = S::State;
    type Operation = S::Operation;
    type Outcome = S::Outcome;

    fn initial(&self) -> S::State {
        self.object.initial()
    }

    fn apply(&self, state: &mut S::State, operation: &S::Operation) -> S::Outcome {
        self.object.apply(state, operation)
    }

    fn is_read(&self, operation: &S::Operation, outcome: Option<&S::Outcome>) -> bool {
        self.object.is_read(operation, outcome)
    }

    fn search_hints<'a>(
        &'a self,
        history: &mut dyn Iterator<Item = Observed<'a, S::Operation, S::Outcome>>,
    ) -> Box<dyn SearchHints<'a, Self> + 'a> {
        if self.is_aided_once.take() {
            Box::new(Borrowed(self.object.search_hints(history)))
        } else {
            Box::new(NoHints)
        }
    }
}

struct Borrowed<'a, S>(Box<dyn SearchHints<'a, S> + 'a>);

impl<'a, S: Sequential> SearchHints<'a, Unaided<'_, S>> for Borrowed<'a, S> {
    fn may_matter(&self, operation: &S::Operation) -> bool {
        self.0.may_matter(operation)
    }

    fn is_necessary(&self, operation: &S::Operation) -> bool {
        self.0.is_necessary(operation)
    }

    fn is_plausible(&self, state: &S::State) -> bool {
        self.0.is_plausible(state)
    }
}

/// A short history, which may have stale states, lost calls, unknown outcomes, equal times and repeated
/// values.
fn short<S: Sequential>(spec: &S, seed: u64, operation: fn(&mut Random, u64) -> S::Operation) -> Events<S> {
    let mut random = Random::new(seed);
    let values = if random.once_in(5) { 3 } else { u64::MAX };
    let operation = |random: &mut Random, n| operation(random, n % values);
    let clients = 2 + random.below(3);
    if random.once_in(2) {
        return small(spec, &mut random, (clients, 1, 9), operation);
    }
    let lost = Some(random.below(14) as usize);
    let shape = Shape { clients, keys: 1, calls: 11, unknown: random.below(3) * 150, lost, lost_calls: 1 };
    let mut events = generate(spec, seed, shape, operation);
    let resolution = if random.once_in(3) { 700 } else { 1 };
    events.iter_mut().for_each(|event| event.at /= resolution);
    events
}

fn assert_same_verdicts<S: Sequential>(
    spec: &S,
    seeds: Range<u64>,
    operation: fn(&mut Random, u64) -> S::Operation,
) {
    let (mut held, mut violated) = (0, 0);
    for seed in tier::seeds(seeds) {
        let history = history::<S>(short(spec, seed, operation));
        let unaided =
            |once| linearizable(&Unaided { object: spec, is_aided_once: Cell::new(once) }, &history, BUDGET);
        match (linearizable(spec, &history, BUDGET), unaided(false)) {
            (Verdict::Holds, Verdict::Holds) => held += 1,
            (Verdict::Violated(violation), Verdict::Violated(_)) => {
                // Shrinking computes hints for many variants of the history. If it begins where the same
                // search got stuck, it must end with the same calls without them. Without hints, shrinking
                // may exhaust its budget, and then keeps more calls.
                if let Some(other) = unaided(true).violation().filter(|other| other.minimal) {
                    assert_eq!(other.calls, violation.calls, "seed {seed}");
                }
                violated += 1;
            }
            verdicts => panic!("seed {seed}: {verdicts:?}"),
        }
    }
    assert!(held < 10 * violated && violated < 10 * held, "{held} hold, and {violated} are violated");
}

fn queue_operation(random: &mut Random, value: u64) -> QueueOperation<u64> {
    if random.once_in(2) { QueueOperation::Dequeue } else { QueueOperation::Enqueue(value) }
}

fn list_operation(random: &mut Random, value: u64) -> ListOperation<u64> {
    if random.once_in(3) { ListOperation::Read } else { ListOperation::Append(value) }
}

#[test]
fn the_hints_of_a_queue_change_no_verdict() {
    assert_same_verdicts(&Queue::default(), 0..10_000, queue_operation);
}

#[test]
fn the_hints_of_a_list_change_no_verdict() {
    assert_same_verdicts(&List::default(), 0..4_000, list_operation);
}

const LONG: Shape = Shape { clients: 5, keys: 1, calls: 1_000, unknown: 0, lost: None, lost_calls: 10 };
/// A hundred configurations for each call of `LONG`.
const SMALL_BUDGET: u64 = 100_000;

#[test]
fn a_long_history_of_a_queue_holds_in_a_small_budget() {
    let queue = Queue::default();
    for (seed, unknown) in [(1, 0), (2, 0), (3, 10), (4, 50)] {
        let history =
            history::<Queue<u64>>(generate(&queue, seed, Shape { unknown, ..LONG }, queue_operation));
        assert_eq!(linearizable(&queue, &history, SMALL_BUDGET), Verdict::Holds, "seed {seed}");
    }
}

#[test]
fn a_repeated_delivery_is_found_in_a_long_history() {
    let queue = Queue::default();
    let mut events = generate(&queue, 1, LONG, queue_operation);
    let mut delivered = events.iter_mut().rev().filter_map(|event| match &mut event.kind {
        EventKind::Returned(QueueOutcome::Item(Some(value))) => Some(value),
        _ => None,
    });
    let last = delivered.next().unwrap();
    *last = *delivered.next().unwrap();
    assert!(linearizable(&queue, &history::<Queue<u64>>(events), SMALL_BUDGET).violation().is_some());
}

#[test]
fn a_lost_value_is_found_in_a_long_history() {
    let queue = Queue::default();
    let shape = Shape { lost: Some(501), lost_calls: 1, ..LONG };
    // Producers and consumers take turns, so call 501 is an enqueue, and the queue stays short.
    let operation =
        |_: &mut Random, n| if n % 2 == 0 { QueueOperation::Dequeue } else { QueueOperation::Enqueue(n) };
    let history = history::<Queue<u64>>(generate(&queue, 1, shape, operation));
    let verdict = linearizable(&queue, &history, SMALL_BUDGET);
    let calls = &verdict.violation().expect("a violation").calls;
    let has_lost = calls.iter().any(|at| history.calls()[*at].operation == QueueOperation::Enqueue(501));
    assert!(has_lost && calls.len() < 50, "{calls:?}");
}

#[test]
fn a_stale_read_after_many_unread_appends_is_found() {
    let list = List::default();
    let mut events = generate(&list, 1, Shape { calls: 200, ..LONG }, |_, n| ListOperation::Append(n));
    let read =
        [EventKind::Called(Key(0), ListOperation::Read), EventKind::Returned(ListOutcome::Items(Vec::new()))];
    events.extend(read.map(|kind| Event { client: Client(9), at: u64::MAX / 2, kind }));
    let verdict = linearizable(&list, &history::<List<u64>>(events), SMALL_BUDGET);
    assert_eq!(verdict.violation().map(|violation| violation.calls.len()), Some(2), "{verdict:?}");
}
