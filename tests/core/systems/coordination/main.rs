//! The keyspace, locks and jobs as pure machines.

mod contender;
mod jobs;
mod keyspace;
mod shared_keys;
mod watchers;
