//! Counts the instructions of Raft, a service, atomic commit, sagas, CRDTs and breakers with callgrind. See the script `run`.
//!
//! This program is also compiled with the last release, so it can use only released items. Each case returns its fixture,
//! so that the drop is not counted.

#[path = "../steps/commit.rs"]
mod commit;
#[path = "../steps/counter.rs"]
mod counter;
#[path = "../steps/nodes.rs"]
mod nodes;
#[path = "../steps/workflow.rs"]
mod workflow;

use std::hint::black_box;
use std::sync::Arc;

use gungraun::{library_benchmark, library_benchmark_group, main};
use quorate::clock::Epoch;
use quorate::commit::Mode;
use quorate::config::Member;
use quorate::crdt::sync::{self, AntiEntropy, Incarnation};
use quorate::crdt::{AddWinsSet, SetOp};
use quorate::id::ClusterId;
use quorate::raft::{self, Raft};
use quorate::replicated::{self, Replica};
use quorate::resilience::Outcome;
use quorate::resilience::breaker::{self, Breaker};
use quorate::time::Time;

use commit::Commit;
use counter::Counter;
use nodes::{BATCH, ID, IDS, Nodes};
use workflow::Orders;

/// The operations of each case: enough to include periodic work, such as eviction and compaction.
const OPERATIONS: u64 = 16_000;

type Logs = Nodes<Raft<Arc<[u8]>>>;
type Counters = Nodes<Replica<Counter>>;
type Sets = Nodes<AntiEntropy<AddWinsSet<u64>>>;

fn logs() -> Logs {
    let config = Arc::new(raft::Config::new(ClusterId(1), IDS));
    Logs::new(|me| raft::Member { me, config: Arc::clone(&config) }).elected(raft::Timer::Election)
}

fn counters() -> Counters {
    let config = Arc::new(replicated::Config::new(raft::Config::new(ClusterId(1), IDS)));
    let nodes = Counters::new(|me| replicated::Member { me, config: Arc::clone(&config) });
    nodes.elected(replicated::Timer::Raft(raft::Timer::Election))
}

fn sets() -> Sets {
    let config = Arc::new(sync::Config::new(ClusterId(1), IDS));
    Sets::new(|me| Incarnation { member: Member { me, config: Arc::clone(&config) }, epoch: Epoch(me.0 + 1) })
}

#[library_benchmark]
#[bench::one_in_flight(logs(), 1)]
#[bench::many_in_flight(logs(), BATCH)]
fn raft_entries(mut logs: Logs, in_flight: u64) -> Logs {
    let command: Arc<[u8]> = [7; 16].into();
    let propose = || raft::Request::Propose { id: ID, commands: [Arc::clone(&command)].into() };
    for _ in 0..OPERATIONS / in_flight {
        logs.run(0, in_flight, propose, |notice| matches!(notice, raft::Notice::Accepted { .. }));
    }
    assert!(logs.machines().all(|node| node.applying().0 > OPERATIONS));
    logs
}

#[library_benchmark]
#[bench::one_in_flight(counters(), 0, 1)]
#[bench::many_in_flight(counters(), 0, BATCH)]
#[bench::at_a_follower(counters(), 1, BATCH)]
fn service_writes(mut counters: Counters, node: usize, in_flight: u64) -> Counters {
    let write = || replicated::Request::Write { id: ID, command: 1, number: None };
    for _ in 0..OPERATIONS / in_flight {
        counters.run(node, in_flight, write, |notice| matches!(notice, replicated::Notice::Applied { .. }));
    }
    counters
}

#[library_benchmark]
#[bench::one_in_flight(counters(), 1)]
#[bench::many_in_flight(counters(), BATCH)]
fn service_reads(mut counters: Counters, in_flight: u64) -> Counters {
    let read = || replicated::Request::Read { id: ID, query: () };
    for _ in 0..OPERATIONS / in_flight {
        counters.run(0, in_flight, read, |notice| matches!(notice, replicated::Notice::Answered { .. }));
    }
    counters
}

#[library_benchmark]
#[bench::three_participants(Commit::new(3, Mode::PresumedAbort, true).expect("a valid configuration"))]
fn transactions(mut nodes: Commit) -> Commit {
    nodes.run(OPERATIONS, 1);
    assert_eq!(nodes.counts.decided, OPERATIONS);
    nodes
}

#[library_benchmark]
#[bench::three_steps(Orders::new())]
fn sagas(mut orders: Orders) -> Orders {
    for _ in 0..OPERATIONS / BATCH {
        orders.run(BATCH);
    }
    orders
}

#[library_benchmark]
#[bench::set_of_1000(sets())]
fn crdt_changes(mut sets: Sets) -> Sets {
    for number in 0..OPERATIONS {
        let add = || sync::Request::Change { id: ID, wall_ms: 0, op: SetOp::Add(number % 1000) };
        sets.run(0, 1, add, |notice| matches!(notice, sync::Notice::Changed { .. }));
    }
    sets
}

#[library_benchmark]
#[bench::closed(Breaker::new(breaker::Config::default()).expect("a valid configuration"))]
fn breaker_calls(mut breaker: Breaker) -> Breaker {
    for _ in 0..OPERATIONS {
        let token = breaker.acquire(black_box(Time::ZERO), |_| 0).expect("the breaker is closed");
        black_box(&breaker.finish(token, black_box(Outcome::Succeeded), black_box(Time::ZERO), |_| 0));
    }
    breaker
}

library_benchmark_group!(
    name = families,
    benchmarks =
        [raft_entries, service_writes, service_reads, transactions, sagas, crdt_changes, breaker_calls]
);
main!(library_benchmark_groups = families);
