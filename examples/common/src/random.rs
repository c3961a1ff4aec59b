//! Random choices from a seed, for simulated clients and faults.

use std::hash::{BuildHasher, RandomState};

use oorandom::Rand64;

/// A source of random choices.
#[derive(Clone, Debug)]
pub struct Random(Rand64);

impl Random {
    /// The same seed gives the same choices.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self(Rand64::new(seed.into()))
    }

    /// A source with another seed at each call.
    #[must_use]
    pub fn unseeded() -> Self {
        Self::new(RandomState::new().hash_one(()))
    }

    /// Any number.
    pub fn number(&mut self) -> u64 {
        self.0.rand_u64()
    }

    /// A number below `upto`; 0 if that is 0.
    pub fn below(&mut self, upto: u64) -> u64 {
        self.0.rand_range(0..upto.max(1))
    }

    /// True once in `count` calls, on average.
    pub fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    /// True with this probability in percent.
    pub fn percent(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    /// One of `items`, which must not be empty.
    pub fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[usize::try_from(self.below(items.len() as u64)).unwrap_or(0)]
    }
}
