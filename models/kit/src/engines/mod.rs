//! The ways through a world or a history: search, liveness, walks, simulation, fuzzing and linearizability.

pub mod actor;
pub mod crdt;
pub mod explore;
pub mod fuzz;
pub mod history;
pub mod liveness;
pub mod simulate;
pub mod walk;
