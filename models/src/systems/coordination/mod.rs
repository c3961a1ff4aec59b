//! The checks of the keyspace and of its recipes.

pub mod ids;
pub mod jobs;
pub mod keyspace;
pub mod locks;
