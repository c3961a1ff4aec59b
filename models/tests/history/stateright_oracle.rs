//! Compares the verdicts on thousands of small histories with those of stateright's testers.

use quorate_check::history::{
    BUDGET, Event, EventKind, Key, Kv, KvOperation, List, ListOperation, Lock, LockOperation, Queue,
    QueueOperation, Register, RegisterOperation, Sequential, Verdict, linearizable, sequential,
};
use stateright::semantics::{
    ConsistencyTester, LinearizabilityTester, SequentialConsistencyTester, SequentialSpec,
};
use std::fmt::Debug;

use super::generated::{Random, history, small};

/// All keys of our objects as one sequential specification of stateright.
#[derive(Clone)]
pub struct StaterightSpec<S: Sequential> {
    spec: S,
    states: Vec<S::State>,
}

impl<S: Sequential> StaterightSpec<S> {
    pub fn new(spec: S, keys: u64) -> Self {
        let states = (0..keys).map(|_| spec.initial()).collect();
        Self { spec, states }
    }
}

impl<S: Sequential<Operation: Debug, Outcome: Debug>> SequentialSpec for StaterightSpec<S> {
    type Op = (Key, S::Operation);
    type Ret = S::Outcome;

    fn invoke(&mut self, (key, operation): &Self::Op) -> S::Outcome {
        self.spec.apply(&mut self.states[key.0 as usize], operation)
    }
}

/// Passes events to a stateright tester.
pub fn replay<S, T>(tester: &mut T, events: &[Event<S::Operation, S::Outcome>])
where
    S: Sequential<Operation: Debug, Outcome: Debug> + Clone,
    T: ConsistencyTester<u32, StaterightSpec<S>>,
{
    for event in events {
        let client = event.client.0;
        let told = match event.kind.clone() {
            EventKind::Called(key, operation) => tester.on_invoke(client, (key, operation)).err(),
            EventKind::Returned(outcome) => tester.on_return(client, outcome).err(),
            EventKind::Failed | EventKind::Unknown => None,
        };
        assert_eq!(told, None);
    }
}

type Events<S> = [Event<<S as Sequential>::Operation, <S as Sequential>::Outcome>];
/// Generates the operations of an object.
pub type Operations<S> = fn(&mut Random, u64) -> <S as Sequential>::Operation;

pub fn register(random: &mut Random, n: u64) -> RegisterOperation<u64> {
    if random.once_in(2) { RegisterOperation::Read } else { RegisterOperation::Write(n + 1) }
}

pub fn register_with_cas(random: &mut Random, _: u64) -> RegisterOperation<u64> {
    match random.below(3) {
        0 => RegisterOperation::Read,
        1 => RegisterOperation::Write(random.below(3)),
        _ => RegisterOperation::Cas(random.below(3), random.below(3)),
    }
}

pub fn kv(random: &mut Random, _: u64) -> KvOperation {
    match random.below(5) {
        0 | 1 => KvOperation::Get,
        2 => KvOperation::Set(["7", "x", "8"][random.below(3) as usize].into()),
        3 => KvOperation::Del,
        _ => KvOperation::Incr,
    }
}

pub fn list(random: &mut Random, _: u64) -> ListOperation<u64> {
    if random.once_in(2) { ListOperation::Read } else { ListOperation::Append(random.below(4)) }
}

pub fn queue(random: &mut Random, _: u64) -> QueueOperation<u64> {
    if random.once_in(2) { QueueOperation::Dequeue } else { QueueOperation::Enqueue(random.below(4)) }
}

pub fn lock(random: &mut Random, _: u64) -> LockOperation {
    let by = random.below(2);
    if random.once_in(2) { LockOperation::Acquire(by) } else { LockOperation::Release(by) }
}

