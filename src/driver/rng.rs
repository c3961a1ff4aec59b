//! Random numbers for jitter and choices. They need not be unpredictable. But two stores must never draw the same id,
//! so callers cannot set the seed.

use std::hash::{BuildHasher, RandomState};

#[derive(Clone, Debug)]
pub(super) struct Rng(oorandom::Rand32);

impl Rng {
    /// Creates a generator with a seed from the operating system, taken from the keys of a standard hasher.
    pub(super) fn new() -> Self {
        Self::seeded(RandomState::new().hash_one(0u8))
    }

    pub(super) fn seeded(seed: u64) -> Self {
        Self(oorandom::Rand32::new(seed))
    }

    /// A random number, uniform over all of `u32`.
    pub(super) fn next_u32(&mut self) -> u32 {
        self.0.rand_u32()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_nodes_draw_differently() {
        assert_ne!(Rng::new().0, Rng::new().0);
    }
}
