//! The worlds of sagas and CRDTs that `cargo run` explores. `../main.rs` says why this is a package.
#![allow(
    dead_code,
    unused_imports,
    unreachable_pub,
    reason = "`quorate-models` uses the rest of these modules"
)]
#![allow(unexpected_cfgs, reason = "the modules name features of `quorate-models`")]

#[path = "../../src/crdt/mod.rs"]
mod crdt;
#[path = "../../src/saga/mod.rs"]
mod saga;
#[path = "../../src/support"]
mod support {
    pub(crate) mod waivers;
}

use quorate_check::check::Protocol;

/// The protocols, each with its worlds. `models/tests/first.rs` reads the names in this source, and compares
/// them with the registry.
#[must_use]
pub fn protocols() -> [Protocol; 2] {
    let protocol = |name| Protocol::new(name, "see `cargo verify list`");
    [
        protocol("saga")
            .world("executors", "remote steps; a crash, lost and late calls", saga::worlds::executors)
            .world("results", "a workflow; a crash, failed steps", saga::workflow::worlds::results),
        protocol("crdt")
            .world("all-faults", "a change; a crash, lost and repeated messages", crdt::worlds::all_faults)
            .world("patches", "two concurrent changes; lost messages", crdt::worlds::patches),
    ]
}
