//! The source of a node's random numbers: fixed, scripted or seeded, and so the same in every run.

use alloc::collections::VecDeque;

/// Where the choices and the jitter of a node come from.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Random {
    /// The same number every time. With 0, each choice is the first one, and each timer has its shortest delay.
    Fixed(u32),
    /// These numbers, then 0.
    Script(VecDeque<u32>),
    /// Pseudo-random numbers. The value is the state of the generator; start with any seed.
    Seeded(u32),
}

impl Random {
    /// The next number, uniform over all of `u32` if seeded.
    pub fn draw(&mut self) -> u32 {
        match self {
            Self::Fixed(number) => *number,
            Self::Script(numbers) => numbers.pop_front().unwrap_or(0),
            Self::Seeded(state) => {
                *state = state.wrapping_add(0x9E37_79B9);
                let mix = |mixed: u32, factor| (mixed ^ (mixed >> 15)).wrapping_mul(factor);
                let mixed = [0x85EB_CA6B, 0xC2B2_AE35, 0x27D4_EB2F].into_iter().fold(*state, mix);
                mixed ^ (mixed >> 16)
            }
        }
    }

    /// Derives the random numbers for a new node. A seeded source gives the node a new seed, and the other
    /// kinds are copied.
    pub(super) fn fork(&mut self) -> Self {
        match self {
            Self::Seeded(_) => Self::Seeded(self.draw()),
            same => same.clone(),
        }
    }
}
