//! The worlds of three-phase commit: the synchronous one that the protocol assumes, in which it is correct, and a
//! realistic one, in which it is not.

use super::spec::{AGREEMENT, ThreePhaseSpec, Timeouts};
use quorate_check::check::{Protocol, by_level};
use quorate_check::world::Limits;

/// Three-phase commit with all of its worlds.
#[must_use]
#[cfg_attr(fuzzing, inline)]
pub fn protocol() -> Protocol {
    let source = "Skeen, Nonblocking Commit Protocols, 1981; Bernstein, Hadzilacos and Goodman 1987, 7.5";
    let late = "no site crashes, no message is lost, one is late";
    Protocol::new("three-phase", source)
        .world("synchronous", "which sites crash, while no message is late", |level| {
            let sites = by_level(level, 3, 3, 4);
            (ThreePhaseSpec::new(sites, Timeouts::Accurate), limits(by_level(level, 2, 3, 3)))
        })
        .counterexample("late-messages", late, AGREEMENT, |level| {
            (ThreePhaseSpec::new(by_level(level, 2, 3, 3), Timeouts::Inaccurate), limits(0))
        })
}

fn limits(crashes: u64) -> Limits {
    Limits { crashes: Some(crashes), duplicates: Some(0), ..Limits::default() }
}
