//! The adapters of routing: the cache, and the balancer as a tower service.
#![allow(missing_docs, clippy::unwrap_used, reason = "a test")]

#[cfg(feature = "tokio")]
mod cache;
#[path = "../../core/systems/routing/endpoints.rs"]
mod endpoints;
#[cfg(feature = "http")]
mod guides;
#[cfg(feature = "http")]
mod outages;
#[cfg(feature = "http")]
mod restarts;
#[cfg(feature = "tower")]
mod service;
#[cfg(feature = "http")]
mod stacks;
#[cfg(feature = "http")]
mod web;

use endpoints::weighted;
