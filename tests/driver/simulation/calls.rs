//! Remote procedure calls.

mod scenarios;
mod workload;
