//! Coordination: a replicated [`keyspace`] with leases and watches, and the recipes on it.
//!
//! Everything here is pure. `driver::coordination` has the node that applications use, and `docs/coordination.md` is the guide.

pub(crate) mod client;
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
