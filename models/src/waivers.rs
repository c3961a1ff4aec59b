//! What the specs of this package leave out on purpose.

use quorate_check::spec::Waiver::{self, FrozenClock, OversizedSteps, Repetition, UnmetPremises};

/// Each spec serves several worlds. Clippy allows the core no clock, random number or hashed container, so its steps are pure.
pub(crate) const COMMON: &[Waiver] = &[Repetition, UnmetPremises];

/// For a protocol that reads the clock. Ticks multiply the states, so only the worlds about time have them.
#[cfg(feature = "rpc")]
pub(crate) const TIMED: &[Waiver] = &[Repetition, UnmetPremises, FrozenClock];

/// Raft reads the clock too. A step can send to each follower several times, which only the larger worlds have room for.
#[cfg(any(feature = "raft", feature = "saga"))]
pub(crate) const ON_RAFT: &[Waiver] = &[Repetition, UnmetPremises, FrozenClock, OversizedSteps];
