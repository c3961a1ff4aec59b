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
#![cfg_attr(
    all(not(feature = "siblings"), any(feature = "commit", feature = "resilience", feature = "saga")),
    allow(dead_code, unused_imports, reason = "the siblings use the rest")
)]
// Labels each item with the features that it needs. Users get `siblings` with each family.
#![cfg_attr(docsrs, feature(doc_cfg), doc(auto_cfg(hide(feature, values("siblings")))))]
#![forbid(unsafe_code)]
#![warn(clippy::disallowed_methods, clippy::disallowed_types)]

extern crate alloc;
// `#[derive(Permute)]` generates paths that start with `quorate::`. This alias makes them resolve inside this
// crate too.
#[cfg(feature = "check")]
extern crate self as quorate;

#[cfg(feature = "std")]
mod ambient;
#[cfg(feature = "commit")]
pub mod commit;
#[cfg(all(feature = "commit", feature = "raft", feature = "wire"))]
#[path = "on_raft/commit/mod.rs"]
pub mod commit_on_raft;
#[cfg(feature = "crdt")]
pub mod crdt;
mod foundation;
#[doc(hidden)]
pub mod internal;
#[cfg(all(feature = "raft", feature = "wire"))]
pub mod on_raft;
#[cfg(feature = "raft")]
pub mod raft;
#[cfg(all(feature = "raft", feature = "wire"))]
pub mod replicated;
#[cfg(feature = "resilience")]
pub mod resilience;
#[cfg(feature = "saga")]
pub mod saga;
#[cfg(all(feature = "saga", feature = "raft", feature = "wire"))]
#[path = "on_raft/saga/mod.rs"]
pub mod saga_on_raft;
mod systems;
#[cfg(feature = "testing")]
pub mod testing;

// These two folders only group the source. Users and the other modules name what is in them from the root.
#[cfg(feature = "crdt")]
pub use foundation::clock;
#[cfg(any(feature = "coordination", feature = "sharding"))]
use foundation::sequence;
#[cfg(feature = "serde")]
use foundation::serial;
#[cfg(any(
    feature = "commit",
    feature = "crdt",
    feature = "raft",
    feature = "routing",
    feature = "rpc",
    feature = "saga"
))]
use foundation::shared;
#[cfg(any(feature = "commit", feature = "leaderless", all(feature = "raft", feature = "wire")))]
use foundation::window;
#[cfg(feature = "encoding")]
pub use foundation::wire;
pub use foundation::{config, durable, either, id, ledger, machine, node, quorum, retryable, time};
use foundation::{payload, run, versions};
#[cfg(feature = "coordination")]
pub use systems::coordination;
#[cfg(feature = "events")]
pub use systems::events;
#[cfg(feature = "leaderless")]
pub use systems::leaderless;
#[cfg(feature = "routing")]
pub use systems::routing;
#[cfg(feature = "rpc")]
pub use systems::rpc;
#[cfg(feature = "sharding")]
pub use systems::sharding;

pub use payload::Payload;
pub use run::Run;
