//! The random numbers of a node: SplitMix64 (Steele, Lea and Flood, 2014). They need not be unpredictable.

/// A pseudo-random number generator. Its output depends on the seed and on every value passed to `mix`.
#[derive(Clone, Debug)]
pub(crate) struct Draws(u64);

impl Draws {
    pub(super) const fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// Mixes `value` into the state. Starting from the same state, different values lead to different states,
    /// and so to unrelated output.
    pub(super) const fn mix(&mut self, value: u64) {
        self.0 = self.next_u64() ^ value;
        self.0 = self.next_u64();
    }

    pub(super) const fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let bits = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let bits = (bits ^ (bits >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        bits ^ (bits >> 31)
    }

    pub(super) const fn next_u32(&mut self) -> u32 {
        (self.next_u64() >> u32::BITS) as u32
    }
}
