//! Sharded services.

mod failures;
mod fixture;
mod history;
mod journals;
mod operators;
mod requests;
mod upgrades;
mod workload;
