//! The pollable node, in virtual time on a network and disks in memory.
#![allow(missing_docs, unreachable_pub, reason = "a test")]

mod families;
mod fixture;
mod lagging;
mod packets;
mod polling;
mod replicas;
#[cfg(feature = "std")]
mod with_driver;
#[cfg(feature = "std")]
mod with_store;