/// Asserts that both verdicts are common, and equal to stateright's.
fn agree<S>(
    spec: S,
    operations: Operations<S>,
    ours: fn(&S, &Events<S>) -> Verdict,
    theirs: fn(&S, &Events<S>) -> bool,
) where
    S: Sequential<Operation: Debug, Outcome: Debug> + Clone,
{
    let (mut good, mut bad) = (0, 0);
    for seed in 0..HISTORIES {
        let mut random = Random::new(seed);
        let size = (2 + random.below(3), 1 + random.below(2), 3 + random.below(6));
        let events = small(&spec, &mut random, size, operations);
        let (verdict, wanted) = (ours(&spec, &events), theirs(&spec, &events));
        assert!(!matches!(verdict, Verdict::Undecided(_)), "{events:?}");
        assert_eq!(verdict.holds(), wanted, "seed {seed}: {verdict:?}\n{events:#?}");
        *(if wanted { &mut good } else { &mut bad }) += 1;
    }
    assert!(
        good > HISTORIES / SHARE && bad > HISTORIES / SHARE,
        "too few of one kind: {good} good and {bad} bad histories"
    );
}

const HISTORIES: u64 = 3_000;
/// At least 1 in `SHARE` histories is good, and 1 bad. Staleness alone seldom violates sequential consistency.
const SHARE: u64 = 20;
const KEYS: u64 = 2;

fn ours_linearizable<S: Sequential>(spec: &S, events: &[Event<S::Operation, S::Outcome>]) -> Verdict {
    linearizable(spec, &history::<S>(events.to_vec()), BUDGET)
}

fn ours_sequential<S: Sequential>(spec: &S, events: &[Event<S::Operation, S::Outcome>]) -> Verdict {
    sequential(spec, &history::<S>(events.to_vec()), BUDGET)
}

fn theirs_sequential<S>(spec: &S, events: &[Event<S::Operation, S::Outcome>]) -> bool
where
    S: Sequential<Operation: Debug, Outcome: Debug> + Clone,
{
    let mut tester = SequentialConsistencyTester::new(StaterightSpec::new(spec.clone(), KEYS));
    replay::<S, _>(&mut tester, events);
    tester.is_consistent()
}

fn theirs_linearizable<S>(spec: &S, events: &[Event<S::Operation, S::Outcome>]) -> bool
where
    S: Sequential<Operation: Debug, Outcome: Debug> + Clone,
{
    let mut tester = LinearizabilityTester::new(StaterightSpec::new(spec.clone(), KEYS));
    replay::<S, _>(&mut tester, events);
    tester.is_consistent()
}

mod linearizability {
    use super::*;

    fn agrees<S>(spec: S, operations: Operations<S>)
    where
        S: Sequential<Operation: Debug, Outcome: Debug> + Clone,
    {
        agree(spec, operations, ours_linearizable, theirs_linearizable);
    }

    #[test]
    fn registers_of_distinct_values() {
        agrees(Register { initial: 0 }, register);
    }

    #[test]
    fn registers_that_are_compared_and_swapped() {
        agrees(Register { initial: 0 }, register_with_cas);
    }

    #[test]
    fn stores() {
        agrees(Kv, kv);
    }

    #[test]
    fn lists() {
        agrees(List::default(), list);
    }

    #[test]
    fn queues() {
        agrees(Queue::default(), queue);
    }

    #[test]
    fn locks() {
        agrees(Lock, lock);
    }
}

mod sequential_consistency {
    use super::*;

    fn agrees<S>(spec: S, operations: Operations<S>)
    where
        S: Sequential<Operation: Debug, Outcome: Debug> + Clone,
    {
        agree(spec, operations, ours_sequential, theirs_sequential);
    }

    #[test]
    fn registers_of_distinct_values() {
        agrees(Register { initial: 0 }, register);
    }

    #[test]
    fn registers_that_are_compared_and_swapped() {
        agrees(Register { initial: 0 }, register_with_cas);
    }

    #[test]
    fn stores() {
        agrees(Kv, kv);
    }

    #[test]
    fn lists() {
        agrees(List::default(), list);
    }

    #[test]
    fn queues() {
        agrees(Queue::default(), queue);
    }

    #[test]
    fn locks() {
        agrees(Lock, lock);
    }
}
