//! The replicated service on loopback sockets and real files.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "a driver under test runs on real time and threads"
)]

mod changed_types;
mod clients;
mod counter;
mod disk_check;
#[path = "../../support/loopback.rs"]
mod loopback;
mod operating;
mod origins;
