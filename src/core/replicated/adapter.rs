//! What only the driver's adapter for services uses.
//!
//! | file | concern |
//! |---|---|
//! | `stopping.rs` | a leader hands over before it stops |
//! | `sharing.rs`, `allowance.rs` | the groups of one host share time, memory and the disk |
//! | `parcel.rs` | the groups of one host share messages |

pub(crate) mod allowance;
pub(crate) mod parcel;
pub(crate) mod sharing;
pub(crate) mod stopping;
