//! The connections between the nodes of a service: addresses, file descriptors, TLS and links. Even nodes run on tokio.

#[cfg(all(feature = "tls", feature = "tokio"))]
mod adapters;
mod addresses;
#[cfg(feature = "tls")]
mod authority;
#[cfg(feature = "tls")]
mod certificate_files;
#[cfg(feature = "tls")]
mod client_key;
mod descriptors;
mod exposure;
#[cfg(all(feature = "commit", feature = "crdt", feature = "leaderless", feature = "tls"))]
mod fingerprint;
mod fixture;
#[cfg(all(feature = "commit", feature = "coordination", feature = "tokio"))]
mod lanes;
mod link;
#[cfg(feature = "tls")]
mod secret;
#[cfg(all(feature = "sharding", feature = "tokio"))]
mod shards;
#[cfg(feature = "tls")]
mod tls;
