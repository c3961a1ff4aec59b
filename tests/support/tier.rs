//! How much a randomised test does. The feature `deep`, which `cargo test-deep` enables, runs every case. See CONTRIBUTING.md.
#![allow(dead_code, reason = "each test binary uses a part")]

use std::ops::Range;

/// Whether every case runs. Only then can a test assert that its cases have reached something rare.
pub(crate) const IS_DEEP: bool = cfg!(feature = "deep");

/// One in this many cases runs.
const DIVISOR: u32 = if IS_DEEP { 1 } else { 20 };

/// How many of `all` random cases run: at least one.
pub(crate) const fn cases(all: u32) -> u32 {
    all.div_ceil(DIVISOR)
}

/// Which of `all` seeds run: at least the first.
pub(crate) fn seeds(all: Range<u64>) -> Range<u64> {
    let count = (all.end - all.start).div_ceil(DIVISOR.into());
    all.start..all.start + count
}
