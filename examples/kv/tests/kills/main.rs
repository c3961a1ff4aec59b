//! Tests of the example `kv`: real processes on loopback, killed at random under load, and tests of single modules.
#![allow(missing_docs, unreachable_pub, reason = "a test")]
#![allow(dead_code, reason = "the tests call only a part of the example's modules")]

#[path = "../../src/args.rs"]
mod args;
#[path = "../../chaos/mod.rs"]
mod chaos;
#[path = "../../src/command.rs"]
mod command;
#[path = "../../src/members.rs"]
mod members;
#[path = "../../src/password.rs"]
mod password;
#[path = "../../src/pipeline.rs"]
mod pipeline;
#[path = "../../src/reply.rs"]
mod reply;
#[path = "../../src/requests.rs"]
mod requests;
#[path = "../../src/resp.rs"]
mod resp;
#[path = "../../src/setup.rs"]
mod setup;
#[path = "../../src/state.rs"]
mod state;

mod access;
mod bytes;
mod client;
#[cfg(unix)]
mod deployment;
mod faults;
mod handshakes;
mod mistakes;
#[cfg(unix)]
mod operating;
mod outcomes;
mod parsing;
mod processes;
mod protocol;
mod redis;
mod shards;
mod starting;
mod upgrades;
