//! The event store and the broker as pure machines.

mod broker;
mod store;
