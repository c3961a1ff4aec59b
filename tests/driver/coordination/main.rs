//! The family `coordination` on real nodes. `tests/core/systems/coordination` tests its machines.

mod fixture;
mod ids;
mod locks;
mod node;
mod registry;
mod restarts;
