//! The checks of the keyspace and of its recipes.

#[cfg(feature = "ids")]
pub mod ids;
#[cfg(feature = "jobs")]
pub mod jobs;
pub mod keyspace;
#[cfg(feature = "locks")]
pub mod locks;
