//! The family `coordination` on real nodes. `tests/core/coordination` tests its machines.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "tests of the driver use threads and clocks"
)]

mod fixture;
mod ids;
mod locks;
mod node;
mod registry;
mod restarts;
