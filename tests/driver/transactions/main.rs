//! The adapter of two-phase commit, with real stores, threads, sockets and processes.
#![allow(unreachable_pub, reason = "a test binary has no public")]

mod fixture;
mod local;
#[path = "../../support/old_store.rs"]
mod old_store;
mod remote;
mod stopping;
mod stores;
mod types;
