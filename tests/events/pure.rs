//! The event store and the broker as pure machines. They need no real time, so `cargo test-quick` runs them.

mod broker;
mod store;
