//! Transfers between two PostgreSQL databases with two-phase commit: [`quorate::commit`] on [`quorate::driver`].
//!
//! ```sh
//! cargo run --manifest-path examples/transfer/Cargo.toml -- demo
//! ```
//!
//! The README in this directory has the requirements and the limits.
//!
//! | file | concern |
//! |---|---|
//! | `args.rs` | the command line |
//! | `coordinator.rs`, `coordinator/` | the coordinator: a distributed transaction for each transfer |
//! | `bank.rs`, `bank/` | a bank: a participant, and its accounts in PostgreSQL |
//! | `node.rs` | what both share: configuration, store and sockets |
//! | `branch.rs` | the part of a transfer that one bank carries out |
//! | `protocol.rs`, `lines.rs` | the requests and answers of clients, as lines over TCP |
//! | `server.rs` | a temporary PostgreSQL server |
//! | `cluster.rs` | two database servers, two banks and a coordinator, as processes that can be killed |
//! | `demo.rs` | the demonstration |

pub mod args;
pub mod bank;
pub mod branch;
pub mod cluster;
pub mod coordinator;
pub mod demo;
pub mod lines;
pub mod node;
pub mod protocol;
pub mod server;

use std::io::Write;

/// Prints a line. Ignores errors: stdout may be closed.
pub fn print_line(line: &str) {
    let _ = writeln!(std::io::stdout(), "{line}");
}
