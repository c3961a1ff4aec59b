//! The keyspace, and the recipes on it.

mod fixture;
mod ids;
mod jobs;
mod keys;
mod locks;
mod operators;
mod overload;
mod recovery;
mod registry;
mod scenarios;
