//! Compatibility with released commits: their stores open, and programs written against them work.
//!
//! Each folder has stores that the commit of its name wrote. Never replace them. `4653545` has format 1.
//!
//! | archive | content | tested in |
//! |---|---|---|
//! | `library` | Raft, two-phase commit, and two-phase commit on Raft | `stores.rs` |
//! | `kv` | a killed cluster; for `959a843b` with snapshots and a replaced member | `examples/kv` |
//! | `shop` | a shop that was killed with sagas in progress | `examples/order_saga` |
//! | `todo` | a replica of a CRDT | `examples/todo` |
#![cfg(all(
    feature = "commit",
    feature = "crdt",
    feature = "raft",
    feature = "resilience",
    feature = "saga",
    feature = "std"
))]
#![allow(clippy::disallowed_types, reason = "the tests share a lock")]

mod programs;
mod stores;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Tests with stores run one at a time: a starting process briefly holds the file locks of all threads.
fn exclusive() -> MutexGuard<'static, ()> {
    static LOCK: Mutex<()> = Mutex::new(());
    LOCK.lock().unwrap_or_else(PoisonError::into_inner)
}
