//! Tests of the replicated data types and the clocks. `cargo verify simulate crdt-generated` has the generated runs.
#![cfg(feature = "crdt")]
#![allow(missing_docs, unreachable_pub, reason = "a test")]

#[cfg(feature = "wire")]
mod backups;
#[cfg(feature = "derive")]
mod clients;
mod clocks;
mod convergence;
#[cfg(feature = "wire")]
mod datagrams;
#[cfg(feature = "serde")]
mod encoding;
#[cfg(feature = "wire")]
mod epoch_ends;
#[cfg(feature = "wire")]
mod fan_out;
mod garbage;
#[cfg(feature = "wire")]
mod growth;
mod history;
#[cfg(feature = "wire")]
mod list_garbage;
#[cfg(feature = "wire")]
mod list_order;
#[cfg(feature = "wire")]
mod list_runs;
#[cfg(feature = "wire")]
mod list_splices;
#[cfg(feature = "wire")]
mod list_strays;
#[cfg(feature = "wire")]
mod list_upgrade;
#[cfg(feature = "wire")]
mod lists;
#[cfg(feature = "wire")]
mod members;
#[cfg(feature = "wire")]
#[path = "../../../models/src/generated/crdt/network.rs"]
mod network;
mod operations;
#[cfg(feature = "wire")]
mod reading;
#[cfg(feature = "derive")]
mod record_map;
#[cfg(feature = "derive")]
mod records;
#[cfg(feature = "derive")]
mod retention;
#[cfg(feature = "wire")]
mod short_digests;
#[path = "../../support/tier.rs"]
mod tier;
#[cfg(feature = "wire")]
mod transfer;
#[cfg(feature = "wire")]
mod unreadable;
#[cfg(feature = "derive")]
mod variants;
mod views;
