//! Generated runs with a reference: seeded simulations of the machines that no world holds as a whole.
//!
//! A world is small, and has fixed options. A *generator* draws options, requests and faults together from a seed. A *reference* computes
//! each expected result from the inputs, in the plainest way, and calls none of the logic that it judges. Each run then ends its faults,
//! and requires that whatever has begun ends, and that each bounded resource is idle again.
//!
//! Each family has its generators in its own folder `generated/`. This folder has what they share.
//!
//! `cargo verify simulate` runs them beside the simulations of the worlds. A seed repeats a failure, but there is no trace to replay, and
//! `--events` does not change the length of a run.

#[cfg(feature = "generated")]
pub(crate) mod dice;
#[cfg(feature = "generated")]
pub(crate) mod generator;
#[cfg(feature = "generated")]
pub(crate) mod inputs;
#[cfg(any(all(feature = "commit", feature = "generated"), all(feature = "saga", feature = "generated")))]
pub(crate) mod on_raft;

use quorate_check::check::Protocol;

#[cfg(feature = "generated")]
pub use self::inputs::recorded_inputs;

/// The generated runs of each family whose feature is enabled. These protocols have a simulation, and no worlds.
#[must_use]
pub fn protocols() -> Vec<Protocol> {
    Vec::from([
        #[cfg(all(feature = "replicated", feature = "generated"))]
        generator::protocol("replicated-generated", crate::replicated::generated::GENERATORS),
        #[cfg(all(feature = "commit", feature = "generated"))]
        generator::protocol("commit-generated", crate::commit::generated::GENERATORS),
        #[cfg(all(feature = "saga", feature = "generated"))]
        generator::protocol("saga-generated", crate::saga::generated::GENERATORS),
        #[cfg(all(feature = "resilience", feature = "generated"))]
        generator::protocol("resilience-generated", crate::resilience::generated::GENERATORS),
        #[cfg(all(feature = "crdt", feature = "generated"))]
        generator::protocol("crdt-generated", crate::crdt::generated::GENERATORS),
    ])
}
