//! The checks of the keyspace and of its recipes.

pub mod keyspace;
#[cfg(feature = "ids")]
pub mod ids;
#[cfg(feature = "jobs")]
pub mod jobs;
#[cfg(feature = "locks")]
pub mod locks;
