//! Transfers between two PostgreSQL databases with two-phase commit: [`quorate::driver::transactions`] and [`quorate_postgres`].
//!
//! ```sh
//! cargo run -p quorate-transfer -- demo
//! ```
//!
//! The README in this directory has the requirements and the limits.
//!
//! | file | concern |
//! |---|---|
//! | `args.rs` | the command line |
//! | `coordinator.rs` | the coordinator: a distributed transaction for each transfer |
//! | `bank.rs` | a bank: a resource, and its accounts in PostgreSQL |
//! | `node.rs` | what both share: the setup, and the socket for clients |
//! | `branch.rs` | the part of a transfer that one bank carries out |
//! | `protocol.rs`, `lines.rs` | the requests and answers of clients, as lines over TCP |
//! | `cluster.rs` | two database servers, two banks and a coordinator, as processes that can be killed |
//! | `demo.rs` | the demonstration |

pub mod args;
pub mod bank;
pub mod branch;
pub mod cluster;
pub mod coordinator;
pub mod demo;
pub mod lines;
mod node;
pub mod protocol;

use std::io::Write;

/// Prints a line. Ignores errors: stdout may be closed.
pub fn print_line(line: &str) {
    let _ = writeln!(std::io::stdout(), "{line}");
}
