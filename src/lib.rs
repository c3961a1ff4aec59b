//! Distributed protocols as pure state machines: Raft consensus, atomic commit (two-phase commit, Paxos Commit, TCC),
//! sagas, replicated data types (CRDTs) and circuit breakers. The code that you embed is the code that is
//! model-checked.
//!
//! A [state machine](machine::Machine) takes one input (a message, a timer, a request) and returns its next state and
//! an ordered list of effects (records to persist, messages to send, timers to set). It does no I/O and reads no
//! clock (*sans-I/O*). A [`node`] runs it in your event loop, on any runtime, and decides when each effect may leave.
//!
//! [`Machine::stepped`](machine::Machine::stepped) is the pure form, `let (next, effects) = machine.stepped(..)`.
//! [`Machine::step`](machine::Machine::step) does the same in place.
#![cfg_attr(
    feature = "manual",
    doc = "Begin with the [tutorial](manual::tutorial), or look a task up in the [manual]."
)]
#![cfg_attr(
    not(feature = "manual"),
    doc = "The feature `manual` adds the tutorial and the guides to these pages."
)]
//!
//! # Find a module
//! ## The five protocols, and the checker
//! | for | see |
//! |---|---|
//! | consensus: leader election and log replication | [`raft`] |
//! | a replicated service: your state machine, with linearizable reads and exactly-once retries | [`replicated`] |
//! | distributed transactions: two-phase commit (2PC) | [`commit`], [`driver::transactions`] |
//! | non-blocking atomic commit: Paxos Commit | [`commit::paxos`] |
//! | reservations that are all confirmed or all cancelled: try-confirm-cancel (TCC) | [`commit::tcc`] |
//! | long-running transactions with compensation: sagas with an orchestrator | [`saga`] |
//! | durable sagas of your own functions, with results, sleeps and signals | [`driver::sagas`] |
//! | event-driven sagas without an orchestrator: choreography | [`saga::choreography`] |
//! | local-first data that replicas change without coordination: CRDTs | [`crdt`] |
//! | causality: Lamport, vector and hybrid logical clocks | [`clock`] |
//! | admission control: circuit breaker, bulkhead, rate limiter, retries, hedging, backpressure | [`resilience`] |
//! | model checking, deterministic simulation, fault injection | the package `quorate-check` |
//!
//! ## Running, replicating and testing them
//! | for | see |
//! |---|---|
//! | many Raft groups in one process (multi-Raft) | [`driver::service::Host`] |
//! | high availability: replicate a durable state machine with Raft | [`on_raft`] |
//! | a replicated transaction coordinator or saga orchestrator | [`commit_on_raft`], [`saga_on_raft`] |
//! | the contract of every state machine: inputs and effects | [`machine`] |
//! | your own event loop, transport or store | [`node`] |
//! | write-ahead ordering, group commit, timers | [`ledger`] |
//! | durable state and crash recovery | [`durable`] |
//! | nodes of two kinds in one program or test | [`either`] |
//! | majority quorums | [`quorum`] |
//! | commands, work and inputs of your application | [`Payload`] |
//! | time, timeouts with jitter, identifiers | [`time`], [`id`] |
//! | serialisation and network frames | [`wire`] (feature `wire`) |
//! | a ready-made event loop on threads or tokio, with TCP and an embedded store | [`driver`] (feature `std` or `tokio`) |
//! | a replicated service with `write(command).await` and `read(query).await` | [`driver::service`] |
//! | the same for a state on disk, in SQLite or another embedded database | [`driver::service::DiskStateMachine`] |
//! | a cluster in memory, for tests of your application | [`testing`] (feature `testing`) |
//! | your application on the driver, under kills and partitions, from one seed | [`testing::simulation`] (features `testing` and `std`) |
//!
//! ## Further systems
//! These are supported, but receive only fixes and no new features.
//!
//! | for | see |
//! |---|---|
//! | a keyspace with leases and watches; distributed locks, leader election, Snowflake ids, service discovery, jobs | [`coordination`], [`driver::coordination`] (feature `coordination`) |
//! | event sourcing, CQRS, outbox, publish-subscribe, queues | [`events`], [`driver::events`] (feature `events`) |
//! | sharding: shard map, split, merge, live moves, rebalancing | [`sharding`], [`driver::sharding`] (feature `sharding`) |
//! | consistent hashing, load balancing, health checks, failover, single-flight caching | [`routing`], [`driver::routing`] (feature `routing`) |
//! | leaderless quorum replication: N, R and W, read repair, linearizable registers (ABD) | [`leaderless`], [`driver::leaderless`] (feature `leaderless`) |
//! | request-response (RPC): deadlines, cancellation, retries that run at most once | [`rpc`], [`driver::rpc`] |
//!
//! # Promises
//! - **Total.** A step accepts every input in every state. Nothing that a peer, a disk or a caller supplies makes it
//!   panic, overflow or loop forever.
//! - **Pure.** The same state, input, time and choices give the same state and effects, on every platform. There is
//!   no clock, random number, thread, global or hashed iteration.
//! - **Persist before send.** An effect leaves only after every record emitted before it is durable, across steps
//!   too. Exceptions are marked [immediate](machine::Release::Immediate); each mark is a claim that the checker
//!   tests.
//! - **Recoverable.** A node recovers from any prefix of the records that it wrote, or reports what is wrong with
//!   them.
//! - **Bounded.** Queues, windows and tables have a limit in the configuration, and a defined behaviour when they are
//!   full. Your own data has no limit. Raft has two exceptions: its log grows while the transfer of a snapshot delays
//!   the next snapshot, and a voter with a hung disk queues one record for each new term.
//! - **Answered.** A request with a correlation id is answered once, or refused with a reason. If its node crashes
//!   first, the outcome is unknown.
//! - **Small.** `no_std` with `alloc`, no `unsafe`, and one dependency with the default features.
//! - **Checked as shipped.** There is no second, "model" version of a protocol: `quorate-models` explores these very
//!   types. It also plants the classic bugs of each protocol, to show that the checks detect them.
//!
//! Fault model: nodes may crash and stall; the network may lose, duplicate, delay and reorder messages. Byzantine
//! faults are not tolerated: see `SECURITY.md`.
//!
//! # Example: a state machine and its event loop
//! A durable counter, and the event loop that drives it. The same loop drives every protocol. The `std` feature
//! provides one for threads and TCP.
//!
//! ```
//! use quorate::durable::{RecoverError, Image, Record, Recover, DurableState};
//! use quorate::id::{CellId, NodeId};
//! use quorate::machine::{Context, Input, InputOf, Machine};
//! use quorate::node::{TypedAction, TypedNode};
//! use quorate::time::Time;
//!
//! /// Adds numbers and reports each sum, but only once the sum is durable.
//! struct Counter { sum: u64 }
//!
//! const SUM: CellId = CellId(0);
//!
//! impl Machine for Counter {
//!     type Config = ();
//!     type Message = ();
//!     type Timer = ();
//!     type Request = u64;
//!     type Cell = u64;
//!     type Entry = ();
//!     type Notice = u64;
//!
//!     fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
//!         if let Input::Request(by) = input {
//!             self.sum = self.sum.saturating_add(by);
//!             cx.persist(Record::Put { cell: SUM, value: self.sum });
//!             cx.notify(self.sum);
//!         }
//!     }
//! }
//!
//! impl Recover for Counter {
//!     fn recover(_: (), stored: &(impl DurableState<u64, ()> + ?Sized), _applied: u64) -> Result<Self, RecoverError> {
//!         Ok(Self { sum: stored.cell(SUM)?.unwrap_or(0) })
//!     }
//!
//!     fn check_durable_state(&self, image: &Image<u64, ()>) -> Result<(), &'static str> {
//!         if image.get(SUM).copied().unwrap_or(0) == self.sum { Ok(()) } else { Err("the sums differ") }
//!     }
//! }
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let mut disk = Image::default(); // your store
//! let mut told = Vec::new(); // your application
//! let seed = 7; // a new random number at each start
//! let mut node = TypedNode::new(NodeId(1), Counter::recover((), &disk, 0)?, seed);
//!
//! // 1. Pass the inputs.
//! let now = Time::ZERO; // your clock
//! node.request(2, now);
//! node.request(3, now);
//! // 2. Carry out the actions. No sum is reported before it is durable.
//! while let Some(action) = node.poll(now) {
//!     match action {
//!         // Group commit: the records of both requests share one job. If it fails, drop the node, and recover.
//!         TypedAction::Store(job) => node.done(job.run(&mut disk)?, now),
//!         TypedAction::Notify(sum) => told.push(sum),
//!         TypedAction::Send { .. } => {} // to the network, which may lose it
//!         TypedAction::Warn(warning) => eprintln!("{warning}"),
//!     }
//! }
//! // 3. Wait for a message, a request, or `node.deadline()`; then poll again.
//! assert_eq!(told, [2, 5]);
//!
//! // After a crash, the machine recovers from the disk.
//! let recovered = Counter::recover((), &disk, 0)?;
//! assert_eq!(recovered.sum, 5);
//! recovered.check_durable_state(&disk)?;
//! # Ok(())
//! # }
//! ```
//!
//! # Code layout
//! - The machines are the package `quorate-core`, in `src/core/`. This crate exports them, and adds the driver in `src/driver/`.
//! - `src/core/<family>/mod.rs` describes a family and names its sources, and its folder has one file for each concern.
//!   `models/src/<family>/` has the properties that are checked, and `models/mutants/` the planted bugs that these properties detect.
//! - `src/core/foundation/` depends on no protocol. Only [`replicated`], the modules named `*on_raft`, and `coordination`, `events`
//!   and `sharding` build on other families. No machine uses sockets, files, clocks or threads.
//! - The tests in `tests/core/absences` enforce this.
//!
//! # Features
//! Features are additive: none changes existing behaviour.
//! - `raft`, `commit`, `saga`, `resilience`, `crdt`, `rpc`: the families of protocols, all enabled by default. [`commit_on_raft`]
//!   and [`saga_on_raft`] need both of their families, and `wire`. `crdt` brings the logical clocks as well.
//! - `derive`: records of CRDTs, by `#[derive(Fields)]`. Enables `crdt` and `wire`.
//! - `routing`: one more family, also `no_std`. It is not enabled by default, because it depends on two hash functions.
//! - `leaderless`: quorum replication, also `no_std`, and not enabled by default.
//! - `coordination`, `events`, `sharding`: services on Raft, also `no_std`. Each enables `raft`. `cron` adds schedules of jobs
//!   to `coordination`.
//! - `std`: the driver, with threads, TCP and the stores. Enables `raft` and `cbor`. The next five entries enable `std`.
//! - `tokio`: the same driver on the tasks and sockets of tokio.
//! - `tls`: mutual TLS between nodes. Needs a C compiler.
//! - `tower`: admission control as a `tower::Layer`. Enables `resilience` and `tokio`.
//! - `http`: a rate limit for HTTP servers such as axum, and a classifier for HTTP clients. Enables `tower`.
//! - `tracing`, `metrics`: events and counters for the crates of these names.
//! - `saga-json`: results of stuck steps as JSON, for tools of operators. Enables `saga` and the driver.
//! - `redb`: the migration of stores of the formats 1 and 2. Without it, such a store is refused. Enables `std`.
//! - `wire`: versioned serialisation of records and messages, and network frames. With `raft`, it enables
//!   [`replicated`] and the machines [`on_raft`], which encode snapshots.
//! - `cbor`: the self-describing encoding, for types of an application that change. Enables `wire`.
//! - `serde`: `Serialize` and `Deserialize` for public inputs, messages, records and states.
//! - `arbitrary`: `Arbitrary` for the same types, for fuzzing. Needs the standard library.
//! - `testing`: a cluster in memory and, with the driver, its deterministic simulation. For your dev-dependencies. Brings no
//!   dependency. Needs the standard library.
//! - `check`: `id::Permute`, the renaming of nodes for symmetry reduction. Only for the package `quorate-check` and for
//!   tests.
//! - `manual`: the manual, as a module of this documentation. It adds no code to a program.
#![cfg_attr(not(any(test, feature = "std")), no_std)]
#![cfg_attr(
    not(all(
        feature = "raft",
        feature = "commit",
        feature = "saga",
        feature = "resilience",
        feature = "crdt",
        feature = "rpc",
        feature = "wire",
        feature = "coordination",
        feature = "events",
        feature = "sharding",
        feature = "leaderless",
        feature = "routing",
        feature = "testing",
        feature = "std"
    )),
    allow(rustdoc::broken_intra_doc_links, reason = "the documentation links to all families and adapters")
)]
// Labels each item with the features that it needs, except those that only the core has.
#![cfg_attr(docsrs, feature(doc_cfg), doc(auto_cfg(hide(feature, values("encoding", "siblings")))))]
#![forbid(unsafe_code)]
#![warn(clippy::disallowed_methods, clippy::disallowed_types)]

