//! Keeps the transaction numbers of two stores apart, although both have the same node id.
//!
//! An operator may replace a coordinator's lost disk, and start it under its old id. If it used the same
//! numbers again, participants would answer from the tombstones of old transactions, and it would presume an
//! outcome for old transactions that are still in doubt. So each store takes its numbers from a *series*: a
//! range that it picks at random, and never leaves.
//!
//! The series is part of the number, because ids also travel between participants, acceptors and other
//! leaders, which do not know the coordinator's store. Distinct ids keep the transactions atomic. In addition,
//! a participant refuses the prepares of a second series, so that the operator learns of the mistake.

use crate::machine::{Context, Machine};

const LENGTH: u64 = 100_000_000_000_000;
/// The random series are these many from `FIRST_RANDOM` on, so that each number fits into an `i64`.
const RANDOM_COUNT: u32 = 80_000;
const FIRST_RANDOM: u64 = 10_000;
/// The most numbers of a random series that one restart skips, so that restarts cannot use it up.
const MAX_RESERVATION: u64 = 1 << 24;
/// Greater than each series that a store picks.
const ROUND_FACTOR: u64 = 100_000;

/// The default series has all numbers below the random ones. The stores of releases before 0.2 use it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub(super) struct Series(u64);

impl Series {
    pub(super) const fn of(number: u64) -> Self {
        Self(if number < FIRST_RANDOM * LENGTH { 0 } else { number / LENGTH })
    }

    /// The series of a new store. A model check cannot try them all, and gets the default one.
    pub(super) fn pick<M: Machine>(cx: &mut impl Context<M>) -> Self {
        let choice = if cx.can_draw() { cx.choose(RANDOM_COUNT + 1) } else { 0 };
        choice.checked_sub(1).map_or_else(Self::default, |at| Self(FIRST_RANDOM.saturating_add(at.into())))
    }

    /// The number before its first one.
    pub(super) const fn base(self) -> u64 {
        self.0.saturating_mul(LENGTH)
    }

    pub(super) fn last(self) -> u64 {
        self.0.saturating_add(1).max(FIRST_RANDOM).saturating_mul(LENGTH).saturating_sub(1)
    }

    /// How many numbers to reserve, if the configuration asks for `wanted`.
    pub(super) fn reservation(self, wanted: u64) -> u64 {
        if self.0 == 0 { wanted } else { wanted.min(MAX_RESERVATION) }
    }

    /// The round of a Paxos ballot for a leader's `counter`. A leader must be able to exceed any other
    /// leader's round, so here the series is in the low digits.
    pub(super) const fn round(self, counter: u64) -> u64 {
        if self.0 == 0 { counter } else { counter.saturating_mul(ROUND_FACTOR).saturating_add(self.0) }
    }

    /// The inverse of [`round`](Self::round). Each higher counter has a higher round than `round`.
    pub(super) const fn counter(self, round: u64) -> u64 {
        if self.0 == 0 { round } else { round / ROUND_FACTOR }
    }
}
