//! The machines of `quorate`: every protocol as a pure state machine, for `no_std` with `alloc`.
//!
//! Depend on the crate `quorate`, which exports these modules under the same names, adds the driver, and has the guide to them.
//! This package exists so that the model checker and the models do not depend on the driver. Examples name it `quorate`.
#![cfg_attr(not(any(test, feature = "std", feature = "arbitrary", feature = "testing")), no_std)]
#![cfg_attr(
    not(all(
        feature = "raft",
        feature = "commit",
        feature = "saga",
        feature = "resilience",
        feature = "crdt",
        feature = "rpc",
        feature = "wire"
    )),
    allow(rustdoc::broken_intra_doc_links, reason = "the documentation links to all families of protocols")
)]
// Labels each item with the features that it needs.
#![cfg_attr(docsrs, feature(doc_cfg))]
#![forbid(unsafe_code)]
#![warn(clippy::disallowed_methods, clippy::disallowed_types)]

extern crate alloc;
// `#[derive(Permute)]` generates paths that start with `quorate::`. This alias makes them resolve inside this
// crate too.
#[cfg(feature = "check")]
extern crate self as quorate;

#[cfg(feature = "std")]
mod ambient;
#[cfg(feature = "crdt")]
pub mod clock;
#[cfg(feature = "commit")]
pub mod commit;
#[cfg(all(feature = "commit", feature = "raft", feature = "wire"))]
pub mod commit_on_raft;
pub mod config;
#[cfg(feature = "coordination")]
pub mod coordination;
#[cfg(feature = "crdt")]
pub mod crdt;
pub mod durable;
pub mod either;
#[cfg(feature = "events")]
pub mod events;
pub mod id;
#[doc(hidden)]
pub mod internal;
#[cfg(feature = "leaderless")]
pub mod leaderless;
pub mod ledger;
pub mod machine;
pub mod node;
#[cfg(all(feature = "raft", feature = "wire"))]
pub mod on_raft;
mod payload;
pub mod quorum;
#[cfg(feature = "raft")]
pub mod raft;
#[cfg(all(feature = "raft", feature = "wire"))]
pub mod replicated;
#[cfg(feature = "resilience")]
pub mod resilience;
pub mod retryable;
#[cfg(feature = "routing")]
pub mod routing;
#[cfg(feature = "rpc")]
pub mod rpc;
mod run;
#[cfg(feature = "saga")]
pub mod saga;
#[cfg(all(feature = "saga", feature = "raft", feature = "wire"))]
pub mod saga_on_raft;
#[cfg(any(feature = "coordination", feature = "sharding"))]
mod sequence;
#[cfg(feature = "serde")]
mod serial;
#[cfg(feature = "sharding")]
pub mod sharding;
#[cfg(any(
    feature = "commit",
    feature = "crdt",
    feature = "raft",
    feature = "routing",
    feature = "rpc",
    feature = "saga"
))]
mod shared;
#[cfg(feature = "testing")]
pub mod testing;
pub mod time;
mod versions;
#[cfg(any(feature = "commit", feature = "leaderless", all(feature = "raft", feature = "wire")))]
#[cfg_attr(
    not(any(feature = "leaderless", all(feature = "raft", feature = "wire"))),
    allow(dead_code, reason = "transactions do not reorder their queue")
)]
mod window;
#[cfg(feature = "wire")]
pub mod wire;

pub use payload::Payload;
pub use run::Run;