#[cfg(feature = "std")]
extern crate alloc;

#[cfg(feature = "std")]
#[cfg_attr(target_family = "wasm", allow(deprecated, reason = "the driver compiles there, but cannot run"))]
pub mod driver;
#[cfg(all(doc, not(doctest), feature = "manual"))]
#[doc = quorate_derive::manual_index!()]
pub mod manual;
pub mod prelude;
#[cfg(feature = "testing")]
pub mod testing;

// A glob, because `quorate-check` enables features of the core directly. Its users name those items through this crate.
#[doc(inline)]
pub use quorate_core::*;

// Shadows the glob: these items are for the driver, and no part of the interface.
#[allow(hidden_glob_reexports, unused_imports, reason = "hiding them is the purpose")]
use quorate_core::{__require, internal};

/// Compiles and runs the code of the manual. The package in `examples/tutorial` runs that of the tutorial.
#[cfg(doctest)]
mod manual {
    #[cfg(feature = "commit")]
    #[doc = include_str!("../README.md")]
    mod readme {}

    #[cfg(all(feature = "raft", feature = "testing"))]
    #[doc = include_str!("../docs/learn/raft.md")]
    mod raft {}

    #[cfg(all(feature = "commit", feature = "crdt", feature = "resilience", feature = "saga"))]
    #[doc = include_str!("../docs/learn/how-it-works.md")]
    mod how_it_works {}

