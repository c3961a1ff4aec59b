//! A random number generator with the same numbers in every run and on every platform.

use oorandom::Rand64;
use siphasher::sip128::{Hasher128, SipHasher13};
use std::hash::Hasher as _;

/// A seeded generator: PCG (O'Neill 2014), whose streams `oorandom` keeps from version to version. Integers only.
#[derive(Clone, Debug)]
pub struct Rng {
    stream: Rand64,
}

impl Rng {
    /// The generator for `seed` and `purpose`. Generators with different seeds or purposes are independent.
    #[must_use]
    pub fn new(seed: u64, purpose: &str) -> Self {
        let mut hasher = SipHasher13::new();
        hasher.write(&seed.to_le_bytes());
        hasher.write(purpose.as_bytes());
        Self { stream: Rand64::new(hasher.finish128().as_u128()) }
    }

    /// A number below `upto`; 0 if `upto` is 0. Uniform except for a bias below `upto / 2^64`.
    pub fn below(&mut self, upto: u64) -> u64 {
        let scaled = (u128::from(self.stream.rand_u64()) * u128::from(upto)) >> 64;
        u64::try_from(scaled).unwrap_or(0)
    }

    /// A number from `least` to `most`, both included; `least` if `least > most`.
    pub fn between(&mut self, least: u64, most: u64) -> u64 {
        least.saturating_add(self.below(most.saturating_sub(least).saturating_add(1)))
    }

    /// A number from `least` to `most`. Each order of magnitude is equally likely.
    pub fn log_uniform(&mut self, least: u64, most: u64) -> u64 {
        let (least, most) = (least.max(1), most.max(1));
        let doublings = self.between(u64::from(least.ilog2()), u64::from(most.ilog2()));
        let floor = 1_u64 << doublings.min(63);
        self.between(floor.max(least), floor.saturating_mul(2).saturating_sub(1).min(most))
    }

    /// True with a probability of `chance` in a thousand.
    pub fn per_mille(&mut self, chance: u32) -> bool {
        // A `chance` of 0, as for a fault that is turned off in this run, consumes no random number.
        chance > 0 && self.below(1000) < u64::from(chance)
    }

    /// A random element of `all`; `None` if it is empty.
    pub fn pick<'a, T>(&mut self, all: &'a [T]) -> Option<&'a T> {
        usize::try_from(self.below(all.len() as u64)).ok().and_then(|at| all.get(at))
    }
}

/// Converts a random number to `usize`, saturating.
#[must_use]
pub fn to_usize(drawn: u64) -> usize {
    usize::try_from(drawn).unwrap_or(usize::MAX)
}

/// Converts a random number to `u32`, saturating, for example to multiply a `Duration` by it.
#[must_use]
pub fn to_u32(drawn: u64) -> u32 {
    u32::try_from(drawn).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_is_pinned() {
        let mut rng = Rng::new(7, "test");
        let drawn: Vec<u64> = (0..4).map(|_| rng.below(1_000_000)).collect();
        assert_eq!(drawn, [868_595, 92_540, 744_045, 657_553]);
    }

    #[test]
    fn draws_stay_in_their_range_and_reach_both_ends() {
        let mut rng = Rng::new(0, "test");
        let drawn: Vec<u64> = (0..1000).map(|_| rng.between(3, 6)).collect();
        assert_eq!((drawn.iter().min(), drawn.iter().max()), (Some(&3), Some(&6)));
        assert_eq!((rng.below(0), rng.below(1), rng.between(9, 2)), (0, 0, 9));
        let drawn: Vec<u64> = (0..10_000).map(|_| rng.log_uniform(5, 80)).collect();
        assert_eq!((drawn.iter().min(), drawn.iter().max()), (Some(&5), Some(&80)));
        assert!(!rng.per_mille(0) && rng.per_mille(1000));
        assert_eq!(rng.pick::<u8>(&[]), None);
    }

    #[test]
    fn purposes_and_seeds_have_streams_of_their_own() {
        let first = |seed, purpose| Rng::new(seed, purpose).below(u64::MAX);
        assert_ne!(first(1, "a"), first(1, "b"));
        assert_ne!(first(1, "a"), first(2, "a"));
    }
}
