//! The keyspace, locks and jobs as pure machines. They need no real time, so `cargo test-quick` runs them.

mod contender;
mod jobs;
mod keyspace;
mod shared_keys;
mod watchers;
