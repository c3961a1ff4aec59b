//! Tests of the replicated data types and the clocks. `cargo verify simulate crdt-generated` has the generated runs, and
//! `tests/driver/crdt/changed_types.rs` the changes of a type.
#![cfg(feature = "crdt")]
#![allow(missing_docs, unreachable_pub, reason = "a test")]

mod backups;
mod bare_records;
mod clients;
mod clocks;
mod convergence;
mod datagrams;
mod encoding;
mod epoch_ends;
mod fan_out;
mod garbage;
mod growth;
mod history;
#[path = "../../../models/src/crdt/indexed.rs"]
mod indexed;
mod list_garbage;
mod list_order;
mod list_runs;
mod list_splices;
mod list_strays;
mod lists;
mod members;
#[path = "../../../models/src/crdt/generated/network.rs"]
mod network;
mod operations;
mod reading;
mod record_map;
mod records;
#[path = "../../../models/src/crdt/removable.rs"]
mod removable;
mod retention;
mod short_digests;
#[path = "../../support/tier.rs"]
mod tier;
mod transfer;
mod traps;
mod unreadable;
mod variants;
mod views;
