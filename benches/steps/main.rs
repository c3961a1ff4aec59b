//! The cost of the steps of each protocol family, in memory and on one thread. `cargo bench -- raft/commit` selects
//! benchmarks by name.

// This package's library is the core: see `Cargo.toml`.
#[cfg(feature = "events")]
mod broker;
mod commit;
#[cfg(feature = "wire")]
mod counter;
#[cfg(feature = "events")]
mod cqrs;
mod crdt;
#[cfg(feature = "events")]
mod events;
#[cfg(feature = "coordination")]
mod ids;
#[cfg(feature = "coordination")]
mod keyspace;
#[cfg(feature = "wire")]
mod layers;
#[cfg(feature = "leaderless")]
mod leaderless;
#[cfg(feature = "coordination")]
mod locks;
mod nodes;
mod raft;
mod resilience;
#[cfg(feature = "routing")]
mod routing;
mod rpc;
mod saga;
#[cfg(feature = "sharding")]
mod sharding;
mod workflow;

use std::time::Duration;

use criterion::{Bencher, Criterion, Throughput};
use quorate::commit::Mode;
use quorate::durable::Recover;

use nodes::{BATCH, Nodes};

fn main() {
    let second = Duration::from_secs(1);
    let mut criterion =
        Criterion::default().warm_up_time(second).measurement_time(2 * second).configure_from_args();
    for family in [raft::steps, raft::commits, transactions, sagas, crdt::all, resilience::all, rpc::all] {
        family(&mut criterion);
    }
    #[cfg(feature = "coordination")]
    ids::all(&mut criterion);
    #[cfg(feature = "coordination")]
    keyspace::all(&mut criterion);
    #[cfg(feature = "wire")]
    layers::all(&mut criterion);
    #[cfg(feature = "coordination")]
    locks::all(&mut criterion);
    #[cfg(feature = "leaderless")]
    leaderless::all(&mut criterion);
    #[cfg(feature = "routing")]
    routing::all(&mut criterion);
    #[cfg(feature = "events")]
    events::all(&mut criterion);
    #[cfg(feature = "events")]
    cqrs::all(&mut criterion);
    #[cfg(feature = "events")]
    broker::all(&mut criterion);
    #[cfg(feature = "sharding")]
    sharding::all(&mut criterion);
    criterion.final_summary();
}

/// Adds a benchmark in which one iteration has this many `operations`.
fn bench(
    criterion: &mut Criterion,
    group: &str,
    name: &str,
    operations: u64,
    run: impl FnMut(&mut Bencher<'_>),
) {
    criterion.benchmark_group(group).throughput(Throughput::Elements(operations)).bench_function(name, run);
}

// Not in `nodes.rs`, because `benches/instructions` compiles that file without criterion.
impl<M: Recover<Cell: Clone, Entry: Clone>> Nodes<M> {
    fn measure(
        &mut self,
        bencher: &mut Bencher<'_>,
        node: usize,
        mut request: impl FnMut() -> M::Request,
        is_answer: fn(&M::Notice) -> bool,
    ) {
        bencher.iter(|| self.run(node, BATCH, &mut request, is_answer));
    }
}

fn transactions(criterion: &mut Criterion) {
    for mode in [Mode::PresumedAbort, Mode::PresumedCommit] {
        let mut nodes = commit::Commit::new(3, mode, true).expect("a valid configuration");
        bench(criterion, "commit", &format!("3 participants, {mode:?}"), 1, |bencher| {
            bencher.iter(|| {
                let decided = nodes.counts.decided;
                nodes.run(1, 1);
                assert_eq!(nodes.counts.decided, decided + 1);
            });
        });
    }
}

fn sagas(criterion: &mut Criterion) {
    for (name, compensates) in [("10 steps, completed", false), ("10 steps, compensated", true)] {
        let mut orchestrator = saga::QuorateSaga::new(compensates).expect("a valid definition");
        bench(criterion, "saga", name, 1, |bencher| bencher.iter(|| orchestrator.run(1)));
    }
    for (name, concurrent) in [("a step, alone", 1), ("a step, among 1,000 sagas", 1000)] {
        let sagas = 10_000;
        let mut orchestrator = saga::QuorateSaga::new(false).expect("a valid definition");
        bench(criterion, "saga", name, sagas * saga::STEPS, |bencher| {
            bencher.iter(|| orchestrator.run_concurrently(sagas, concurrent));
        });
    }
    let mut orders = workflow::Orders::new();
    bench(criterion, "saga", "3 steps with results, 64 at once", BATCH, |bencher| {
        bencher.iter(|| orders.run(BATCH));
    });
}
