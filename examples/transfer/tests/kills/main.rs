//! Tests with real processes and databases, killed at random under load: money is conserved, and all answers are true.
#![allow(missing_docs, unreachable_pub, reason = "a test")]

mod check;
mod load;
mod random_kills;
mod scenarios;

use std::path::Path;

use quorate_postgres::testing::Installation;
use quorate_transfer::cluster::Cluster;

/// Starts a cluster; `None` without PostgreSQL.
fn start_cluster() -> Option<Cluster> {
    let program = Path::new(env!("CARGO_BIN_EXE_transfer"));
    Some(Cluster::start(&Installation::for_test()?, program).unwrap_or_else(|error| panic!("{error}")))
}
