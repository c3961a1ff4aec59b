//! Coordination: a replicated keyspace, and the recipes on it.

mod fence;
mod holder;

pub use fence::{Fence, FencingToken, StaleToken};
pub use holder::{Duty, Holder, LeaseTerms};
//! Coordination: a replicated [`keyspace`] with leases and watches, and the recipes on it.
//!
//! Everything here is pure. `driver::coordination` has the node that applications use, and `docs/coordination.md` is the guide.

pub mod keyspace;
