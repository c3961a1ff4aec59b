//! Seeded random choices, for generators whose next move depends on the state.
#![allow(dead_code, reason = "each test binary uses a part")]

use oorandom::Rand32;

pub(crate) struct Choices(Rand32);

impl Choices {
    /// Prints the seed, so that a failing test shows it.
    pub(crate) fn new(seed: u64) -> Self {
        println!("seed {seed}");
        Self(Rand32::new(seed))
    }

    pub(crate) fn below(&mut self, bound: usize) -> usize {
        self.0.rand_u32() as usize % bound
    }

    pub(crate) fn one_in(&mut self, cases: usize) -> bool {
        self.below(cases) == 0
    }

    pub(crate) fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())].clone()
    }

    pub(crate) fn try_pick<T: Clone>(&mut self, items: &[T]) -> Option<T> {
        (!items.is_empty()).then(|| self.pick(items))
    }

    pub(crate) fn shuffle<T>(&mut self, items: &mut [T]) {
        for last in 1..items.len() {
            items.swap(last, self.below(last + 1));
        }
    }
}
