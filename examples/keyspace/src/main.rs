//! A replicated keyspace that serves etcd's v3 API, by gRPC and by the JSON gateway.
//!
//! `listener` accepts connections, `grpc` and `gateway` decode requests, and `api` dispatches them. `kv`, `lease`, `watch`,
//! `locks` and `members` translate between etcd's messages and [`quorate::coordination::keyspace`], which makes all decisions.
//! `monitoring` has the probes and the metrics, `tls` the certificate for clients, and `limits` the options that bound resources.
//!
//! # Differences from etcd
//! - Unknown fields and enum names get `Unimplemented`, because ignoring one could change the meaning of a request. So does a field of the request
//!   in the query of a POST.
//! - Requests with the header `Origin` are refused. Otherwise any web page could change keys on loopback.
//! - Repeated calls of `Lock` or `Campaign` with one lease write their key again. A cancelled call leaves the key if
//!   another call still waits, or if the key has reached the front.
//! - Only keys with a lease directly below `NAME/` contend for a lock or an election: `shop/eu` is independent of `shop`.
//! - An election renews no lease, and a restore raises the revision.

mod api;
mod cluster;
mod errors;
mod gateway;
mod grpc;
mod kv;
mod lease;
mod limits;
mod listener;
mod locks;
mod members;
mod monitoring;
mod node;
mod tls;
mod watch;

use std::process::ExitCode;

use clap::Parser;
use quorate::coordination::keyspace::Keyspace;
use quorate::driver::LogQueue;
use quorate_operator::{Command, Error};

/// A replicated keyspace that serves etcd's v3 API.
#[derive(Parser)]
#[command(name = "keyspace")]
#[allow(clippy::large_enum_variant, reason = "there is one value in a process")]
enum Cli {
    Cluster(cluster::Cluster),
    Run(node::Node),
    #[command(flatten)]
    Operate(Command<node::Options>),
}

fn main() -> ExitCode {
    let outcome = match Cli::parse() {
        Cli::Cluster(cluster) => cluster.run(),
        Cli::Run(node) => node.run(),
        Cli::Operate(command) => command.run::<Keyspace>(),
    };
    // A failed node must exit even if nobody reads its output.
    if let Err(error) = &outcome {
        log(format_args!("Error: {error}"));
    }
    LogQueue::flush_all();
    outcome.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

/// Prints a line for the operator. Unlike `eprintln`, it neither waits for the reader, nor panics if that is gone.
fn log(line: std::fmt::Arguments<'_>) {
    LogQueue::stderr().print(line);
}

/// For `map_err`: names the action that failed.
fn cannot(action: impl std::fmt::Display) -> impl Fn(std::io::Error) -> Error {
    move |error| Error::Io(action.to_string(), error)
}