    #[cfg(all(feature = "commit", feature = "crdt", feature = "raft", feature = "saga"))]
    #[cfg(all(feature = "std", feature = "testing"))]
    #[doc = include_str!("../docs/embed/event-loop.md")]
    mod event_loop {}

    #[cfg(feature = "tls")]
    #[doc = include_str!("../docs/guides/service.md")]
    mod service {}

    #[cfg(feature = "std")]
    #[doc = include_str!("../docs/guides/adapters.md")]
    mod adapters {}

    #[cfg(all(feature = "commit", feature = "std"))]
    #[doc = include_str!("../docs/guides/transactions.md")]
    mod transactions {}

    #[cfg(all(feature = "saga", feature = "tokio"))]
    #[doc = include_str!("../docs/guides/sagas.md")]
    mod sagas {}

    #[cfg(all(feature = "coordination", feature = "saga", feature = "tokio", feature = "testing"))]
    #[doc = include_str!("../docs/check/simulation.md")]
    mod simulation {}

    #[cfg(all(feature = "coordination", feature = "std"))]
    #[doc = include_str!("../docs/systems/coordination.md")]
    mod coordination {}

    #[cfg(all(feature = "derive", feature = "std"))]
    #[doc = include_str!("../docs/guides/crdts.md")]
    mod crdts {}

