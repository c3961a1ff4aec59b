//! Leaderless replication: scenarios in memory, and the adapter on real sockets and disks.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "tests of the driver use sockets and files"
)]

mod driver;
mod fixture;
mod limits;
mod registers;
mod stores;
