//! What the specs of this package leave out on purpose.
#![allow(dead_code, unused_imports, unused_macros, reason = "each family uses only some of these")]

use quorate_check::spec::Waiver::{
    self, Admission, FirstStart, FrozenClock, OversizedSteps, Repetition, UnmetPremises,
};

/// These waivers, for a spec that runs only our own code. Verifying symmetry slows a search by a third or more, so only builds with
/// the feature `deep` do that.
macro_rules! own {
    ($($waiver:expr),+) => {
        if cfg!(feature = "deep") { &[$($waiver),+] } else { &[$($waiver),+, Waiver::TrustedSymmetry] }
    };
}

/// Each spec serves several worlds. Clippy allows the core no clock, random number or hashed container, so its steps are pure.
pub(crate) const COMMON: &[Waiver] = own![Repetition, UnmetPremises];

/// For a protocol that reads the clock. Ticks multiply the states, so only the worlds about time have them.
pub(crate) const TIMED: &[Waiver] = own![Repetition, UnmetPremises, FrozenClock];

/// For a protocol in which a step can send several messages to each peer. Some worlds have no room for those steps.
pub(crate) const BURSTY: &[Waiver] = own![Repetition, UnmetPremises, OversizedSteps];

/// A replica of a CRDT sends in bursts. It admits every message, and records the origins only to report a copied directory. That
/// record would multiply the states.
pub(crate) const CRDT: &[Waiver] = own![Repetition, UnmetPremises, OversizedSteps, Admission];

/// Raft reads the clock, and sends in bursts.
pub(crate) const RAFT_WITH_IDENTITY: &[Waiver] = own![Repetition, UnmetPremises, FrozenClock, OversizedSteps];

/// For Raft on disks without a cluster identity. Admission only drops messages, as the network may, and its record of senders would
/// multiply the states. Steps must be safe without it too, and it would hide their bugs after a wrong start.
pub(crate) const ON_RAFT: &[Waiver] = own![Repetition, UnmetPremises, FrozenClock, OversizedSteps, Admission];

/// Nothing says that the code of an application is pure.
pub(crate) const APPLICATION_ON_RAFT: &[Waiver] = &[UnmetPremises, FrozenClock, OversizedSteps, Admission];

/// For worlds that begin once the records of the first start are durable.
pub(crate) const STARTED: &[Waiver] = own![Repetition, UnmetPremises, FirstStart];

/// Implements `Permute` as no change, for types whose worlds claim no symmetry.
macro_rules! without_symmetry {
    ($($name:ty),+) => {$(
        impl quorate::id::Permute for $name {
            fn permute(&mut self, _: &quorate::id::Permutation<'_>) {}
        }
    )+};
}
pub(crate) use without_symmetry;
