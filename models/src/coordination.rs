//! The checks of the keyspace and of its recipes.

#[cfg(feature = "locks")]
pub mod locks;
