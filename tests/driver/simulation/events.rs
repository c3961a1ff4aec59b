//! The event store, with its aggregates, projections, topics and queues.

mod aggregates;
mod consumers;
mod dead_letters;
mod fixture;
mod flush;
mod idle_consumers;
mod lost_replies;
mod operators;
mod overload;
mod queues;
mod stops;
mod store;
mod wakeups;
