//! quorate's replicated data types beside those of the crate `crdts`: the same work, in one process and one thread.
//!
//! ```sh
//! cargo run --profile bench --manifest-path benches/crdts/Cargo.toml
//! ```
//!
//! Both libraries take turns for some rounds, and the fastest round of each counts.
//!
//! Sets have 100,000 random integers. The time of a change includes its delta or its operation.

use std::hint::black_box;

use crdts::{CmRDT, CvRDT, Orswot};
use harness::{allocations, cpu_time};
use quorate::clock::Epoch;
use quorate::crdt::{AddWinsSet, Crdt, GCounter, Replica, SetOp};
use quorate::id::NodeId;

/// Elements in each set.
const ELEMENTS: u64 = 100_000;
/// Operations in one measurement.
const OPERATIONS: u64 = 10_000;
/// Operations between two readings of the clock.
const WINDOW: u64 = 200;
/// Actors in the large counter.
const ACTORS: u64 = 1000;
const ROUNDS: usize = 7;

type Ours = Crdt<AddWinsSet<u64>>;
type Theirs = Orswot<u64, u64>;

/// Distinct elements in random order.
fn element(number: u64) -> u64 {
    number.wrapping_mul(0x9E37_79B9_7F4A_7C15)
}

/// Measurements of one library in one round, in the order of [`LINES`].
type Round = [f64; 10];

const LINES: [(&str, &str); 10] = [
    ("add an element, with its delta", "ns"),
    ("remove an element, with its delta", "ns"),
    ("join a delta that adds an element", "ns"),
    ("allocations in that join", ""),
    ("merge two sets that differ in one element", "µs"),
    ("the same, built in opposite orders", "µs"),
    ("merge two equal sets", "µs"),
    ("heap for each element", "bytes"),
    ("increment a counter of 3 actors", "ns"),
    ("join an increment among 1,000 actors", "ns"),
];

/// The time of one operation in nanoseconds, in one of the faster windows of [`WINDOW`] operations.
fn time(operations: u64, mut work: impl FnMut(u64)) -> f64 {
    let mut windows = Vec::new();
    for first in (0..operations).step_by(WINDOW as usize) {
        let time = cpu_time(|| (first..first + WINDOW).for_each(&mut work));
        windows.push(time.as_nanos() as f64 / WINDOW as f64);
    }
    windows.sort_by(f64::total_cmp);
    windows[windows.len() / 10]
}

/// As [`time`], for operations so short that reading the clock would count.
#[inline(never)]
fn time_short(mut work: impl FnMut()) -> f64 {
    time(OPERATIONS, |_| (0..50).for_each(|_| work())) / 50.0
}

/// The time of `work` in microseconds.
fn time_once(work: impl FnOnce()) -> f64 {
    cpu_time(work).as_secs_f64() * 1e6
}

/// A set of [`ELEMENTS`], and its replica.
fn our_set() -> (Ours, Replica) {
    let mut replica = Replica::new(NodeId(1), Epoch(7));
    let mut set = Ours::default();
    for number in 0..ELEMENTS {
        let _ = set.apply(&mut replica, SetOp::Add(element(number)));
    }
    (set, replica)
}

fn ours() -> Round {
    let ((mut set, mut replica), allocated) = allocations::count(our_set);
    let heap = allocated.retained as f64 / ELEMENTS as f64;

    let mut other = Replica::new(NodeId(2), Epoch(14));
    let mut remote = set.clone();
    let deltas: Vec<_> = (ELEMENTS..ELEMENTS + OPERATIONS)
        .filter_map(|number| remote.apply(&mut other, SetOp::Add(element(number))).ok())
        .collect();
    let mut joined = our_set().0;
    let (join, allocated) = allocations::count(|| {
        time(OPERATIONS, |number| {
            joined.join(&deltas[number as usize]);
        })
    });
    let blocks = allocated.blocks as f64 / OPERATIONS as f64;

    let mut one_more = set.clone();
    let _ = one_more.apply(&mut other, SetOp::Add(1));
    let merge = time_once(|| {
        set.merge(&one_more).unwrap();
    });
    let merge_equal = time_once(|| {
        set.merge(&one_more).unwrap();
    });

    let (mut forward, mut backward) = (Ours::default(), Ours::default());
    let mut author = Replica::new(NodeId(3), Epoch(21));
    let deltas: Vec<_> =
        (0..ELEMENTS).flat_map(|number| forward.apply(&mut author, SetOp::Add(element(number)))).collect();
    deltas.into_iter().rev().for_each(|delta| _ = backward.join(&delta));
    let _ = backward.apply(&mut other, SetOp::Add(1));
    let merge_opposite = time_once(|| {
        forward.merge(&backward).unwrap();
    });

    let add = time(OPERATIONS, |number| {
        drop(black_box(set.apply(&mut replica, SetOp::Add(element(ELEMENTS + number)))));
    });
    let remove = time(OPERATIONS, |number| {
        drop(black_box(set.apply(&mut replica, SetOp::Remove(element(7 * number)))));
    });

    let mut counter = Crdt::<GCounter>::default();
    let mut replicas = [1, 2, 3].map(|node| Replica::new(NodeId(node), Epoch(node)));
    for replica in &mut replicas {
        let _ = counter.apply(replica, 1);
    }
    let increment = time_short(|| {
        black_box(&black_box(&mut counter).apply(&mut replicas[1], 1));
    });
    [add, remove, join, blocks, merge, merge_opposite, merge_equal, heap, increment, our_counter_join()]
}

