//! Leaderless replication on real sockets and disks. `tests/core/leaderless` has the scenarios in memory.

mod driver;
