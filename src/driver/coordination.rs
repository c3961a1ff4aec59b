//! Coordination inside your process: a node of a replicated [keyspace](crate::coordination::keyspace), and the recipes on it.
//!
//! # Start here
//! Call [`KeyspaceNode::open`] for a single node, or [`KeyspaceNode::start`] for a member of a cluster. Each request returns a
//! [`KeyspaceCall`]: `.await` it on any executor, or block with `.wait()`. [`docs/systems/coordination.md`] is the guide.
//!
//! | to | call | and hold |
//! |---|---|---|
//! | write and read keys | [`KeyspaceNode::put`], [`KeyspaceNode::get`], [`KeyspaceNode::txn`] | |
//! | follow changes | [`KeyspaceNode::watch`] | [`Watch`] |
//! | let keys expire with their process | [`KeyspaceNode::grant`], [`KeyspaceNode::keep_alive`] | [`KeptLease`] |
//! | acquire a lock, or become the leader | [`KeyspaceNode::lock`], [`KeyspaceNode::campaign`] | [`LockGuard`] |
//! | announce and find services | [`KeyspaceNode::register`], [`KeyspaceNode::discover`] | [`Registration`], [`Observer`] |
//! | generate unique ids | [`KeyspaceNode::ids`] | [`IdGenerator`] |
//! | run a job on a schedule | [`KeyspaceNode::job`] | [`JobRunner`] |
//!
//! # Example
//! ```
//! use quorate::driver::coordination::KeyspaceNode;
//!
//! # let directory = tempfile::tempdir()?;
//! let node = KeyspaceNode::open(&directory)?;
//! let mut watch = node.watch("colour").wait()?;
//! node.put("colour", "green").wait()?;
//! assert_eq!(watch.wait()?.events[0].entry.value(), b"green");
//! # node.close()?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
#![cfg_attr(feature = "manual", doc = "[`docs/systems/coordination.md`]: crate::manual::coordination")]

mod admission;
mod backlog;
mod holder;
mod ids;
mod jobs;
mod keys;
mod leases;
mod locks;
mod node;
mod registry;
mod requests;
mod session;
mod watch;

pub use crate::coordination::CoordinationError;
pub use ids::IdGenerator;
pub use jobs::{JobRun, JobRunner};
pub use leases::KeptLease;
pub use locks::{Acquire, LockGuard};
pub use node::KeyspaceNode;
pub use registry::{Observer, Registration, Setting};
pub use watch::Watch;

/// A request to a [`KeyspaceNode`]. Nothing is sent before `.await` or `.wait()`.
pub type KeyspaceCall<T, E = CoordinationError> = crate::driver::adapter::pending::Pending<T, E>;
