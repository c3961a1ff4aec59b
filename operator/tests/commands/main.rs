//! The commands, on real processes of `tests/operated.rs`.
#![cfg(unix)]

mod cluster;
#[cfg(feature = "saga")]
mod colocated;
mod disasters;
mod election;
#[cfg(target_os = "linux")]
mod hosts;
mod members;
#[cfg(feature = "tls")]
mod network;
mod request_timeout;
mod running;
#[cfg(feature = "saga")]
mod sagas;
#[cfg(feature = "tls")]
mod tls;
mod units;
