//! A replicated key-value store on Raft: a state machine on [`quorate::driver::service`]. Clients speak the Redis protocol.
//!
//! ```sh
//! cargo run --release -p kv -- cluster --nodes 3 --dir /tmp/kv
//! redis-cli -p 6301 set greeting hello
//! ```
//!
//! A new node replaces one whose disk is lost:
//!
//! ```sh
//! kv init --join --id 4 --dir /tmp/kv/4 --listen 127.0.0.1:7004 --client 127.0.0.1:6304 --peer 1=127.0.0.1:7001=127.0.0.1:6301
//! kv node --id 4 --dir /tmp/kv/4 ..   # the same options
//! kv replace 2 --with 4=127.0.0.1:7004=127.0.0.1:6304 --at 127.0.0.1:6301
//! ```
//!
//! | file | concern |
//! |---|---|
//! | `args.rs` | the command line |
//! | `cluster.rs` | a cluster on one machine: one process for each node, and a file with their addresses |
//! | `node.rs` | creates and runs one node |
//! | `members.rs` | the nodes of the cluster, their addresses, and changes of them |
//! | `admin.rs` | the commands that add, replace and remove nodes |
//! | `reports.rs` | warnings for the operator |
//! | `client.rs` | one client connection: passes its requests to the service |
//! | `pipeline.rs` | pipelines and transactions become batches |
//! | `requests.rs` | the table of Redis commands |
//! | `describe.rs` | `HELLO`, `INFO` and `CLUSTER` |
//! | `resp.rs`, `reply.rs` | decode requests, and encode replies (RESP2 and RESP3) |
//! | `command.rs`, `state.rs` | the replicated operations, and the state machine |
//! | `migration.rs` | the commands in stores of format 1 |
//!
//! # Commands
//! Every node serves `GET`, `SET` (with `NX` or `XX`), `MGET`, `MSET`, `DEL`, `UNLINK`, `EXISTS`, `INCR`, `INCRBY`, `DECR`,
//! `DECRBY`, `DBSIZE`, `MULTI`, `EXEC`, `DISCARD`, and the handshakes of plain and of cluster clients.
//! `examples/kv/clients/run` tries unmodified clients.
//!
//! # Guarantees
//! - An acknowledged write is on the disks of a majority. It survives any number of killed processes and power cuts,
//!   and the loss of any minority of the disks.
//! - A node whose disk was lost, emptied or damaged, or that is started with other peers, refuses to start, or the
//!   other nodes reject it. They continue without it, until `kv replace` puts a new node in its place.
//! - Not covered: a directory that is replaced by an older copy of itself, and damage right after a power cut
//!   (`docs/operating.md`).
//! - All requests are linearizable, and those of one connection take effect in order. Reads use ReadIndex, and write nothing
//!   to the log, unless they are pipelined with a write: then they share its entry.
//! - Errors are unambiguous. After `TRYAGAIN` and `CLUSTERDOWN` the request was not applied and never will be.
//!   After `outcome unknown` or a broken connection it may have been applied, or may be later. A client that repeats
//!   an `INCR` then may add twice.
//!
//! # Limitations
//! All data must fit into memory. Values are strings, keys do not expire, and there is no `WATCH`. Connections are neither
//! authenticated nor encrypted.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "an application around the machines: clocks, threads, locks and sockets live here"
)]

mod admin;
mod args;
mod client;
mod cluster;
mod command;
mod describe;
mod members;
mod migration;
mod node;
mod password;
mod pipeline;
mod remote;
mod reply;
mod reports;
mod requests;
mod resp;
mod socket;
mod state;
mod tls;

use std::io::Write;
use std::process::ExitCode;

use args::{InitArgs, Invocation};

fn main() -> ExitCode {
    let outcome = match args::parse(std::env::args_os()).unwrap_or_else(|error| error.exit()) {
        Invocation::Cluster(args) => cluster::run(&args),
        Invocation::Init(InitArgs { node, join }) => node::init(&node, join),
        Invocation::Node(args) => node::run(&args),
        Invocation::Add(args) => admin::change(args.change, None, Some(args.node)),
        Invocation::Replace(args) => admin::change(args.change, Some(args.old), Some(args.with)),
        Invocation::Remove(args) => admin::change(args.change, Some(args.node), None),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            print_error(&format!("error: {error}"));
            ExitCode::FAILURE
        }
    }
}

/// Prints a line to stderr, for the operator.
fn print_error(line: &str) {
    let _ = writeln!(std::io::stderr(), "{line}");
}

/// Prints a line. Ignores errors: stdout may be closed.
fn print_line(line: &str) {
    let _ = writeln!(std::io::stdout(), "{line}");
}
