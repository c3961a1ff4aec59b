//! What the driver's adapters for sagas and transactions share.
//!
//! | file | concern |
//! |---|---|
//! | `forwarding.rs` | requests reach the leader through any replica |
//! | `health.rs` | the health of a replica |
//! | `yielding.rs` | a leader whose calls keep failing hands over |
//! | `stored.rs` | the records on the disk of a stopped replica |

pub(crate) mod forwarding;
pub(crate) mod health;
pub(crate) mod stored;
#[cfg(any(feature = "commit", feature = "saga"))]
pub(crate) mod yielding;
