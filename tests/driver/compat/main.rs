//! Compatibility with released commits: their stores open.
//!
//! Each folder of `tests/data/compat` has stores that the commit of its name wrote. Never replace them. `4653545` has format 1.
//!
//! | archive | content | tested in |
//! |---|---|---|
//! | `library` | Raft, two-phase commit, and two-phase commit on Raft | `stores.rs` |
//! | `kv` | a killed cluster; for `959a843b` with snapshots and a replaced member | `examples/kv` |
//! | `shop` | a shop that was killed with sagas in progress | `examples/order_saga` |
//! | `todo` | a replica of a CRDT | `examples/todo` |
//!
//! The archives of `8ab20df7` have work in progress. Each file describes its stores, and contains the program that
//! wrote them. `fixture.rs` has the rules for these tests, and `snapshots.rs` explains why some of them
//! run twice.
//!
//! | archive | content | tested in |
//! |---|---|---|
//! | `service` | three nodes with a session, a snapshot, and entries after it | `service.rs` |
//! | `service-created` | a store that was created and never started | `service.rs` |
//! | `keyspace` | keys with their history, leases, and a lock | `keyspace.rs` |
//! | `events` | streams with an archive, and a queue | `events.rs` |
//! | `sagas`, `sagas-replicated` | the same six sagas in one directory, and on three nodes | `sagas.rs` |
//! | `transactions` | a coordinator, a local resource, and a remote one | `transactions.rs` |
//! | `crdt` | two replicas of a document with a list | `crdt.rs` |
//! | `shards` | three groups on three nodes, during a move | `shards.rs` |
//! | `leaderless` | three members, one of them stale | `leaderless.rs` |
//!
//! The archives of `0423ce6b` have work in progress in the formats that this release added.
//!
//! | archive | content | tested in |
//! |---|---|---|
//! | `service` | as above, at level 2 | `service.rs` |
//! | `sagas`, `sagas-replicated` | as above, with ended sagas in a block, and values with names | `sagas.rs` |
//! | `transactions-replicated` | three replicas of a coordinator, and two shared resources | `transactions/replicated.rs` |
//! | `crdt` | two replicas with packed lists in their states and logs | `crdt/packed.rs` |
//! | `shards` | as above, at level 2, with a backup that was taken during the move | `shards.rs` |
//!
//! So have those of `80fbfbd4`.
//!
//! | archive | content | tested in |
//! |---|---|---|
//! | `transactions`, `transactions-replicated` | as above, with the receipts of unfinished branches | `transactions.rs`, `transactions/replicated.rs` |
//! | `crdt` | two replicas with the ends of pruned epochs, and a retired one that lacks the prunings | `crdt/ends.rs` |
//!
//! So has that of `4e5f66b4`.
//!
//! | archive | content | tested in |
//! |---|---|---|
//! | `disk` | three nodes with a state on disk, entries that their databases lack, and a backup | `disk.rs` |
//!
//! The archives of `c714d7c1` have what that release stores in a new way.
//!
//! | archive | content | tested in |
//! |---|---|---|
//! | `leaderless` | three members, one of them with an excluded store | `leaderless.rs` |
//! | `sqlite` | a killed node of `quorate-sqlite`, and its backup | `examples/sqlite` |
//!
//! `02338dec` (release 0.1.4) has written the newest form of every archive above, from `service` on, except for
//! `service-created`. Its `service` also has a backup. These archives have new names:
//!
//! | archive | content | tested in |
//! |---|---|---|
//! | `crdt`, `crdt-packed`, `crdt-ends` | the three kinds of `crdt` above, in that order | `crdt.rs`, `crdt/` |
//! | `leaderless`, `leaderless-excluded` | a stale member; an excluded store | `leaderless.rs` |
//! | `sagas-recovered` | a recovered cluster with held sagas | `sagas.rs` |
#![cfg(all(
    feature = "commit",
    feature = "crdt",
    feature = "raft",
    feature = "resilience",
    feature = "saga",
    feature = "std"
))]

#[cfg(feature = "derive")]
mod crdt;
mod disk;
#[cfg(feature = "events")]
mod events;
mod fixture;
#[cfg(feature = "derive")]
#[path = "../../../models/src/crdt/indexed.rs"]
mod indexed;
#[cfg(feature = "coordination")]
mod keyspace;
#[cfg(feature = "leaderless")]
mod leaderless;
mod sagas;
mod service;
#[cfg(feature = "sharding")]
mod shards;
mod snapshots;
mod stores;
mod transactions;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Tests with stores run one at a time: a starting process briefly holds the file locks of all threads.
fn exclusive() -> MutexGuard<'static, ()> {
    static LOCK: Mutex<()> = Mutex::new(());
    LOCK.lock().unwrap_or_else(PoisonError::into_inner)
}
