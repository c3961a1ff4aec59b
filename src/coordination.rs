//! Coordination: a replicated [`keyspace`] with leases and watches, and the recipes on it.
//!
//! Everything here is pure. `driver::coordination` has the node that applications use, and `docs/coordination.md` is the guide.

pub mod keyspace;
