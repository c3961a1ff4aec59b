//! The event store, queues and projections on real nodes. `tests/core/events` tests their machines.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "a driver under test runs on real time and threads"
)]

mod aggregates;
mod cluster;
mod fixture;
mod outbox;
mod producers;
mod projections;
mod queues;
mod single;
mod stops;
mod wakeups;
