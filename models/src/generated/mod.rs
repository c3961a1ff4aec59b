//! Generated runs with a reference: seeded simulations of the machines that no world holds as a whole.
//!
//! A world is small, and has fixed options. A *generator* draws options, requests and faults together from a seed. A *reference* computes
//! each expected result from the inputs, in the plainest way, and calls none of the logic that it judges. Each run then ends its faults,
//! and requires that whatever has begun ends, and that each bounded resource is idle again.
//!
//! `cargo verify simulate` runs them beside the simulations of the worlds. A seed repeats a failure, but there is no trace to replay, and
//! `--events` does not change the length of a run.

#[cfg(feature = "commit-generated")]
mod commit;
#[cfg(feature = "crdt-generated")]
mod crdt;
#[cfg(feature = "generators")]
mod dice;
#[cfg(feature = "generators")]
mod generator;
#[cfg(feature = "generators")]
mod inputs;
#[cfg(any(feature = "commit-generated", feature = "saga-generated"))]
mod on_raft;
#[cfg(feature = "replicated-generated")]
mod replicated;
#[cfg(feature = "resilience-generated")]
mod resilience;
#[cfg(feature = "saga-generated")]
mod saga;

use quorate_check::check::Protocol;

#[cfg(feature = "generators")]
pub use self::inputs::recorded_inputs;

/// The generated runs of each family whose feature is enabled. These protocols have a simulation, and no worlds.
#[must_use]
pub fn protocols() -> Vec<Protocol> {
    Vec::from([
        #[cfg(feature = "replicated-generated")]
        generator::protocol("replicated-generated", replicated::GENERATORS),
        #[cfg(feature = "commit-generated")]
        generator::protocol("commit-generated", commit::GENERATORS),
        #[cfg(feature = "saga-generated")]
        generator::protocol("saga-generated", saga::GENERATORS),
        #[cfg(feature = "resilience-generated")]
        generator::protocol("resilience-generated", resilience::GENERATORS),
        #[cfg(feature = "crdt-generated")]
        generator::protocol("crdt-generated", crdt::GENERATORS),
    ])
}
