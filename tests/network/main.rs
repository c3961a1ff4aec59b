//! The connections between the nodes of a service: addresses, file descriptors and TLS. Even nodes run on tokio.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "a driver under test runs on real time and threads"
)]

mod addresses;
#[cfg(feature = "tls")]
mod authority;
#[cfg(feature = "tls")]
mod certificate_files;
mod descriptors;
mod fixture;
#[cfg(feature = "tls")]
mod tls;