    #[cfg(all(feature = "crdt", feature = "std"))]
    #[doc = include_str!("../docs/guides/lists.md")]
    mod lists {}

    #[cfg(all(feature = "events", feature = "std"))]
    #[doc = include_str!("../docs/systems/events.md")]
    mod events {}

    #[cfg(all(feature = "leaderless", feature = "std"))]
    #[doc = include_str!("../docs/systems/leaderless.md")]
    mod leaderless {}

    #[cfg(all(feature = "resilience", feature = "http"))]
    #[doc = include_str!("../docs/guides/admission.md")]
    mod admission {}

    #[cfg(all(feature = "routing", feature = "http"))]
    #[doc = include_str!("../docs/systems/routing.md")]
    mod routing {}

    #[cfg(all(feature = "sharding", feature = "std"))]
    #[doc = include_str!("../docs/systems/sharding.md")]
    mod sharding {}

    #[cfg(all(feature = "rpc", feature = "std"))]
    #[doc = include_str!("../docs/systems/calls.md")]
    mod calls {}

    #[cfg(feature = "std")]
    #[doc = include_str!("../docs/operate/operating.md")]
    mod operating {}

    #[cfg(feature = "std")]
    #[doc = include_str!("../docs/guides/disk.md")]
    mod disk {}

    #[cfg(feature = "std")]
    #[doc = include_str!("../docs/embed/database.md")]
    mod database {}

    #[cfg(feature = "tls")]
    #[doc = include_str!("../docs/operate/network.md")]
    mod network {}

    #[cfg(feature = "tls")]
    #[doc = include_str!("../docs/embed/transport.md")]
    mod transport {}
}
