//! Coordination: a replicated [`keyspace`] with leases and watches, and the recipes on it.
//!
//! # Start here
//! Applications open a `driver::coordination::KeyspaceNode`, and [`docs/systems/coordination.md`] is the guide. Everything here is pure: the
//! values that such a node accepts and returns, and the machines behind it.
//!
//! | to | use |
//! |---|---|
//! | build transactions and ranges of keys | [`keyspace`] |
//! | protect a resource against a paused holder of a lock | [`Fence`], [`FencingToken`] |
//! | choose how long a lock outlives its holder | [`LeaseTerms`] |
//! | describe and list the instances of a service | [`Instance`], [`Roster`] |
//! | define a schedule, or a layout of ids | [`jobs`], [`ids`] |
//! | handle a failure | [`CoordinationError`], [`RecipeError`] |
//!
//! Only an event loop of your own needs the machines: [`keyspace::Keyspace`] is the replicated state, [`locks::Contender`] acquires
//! a lock, and [`Holder`] decides when to renew a lease.
//!
//! [`docs/systems/coordination.md`]: ../../quorate/manual/coordination/index.html

pub(crate) mod adapter;
mod error;
mod fence;
mod holder;
pub mod ids;
pub mod jobs;
pub mod keyspace;
pub mod locks;
pub mod registry;
mod wall;

pub use error::CoordinationError;
pub use fence::{Fence, FencingToken, StaleToken};
pub use holder::{Duty, Holder, LeaseTerms};
pub use locks::RecipeError;
pub use registry::{Instance, Roster};
pub use wall::UnixMillis;
