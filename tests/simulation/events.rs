//! The event store, with its aggregates, projections, topics and queues.

mod aggregates;
mod consumers;
mod fixture;
mod lost_replies;
mod operators;
mod queues;
mod stops;
mod store;
mod wakeups;
