//! Leaderless replication on real sockets and disks. `tests/core/systems/leaderless` has the scenarios in memory.

mod driver;
