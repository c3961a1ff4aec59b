//! The event store, queues and projections on real nodes. `tests/core/systems/events` tests their machines.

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
