//! Tests of the model checker and of the protocols' models. They share one binary, so that the checker is linked once.
#![warn(clippy::disallowed_methods, clippy::disallowed_types)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test may fail loudly")]

mod actors;
mod breaker;
mod canonical_logs;
mod choices;
mod claim;
mod cli;
mod corpus;
mod crash_records;
mod dependencies;
mod engines;
mod entry_points;
mod examples;
mod first;
mod generated;
mod generated_inputs;
mod history;
mod liveness;
mod measure;
mod mutant_files;
mod operators;
mod promises;
mod published_counts;
mod raft;
mod raft_starts;
mod real_loop;
mod recovered;
mod reductions;
mod refinement;
mod restarts;
mod simulate;
mod smoke;
mod state_machine;
mod tcc;
mod three_phase;
#[path = "../../tests/support/tier.rs"]
mod tier;
mod torn_records;
mod total;
mod trace;
mod user_checks;
mod walk;
mod world;
mod wrong_starts;
