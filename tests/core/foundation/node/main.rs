//! The pollable node, in virtual time on a network and disks in memory.
#![allow(missing_docs, unreachable_pub, reason = "a test")]

mod addresses;
#[cfg(feature = "crdt")]
mod distant_crdts;
mod failovers;
mod families;
mod fixture;
mod jobs;
mod lagging;
mod lines;
mod links;
mod memory;
#[cfg(feature = "saga")]
mod order;
mod packets;
mod polling;
mod readiness;
#[cfg(feature = "leaderless")]
mod rebuilds;
mod removals;
mod replicas;
mod sender;
mod service;
mod slow_followers;
mod starts;
#[path = "../../../support/tier.rs"]
mod tier;
#[cfg(feature = "commit")]
mod transfer;
mod unreadable;
