//! Sharded services.

mod backups;
mod changed_values;
mod disasters;
mod disputes;
mod failures;
mod fixture;
mod half_dead;
mod history;
mod holders;
mod interruptions;
mod journals;
mod lossy;
mod operators;
mod overload;
mod repairs;
mod requests;
mod salvage;
mod sink;
mod sizes;
mod sources;
mod upgrades;
mod workload;
