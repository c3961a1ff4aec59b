//! The checks of the event store, of projections and of queues.

pub mod aggregate;
pub mod broker;
mod caller;
pub mod cqrs_fuzz;
mod history;
pub mod outbox;
pub mod projection;
pub mod store;
