//! Tests with real processes and databases, killed at random under load: money is conserved, and all answers are true.
#![allow(missing_docs, unreachable_pub, reason = "a test")]

mod check;
mod load;
mod random_kills;
mod scenarios;

use std::path::Path;

use quorate_transfer::cluster::Cluster;
use quorate_transfer::server::Installation;

/// Starts a cluster. Without PostgreSQL it prints the reason, and returns `None`; with `CI=true` it panics.
fn start_cluster() -> Option<Cluster> {
    match Installation::find() {
        Ok(installation) => {
            let program = Path::new(env!("CARGO_BIN_EXE_transfer"));
            Some(Cluster::start(&installation, program).unwrap_or_else(|error| panic!("{error}")))
        }
        Err(reason) => {
            assert!(
                std::env::var_os("CI").is_none_or(|ci| ci != "true"),
                "CI=true, so no test is skipped: {reason}"
            );
            println!("skipped: {reason}");
            None
        }
    }
}
