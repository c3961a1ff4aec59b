//! What the adapters share: the addresses of a setup, the replies to requests, and the interface of a running node.

#[cfg(any(feature = "commit", feature = "coordination", feature = "crdt", feature = "saga"))]
pub(super) mod opening;
pub(super) mod own_address;
#[cfg(any(feature = "coordination", feature = "events", feature = "leaderless", feature = "sharding"))]
pub(super) mod pending;
pub(super) mod prometheus;
#[cfg(any(feature = "commit", feature = "crdt", feature = "leaderless", feature = "raft", feature = "saga"))]
pub(super) mod reply;
#[cfg(any(feature = "coordination", feature = "events"))]
pub(super) mod retry;
pub mod running;

/// Fills the arm that Rust demands in a `match` on a `#[non_exhaustive]` enum of the core.
///
/// This package requires one version of the core, so it knows every variant. Each function with such an arm enables
/// `clippy::wildcard_enum_match_arm`, which reports a new variant that the arm would take.
#[cfg(any(
    feature = "commit",
    feature = "crdt",
    feature = "leaderless",
    feature = "raft",
    feature = "rpc",
    feature = "saga"
))]
pub(super) fn unknown_variant() -> ! {
    unreachable!("the core has a variant that the driver does not know")
}
