//! What every protocol builds on: the ledger, durable state, and properties that all machines share.
#![allow(missing_docs, unreachable_pub, reason = "a test")]

#[cfg(all(feature = "raft", feature = "saga"))]
mod alloc;
mod durable;
#[cfg(feature = "commit")]
mod either;
mod ledger;
#[cfg(feature = "check")]
mod permute;
#[cfg(all(feature = "commit", feature = "saga", feature = "serde"))]
mod state;
mod timers;
