//! The replicated service on loopback sockets and real files.

mod changed_types;
mod clients;
mod counter;
mod disk_check;
#[path = "../../support/loopback.rs"]
mod loopback;
mod operating;
mod origins;
