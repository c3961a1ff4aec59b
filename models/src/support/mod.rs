//! What the models of several families share.

#[cfg(any(all(feature = "commit", feature = "generated"), all(feature = "commit", feature = "raft")))]
pub(crate) mod encoded;
#[cfg(any(all(feature = "commit", feature = "raft"), feature = "events", feature = "saga"))]
pub(crate) mod plain;
#[cfg(any(feature = "commit", all(feature = "commit", feature = "raft")))]
pub(crate) mod refinement;
#[cfg(any(feature = "commit", feature = "saga"))]
pub(crate) mod staged;
#[cfg(any(feature = "raft", feature = "saga"))]
pub(crate) mod user_search;
pub(crate) mod waivers;
