//! Random numbers for jitter, random choices and ids. They need not be cryptographically secure. But two
//! stores must never generate the same id, so users cannot set the seed; only a simulation does.

use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::LazyLock;

/// A random number. It comes from the standard library's hash keys, which the operating system seeds.
pub(crate) fn random() -> u64 {
    if_simulated!(|process| process.host.entropy.any());
    RandomState::new().hash_one(0u8)
}

/// Hashes `value` with a random key that is fixed for this process, so that outsiders cannot predict the
/// result.
pub(crate) fn secret_hash(value: impl Hash) -> u64 {
    static KEY: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    if_simulated!(|process| xxhash_rust::xxh3::Xxh3Builder::new()
        .with_seed(process.world.settings.seed)
        .hash_one(value));
    KEY.hash_one(value)
}

#[derive(Clone, Debug)]
pub(crate) struct Rng(oorandom::Rand32);

impl Rng {
    /// Creates a generator with a [`random`] seed.
    pub(crate) fn new() -> Self {
        Self::seeded(random())
    }

    pub(crate) fn seeded(seed: u64) -> Self {
        Self(oorandom::Rand32::new(seed))
    }

    /// A random number, uniform over all of `u32`.
    pub(crate) fn next_u32(&mut self) -> u32 {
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
