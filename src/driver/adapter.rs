//! Code that all adapters share: network setup, replies to requests, and the interface of a running node. An
//! *adapter* offers one family of protocols, such as `service` or `sagas`, as ordinary calls on top of the
//! event loop.

#[cfg(any(feature = "commit", feature = "crdt", feature = "leaderless"))]
pub(super) mod fingerprint;
#[cfg(any(feature = "commit", feature = "coordination", feature = "crdt", feature = "saga"))]
pub(super) mod opening;
pub(super) mod own_address;
#[cfg(any(feature = "coordination", feature = "events", feature = "leaderless", feature = "sharding"))]
pub(super) mod pending;
pub(super) mod prometheus;
pub(super) mod reply;
#[cfg(any(feature = "coordination", feature = "events"))]
pub(super) mod retry;
pub mod running;
#[cfg(any(feature = "coordination", feature = "events"))]
pub(super) mod semaphore;

/// Fills the arm that Rust demands in a `match` on a `#[non_exhaustive]` enum of the core.
///
/// This package pins one exact version of the core, so it knows every variant and the arm is unreachable.
/// Each function with such an arm enables `clippy::wildcard_enum_match_arm`, which warns if a new variant
/// would fall into it.
pub(super) fn unknown_variant() -> ! {
    unreachable!("the core has a variant that the driver does not know")
}
