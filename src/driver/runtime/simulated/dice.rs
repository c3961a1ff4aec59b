//! The random numbers of a simulation.

use core::ops::RangeInclusive;
use core::time::Duration;
use std::sync::Mutex;

use oorandom::Rand64;
use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::lock;
use crate::internal::nanos;

/// A seeded stream of random numbers. Each purpose, such as scheduling or the network, has its own stream. So
/// leaving one fault out of a run does not shift all the other random choices.
pub(in crate::driver) struct Dice(Mutex<Rand64>);

impl Dice {
    pub(in crate::driver) fn new(seed: u64, purpose: &str) -> Self {
        Self(Mutex::new(Rand64::new(xxh3_128_with_seed(purpose.as_bytes(), seed))))
    }

    pub(in crate::driver) fn any(&self) -> u64 {
        lock(&self.0).rand_u64()
    }

    /// A random number below `bound`, or 0 if `bound` is 0.
    pub(in crate::driver) fn below(&self, bound: u64) -> u64 {
        self.any().checked_rem(bound).unwrap_or(0)
    }

    pub(in crate::driver) fn index(&self, length: usize) -> usize {
        usize::try_from(self.below(length as u64)).unwrap_or(0)
    }

    pub(in crate::driver) fn one_in(&self, count: u64) -> bool {
        self.below(count) == 0
    }

    /// One of `items`, which must not be empty.
    pub(in crate::driver) fn pick<T: Clone>(&self, items: &[T]) -> T {
        items[self.index(items.len())].clone()
    }

    /// A duration for which each order of magnitude in `range` is about equally likely.
    pub(in crate::driver) fn spread(&self, range: RangeInclusive<Duration>) -> Duration {
        let longest = nanos(*range.end());
        let shortest = nanos(*range.start()).max(1);
        let Some(doublings) = (longest / shortest).checked_ilog2() else { return *range.end() };
        let low = shortest << self.below(u64::from(doublings) + 1);
        let high = low.saturating_mul(2).min(longest);
        Duration::from_nanos(low + self.below(high - low))
    }
}
