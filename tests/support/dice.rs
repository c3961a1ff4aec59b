//! Seeded random choices for the generators of tests.
#![allow(dead_code, reason = "each test binary uses a part")]

use std::ops::RangeInclusive;

pub(crate) struct Dice(oorandom::Rand32);

impl Dice {
    /// Prints the seed, so that a failing test shows it.
    pub(crate) fn new(seed: u64) -> Self {
        println!("seed {seed}");
        Self(oorandom::Rand32::new(seed))
    }

    pub(crate) fn roll(&mut self, range: RangeInclusive<u32>) -> u32 {
        self.0.rand_range(*range.start()..range.end() + 1)
    }

    pub(crate) fn one_in(&mut self, cases: u32) -> bool {
        self.roll(1..=cases) == 1
    }

    /// A position in a list that is not empty.
    pub(crate) fn index(&mut self, length: usize) -> usize {
        self.0.rand_u32() as usize % length
    }

    pub(crate) fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.index(all.len())].clone()
    }

    pub(crate) fn try_pick<T: Clone>(&mut self, all: &[T]) -> Option<T> {
        (!all.is_empty()).then(|| self.pick(all))
    }

    pub(crate) fn shuffle<T>(&mut self, all: &mut [T]) {
        for last in 1..all.len() {
            all.swap(last, self.index(last + 1));
        }
    }

    /// Removes any element.
    pub(crate) fn take<T>(&mut self, all: &mut Vec<T>) -> Option<T> {
        (!all.is_empty()).then(|| all.remove(self.index(all.len())))
    }

    /// At least one of the elements, in any order.
    pub(crate) fn some_of<T: Copy>(&mut self, all: &[T]) -> Vec<T> {
        let mut rest = all.to_vec();
        (0..=self.index(all.len())).filter_map(|_| self.take(&mut rest)).collect()
    }
}

/// Runs `test` once for each of the first seeds. The output of a failed test ends with its seed.
pub(crate) fn for_seeds(count: u32, test: &mut dyn FnMut(&mut Dice)) {
    for seed in 0..count {
        test(&mut Dice::new(seed.into()));
    }
}
