//! What the specs of this package leave out on purpose.
#![allow(dead_code, unused_imports, unused_macros, reason = "each family uses only some of these")]

use quorate_check::spec::Waiver::{
    self, Admission, BoundedFairness, DiskFaults, EndingRequests, FirstStart, FrozenClock, OlderPeers,
    OversizedSteps, Repetition, UnmetPremises, WholeStarts,
};

/// These waivers, and those that all our specs have:
/// - Each spec serves several worlds, so a single world need not meet every premise.
/// - Our protocols count terms, attempts or transactions, so a finite world must bound its requests and some fair actions.
///   Simulations check that they recover without those bounds.
/// - Older peers and failing disks have their own worlds, generators and tests.
/// - A start repeats the notices of what it has recovered. If a crash cuts them short, the next start has the same disk, and
///   repeats them all. `tests/restarts.rs` checks that for commit and CRDTs.
macro_rules! shared {
    ($($waiver:expr),*) => {
        &[UnmetPremises, BoundedFairness, EndingRequests, OlderPeers, DiskFaults, WholeStarts, $($waiver),*]
    };
}

/// As `shared`, for a spec that runs only our own code. Clippy allows the core no clock, random number or hashed container, so its
/// steps are pure. Verifying symmetry slows a search by a third or more, so only builds with the feature `deep` do that.
macro_rules! own {
    ($($waiver:expr),*) => {
        if cfg!(feature = "deep") {
            shared![Repetition $(, $waiver)*]
        } else {
            shared![Repetition, Waiver::TrustedSymmetry $(, $waiver)*]
        }
    };
}

pub(crate) const COMMON: &[Waiver] = own![];

/// For a protocol that reads the clock. Ticks multiply the states, so only the worlds about time have them.
pub(crate) const TIMED: &[Waiver] = own![FrozenClock];

/// For a protocol in which a step can send several messages to each peer. Some worlds have no room for those steps.
pub(crate) const BURSTY: &[Waiver] = own![OversizedSteps];

/// A replica of a CRDT sends in bursts. It admits every message, and records the origins only to report a copied directory. That
/// record would multiply the states.
pub(crate) const CRDT: &[Waiver] = own![OversizedSteps, Admission];

/// Raft reads the clock, and sends in bursts.
pub(crate) const RAFT_WITH_IDENTITY: &[Waiver] = own![FrozenClock, OversizedSteps];

/// For Raft on disks without a cluster identity. Admission only drops messages, as the network may, and its record of senders would
/// multiply the states. Steps must be safe without it too, and it would hide their bugs after a wrong start.
pub(crate) const ON_RAFT: &[Waiver] = own![FrozenClock, OversizedSteps, Admission];

/// As `ON_RAFT`. With three nodes, the limit on messages in flight ends the prologue early, and the search starts from there.
pub(crate) const REPLICATED: &[Waiver] = own![FrozenClock, OversizedSteps, Admission, Waiver::BoundedStart];

/// Nothing says that the code of an application is pure.
pub(crate) const APPLICATION_ON_RAFT: &[Waiver] = shared![FrozenClock, OversizedSteps, Admission];

/// For worlds that begin once the records of the first start are durable.
pub(crate) const STARTED: &[Waiver] = own![FirstStart];

/// Both `BURSTY` and `STARTED`.
pub(crate) const BURSTY_STARTED: &[Waiver] = own![OversizedSteps, FirstStart];

/// Implements `Permute` as no change, for types whose worlds claim no symmetry.
macro_rules! without_symmetry {
    ($($name:ty),+) => {$(
        impl quorate::id::Permute for $name {
            fn permute(&mut self, _: &quorate::id::Permutation<'_>) {}
        }
    )+};
}
pub(crate) use without_symmetry;
