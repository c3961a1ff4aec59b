//! `cargo chaos`: see `mod.rs`. It is a test target, so cargo builds the server for it, and the server needs no checker.

#[path = "mod.rs"]
mod chaos;
#[path = "../tests/kills/client.rs"]
#[allow(dead_code, reason = "the other tests use the rest")]
mod client;
#[path = "../src/command.rs"]
#[allow(dead_code, reason = "the server uses the rest")]
mod command;
#[path = "../src/state.rs"]
#[allow(dead_code, reason = "the server uses the rest")]
mod state;

use std::process::ExitCode;

use clap::Parser;

fn main() -> ExitCode {
    ExitCode::from(match chaos::run(&chaos::Options::parse()) {
        chaos::Verdict::Linearizable | chaos::Verdict::Measured => 0,
        chaos::Verdict::Violated(_) | chaos::Verdict::Failed(_) => 1,
        chaos::Verdict::Incomplete(_) => 3,
    })
}
