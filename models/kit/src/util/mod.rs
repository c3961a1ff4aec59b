//! Helpers that know nothing of specs or worlds.

pub(crate) mod basics;
pub(crate) mod cache;
#[cfg(feature = "state-machine")]
pub(crate) mod encoding_properties;
pub mod hash;
pub(crate) mod numbers;
pub(crate) mod panics;
pub(crate) mod per_thread;
pub mod planted;
pub(crate) mod quiet;
pub(crate) mod usage;
