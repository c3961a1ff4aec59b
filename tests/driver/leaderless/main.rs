//! Leaderless replication on real sockets and disks. `tests/core/leaderless` has the scenarios in memory.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "tests of the driver use sockets and files"
)]

mod driver;
