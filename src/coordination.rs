//! Coordination: a replicated keyspace, and the recipes on it.

mod fence;
mod holder;

pub use fence::{Fence, FencingToken, StaleToken};
pub use holder::{Duty, Holder, LeaseTerms};
