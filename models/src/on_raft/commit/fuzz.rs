//! Fuzzing of machines on a Raft group: a coordinator with its participants, a rolling upgrade, and a workflow engine.

#[cfg(feature = "saga")]
mod gateway;
mod health;
#[cfg(feature = "saga")]
mod sagas;

use quorate_check::check::Level;
use quorate_check::fuzz::{Outcome, Target, one_of, world_from_bytes};
use quorate_check::world::Limits;

use super::{CommitOnRaftSpec, levels, shared};

pub use super::shared::questions::questions;
#[cfg(feature = "saga")]
pub use gateway::gateway;
pub use health::health;
#[cfg(feature = "saga")]
pub use sagas::sagas;

/// The fuzz targets of this module.
#[must_use]
#[inline]
pub fn targets() -> &'static [Target] {
    &[
        #[cfg(feature = "saga")]
        ("on_raft_gateway", gateway),
        ("on_raft_health", health),
        ("on_raft_questions", questions),
        #[cfg(feature = "saga")]
        ("on_raft_sagas", sagas),
        ("on_raft_shared", shared),
        ("on_raft_world", world),
    ]
}

/// Walks through a world of transactions, or of a rolling upgrade. The first byte selects it.
///
/// # Errors
/// The violated property, with a short trace.
#[inline]
pub fn world(bytes: &[u8]) -> Outcome {
    one_of(bytes, &[transactions, upgrade])
}

/// Walks through a world of replicas that share their resources. The first byte selects it.
///
/// # Errors
/// The violated property, with a short trace.
#[inline]
pub fn shared(bytes: &[u8]) -> Outcome {
    let worlds = [shared::deposed, shared::reelected, shared::places];
    world_from_bytes(bytes, Limits::faults(0, 0, 0), |u| Ok(u.choose(&worlds)?(Level::Deep).0))
}

/// The first bytes configure replicas and participants; the others select actions.
#[inline]
fn transactions(bytes: &[u8]) -> Outcome {
    let unbounded = (u64::MAX, u64::MAX);
    world_from_bytes(bytes, Limits::faults(24, 4, 4), |u| {
        let replicas = u.int_in_range(1..=3)?;
        let participants = u.int_in_range(1..=2)?;
        let mut spec = CommitOnRaftSpec::new(replicas, participants, unbounded, u.arbitrary()?);
        spec.transactions = 3;
        Ok(if u.arbitrary()? { spec.in_order() } else { spec })
    })
}

#[inline]
fn upgrade(bytes: &[u8]) -> Outcome {
    let (spec, _) = levels::world(Level::Deep);
    world_from_bytes(bytes, Limits::faults(8, 2, 2), |_| Ok(spec))
}
