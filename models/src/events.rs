//! The checks of the event store, of projections and of queues.

pub mod store;
