//! The checks of the keyspace and of its recipes.

pub mod keyspace;
pub mod locks;
