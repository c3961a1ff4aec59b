//! What the adapters share: the addresses of a setup, and the replies to requests.

pub(super) mod own_address;
#[cfg(any(feature = "coordination", feature = "events", feature = "leaderless", feature = "sharding"))]
pub(super) mod pending;
#[cfg(any(feature = "commit", feature = "crdt", feature = "leaderless", feature = "raft", feature = "saga"))]
pub(super) mod reply;
#[cfg(any(feature = "coordination", feature = "events"))]
pub(super) mod retry;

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
