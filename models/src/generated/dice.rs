//! The seeded random choices of the generators.
#![allow(dead_code, reason = "each family uses a part, and may be built alone")]

use std::ops::RangeInclusive;

use quorate_check::simulate::{Rng, to_u32, to_usize};

#[derive(Clone)]
pub(crate) struct Dice(Rng);

impl Dice {
    pub(crate) fn new(seed: u64, purpose: &str) -> Self {
        Self(Rng::new(seed, purpose))
    }

    /// Independent dice.
    pub(crate) fn fork(&mut self) -> Self {
        Self::new(self.seed(), "fork")
    }

    /// A seed for another source of random numbers, such as a test cluster.
    pub(crate) fn seed(&mut self) -> u64 {
        self.below(u64::MAX)
    }

    pub(crate) fn below(&mut self, limit: u64) -> u64 {
        self.0.below(limit)
    }

    pub(crate) fn roll(&mut self, range: RangeInclusive<u32>) -> u32 {
        to_u32(self.0.between((*range.start()).into(), (*range.end()).into()))
    }

    pub(crate) fn one_in(&mut self, cases: u32) -> bool {
        self.roll(1..=cases) == 1
    }

    /// A position in a list that is not empty.
    pub(crate) fn index(&mut self, length: usize) -> usize {
        to_usize(self.below(length as u64))
    }

    pub(crate) fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.index(all.len())].clone()
    }

    pub(crate) fn try_pick<T: Clone>(&mut self, all: &[T]) -> Option<T> {
        self.0.pick(all).cloned()
    }

    /// One of the last `count` elements.
    pub(crate) fn recent<T: Clone>(&mut self, all: &[T], count: usize) -> Option<T> {
        all.rchunks(count).next().map(|last| self.pick(last))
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
