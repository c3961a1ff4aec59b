//! A state on disk: the shipped `DiskMachine` and `Rebuild` around a model of a database.

// | file | concern |
// |---|---|
// | `disk/database.rs` | the database, and its files |
// | `disk/host.rs` | a node with its store, its database and its workers |
// | `disk/promises.rs` | what a node must have after a crash, also with a state in memory |
// | `disk/corruption.rs` | a store with unreadable entries, and what a start from it must achieve |
// | `disk/judge.rs` | the rows that the committed log must produce |
// | `disk/rebuilding.rs` | backups, restores and recoveries |
// | `disk/spec.rs` | hosts in a world, their script, and the properties |
// | `disk/healing.rs` | a run without faults from any state |
// | `disk/worlds.rs` | all worlds, and the bounds of each |
//
// `replicated/generated/disk.rs` and `tests/core/replicated/disk.rs` include the first six.

mod database;
mod healing;
mod host;
#[allow(dead_code, reason = "no world runs a restored cluster")]
mod judge;
#[allow(dead_code, reason = "no world makes backups")]
mod rebuilding;
mod spec;
pub(super) mod worlds;

use quorate::internal;

pub(super) use host::promises;