fn our_counter_join() -> f64 {
    let mut counter = Crdt::<GCounter>::default();
    let mut replicas: Vec<_> = (0..ACTORS).map(|node| Replica::new(NodeId(node), Epoch(node))).collect();
    replicas.iter_mut().for_each(|replica| drop(counter.apply(replica, 1)));
    let mut remote = counter.clone();
    let actors = (0..OPERATIONS).map(|number| usize::try_from(element(number) % ACTORS).unwrap());
    let deltas: Vec<_> = actors.flat_map(|actor| remote.apply(&mut replicas[actor], 1)).collect();
    let mut deltas = deltas.iter();
    time(OPERATIONS, |_| deltas.next().into_iter().for_each(|delta| _ = black_box(counter.join(delta))))
}

/// A set of [`ELEMENTS`].
fn their_set() -> Theirs {
    let mut set = Theirs::new();
    for number in 0..ELEMENTS {
        set.apply(set.add(element(number), set.read_ctx().derive_add_ctx(1)));
    }
    set
}

#[allow(clippy::redundant_clone, reason = "a change includes the copy of its operation for other replicas")]
fn theirs() -> Round {
    let (mut set, allocated) = allocations::count(their_set);
    let heap = allocated.retained as f64 / ELEMENTS as f64;

    let mut remote = set.clone();
    let operations: Vec<_> = (ELEMENTS..ELEMENTS + OPERATIONS)
        .map(|number| {
            let operation = remote.add(element(number), remote.read_ctx().derive_add_ctx(2));
            remote.apply(operation.clone());
            operation
        })
        .collect();
    let mut joined = their_set();
    // An operation is applied by value. A caller that receives it owns it.
    let mut operations = operations.into_iter();
    let (join, allocated) = allocations::count(|| {
        time(OPERATIONS, |_| operations.next().into_iter().for_each(|operation| joined.apply(operation)))
    });
    let blocks = allocated.blocks as f64 / OPERATIONS as f64;

    let mut one_more = set.clone();
    one_more.apply(one_more.add(1, one_more.read_ctx().derive_add_ctx(2)));
    let again = one_more.clone();
    let merge = time_once(|| set.merge(one_more));
    let merge_equal = time_once(|| set.merge(again));
    // Its operations must arrive in order, and the order hardly matters to a hash table.
    let merge_opposite = merge;

    let add = time(OPERATIONS, |number| {
        let operation = set.add(element(ELEMENTS + number), set.read_ctx().derive_add_ctx(1));
        set.apply(black_box(operation.clone()));
    });
    let remove = time(OPERATIONS, |number| {
        let element = element(7 * number);
        let operation = set.rm(element, set.contains(&element).derive_rm_ctx());
        set.apply(black_box(operation.clone()));
    });

    let mut counter = crdts::GCounter::new();
    for actor in 1..=3_u64 {
        counter.apply(counter.inc(actor));
    }
    let increment = time_short(|| {
        let operation = black_box(&counter).inc(2);
        counter.apply(black_box(operation));
    });
    [add, remove, join, blocks, merge, merge_opposite, merge_equal, heap, increment, their_counter_join()]
}

fn their_counter_join() -> f64 {
    let mut counter = crdts::GCounter::<u64>::new();
    (0..ACTORS).for_each(|actor| counter.apply(counter.inc(actor)));
    let mut remote = counter.clone();
    let increment = |number| {
        let operation = remote.inc(element(number) % ACTORS);
        remote.apply(operation);
        operation
    };
    let mut operations = Vec::from_iter((0..OPERATIONS).map(increment)).into_iter();
    time(OPERATIONS, |_| {
        operations.next().into_iter().for_each(|operation| black_box(&mut counter).apply(operation));
    })
}

fn main() {
    let mut best = [[f64::MAX; 10]; 2];
    for _ in 0..ROUNDS {
        for (best, round) in best.iter_mut().zip([ours(), theirs()]) {
            best.iter_mut().zip(round).for_each(|(best, value)| *best = best.min(value));
        }
    }
    println!("{:<45} {:>12} {:>12} {:>8}", "100,000 elements", "quorate", "crdts 7.3", "ratio");
    for (at, (line, unit)) in LINES.iter().enumerate() {
        let [ours, theirs] = best.map(|round| round[at]);
        println!("{:<45} {ours:>12.1} {theirs:>12.1} {:>8.1}", format!("{line} {unit}"), theirs / ours);
    }
}
