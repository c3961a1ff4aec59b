//! The worlds of Raft, two-phase commit and the circuit breaker that `cargo run` explores. `../main.rs` says
//! why this is a package.
#![allow(
    dead_code,
    unused_imports,
    unreachable_pub,
    reason = "`quorate-models` uses the rest of these modules"
)]
#![allow(unexpected_cfgs, reason = "the modules name features of `quorate-models`")]

#[path = "../../src/commit/mod.rs"]
mod commit;
#[path = "../../src/raft/mod.rs"]
mod raft;
#[path = "../../src/resilience/mod.rs"]
mod resilience;
#[path = "../../src/support"]
mod support {
    pub(crate) mod refinement;
    pub(crate) mod waivers;
}

use quorate_check::check::Protocol;

use resilience::breaker::{self, worlds::uncrashed};

/// The protocols, each with its worlds. `models/tests/first.rs` reads the names in this source, and compares
/// them with the registry.
#[must_use]
pub fn protocols() -> [Protocol; 3] {
    let protocol = |name| Protocol::new(name, "see `cargo verify list`");
    [
        protocol("raft")
            .world("all-faults", "a write; a crash, lost and repeated messages", raft::worlds::all_faults)
            .world("one-term", "an election of three; a crash, lost messages", raft::worlds::one_term),
        protocol("commit")
            .world("one-phase", "one participant; crashes, repeated messages", commit::worlds::one_phase)
            .world("cancels", "two participants; a crash, lost messages", commit::worlds::cancels),
        protocol("breaker").world("window", "failed and late calls", uncrashed(breaker::worlds::window)),
    ]
}
