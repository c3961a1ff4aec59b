//! A bit set of the numbers 0 to 63, in a single `u64`.

/// A set of numbers below [`CAPACITY`](Self::CAPACITY). Each number that is passed in must be below it too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Bits(u64);

const EVEN_NUMBERS: u64 = 0x5555_5555_5555_5555;

impl Bits {
    pub(super) const CAPACITY: u32 = u64::BITS;
    pub(super) const NONE: Self = Self(0);

    /// The set of `count` consecutive numbers starting at `first`. Numbers above 63 are cut off.
    #[inline]
    pub(super) const fn consecutive(first: u32, count: u32) -> Self {
        Self(!u64::MAX.unbounded_shl(count) << first)
    }

    /// The set of `count` numbers `first`, `first + 2`, and so on. Numbers above 63 are cut off.
    #[inline]
    pub(super) const fn alternating(first: u32, count: u32) -> Self {
        Self(Self::consecutive(first, count.saturating_mul(2)).0 & (EVEN_NUMBERS << first))
    }

    /// Removes the smallest member `n`, and then `n + 2`, `n + 4` and so on, for as long as each is the next
    /// member. Returns `n` and how many members were removed.
    #[inline]
    pub(super) fn pop_alternating(&mut self) -> Option<(u32, u32)> {
        let first = self.into_iter().next()?;
        let count = ((self.0 >> first) ^ EVEN_NUMBERS).trailing_zeros().div_ceil(2);
        *self = self.without(Self::alternating(first, count));
        Some((first, count))
    }

    #[inline]
    pub(super) const fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    #[inline]
    pub(super) const fn len(self) -> u32 {
        self.0.count_ones()
    }

    #[inline]
    pub(super) const fn contains(self, number: u32) -> bool {
        (self.0 >> number) & 1 == 1
    }

    #[inline]
    pub(super) const fn with(self, number: u32, is_member: bool) -> Self {
        Self(if is_member { self.0 | (1 << number) } else { self.0 & !(1 << number) })
    }

    #[inline]
    pub(super) const fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    /// How many members are below `number`.
    #[inline]
    pub(super) const fn rank(self, number: u32) -> usize {
        self.split(number).0.len() as usize
    }

    /// Splits the set into the members below `number`, and the remaining members with `number` subtracted
    /// from each.
    #[inline]
    pub(super) const fn split(self, number: u32) -> (Self, Self) {
        (Self(self.0 & !(u64::MAX << number)), Self(self.0 >> number))
    }
}

impl IntoIterator for Bits {
    type Item = u32;
    type IntoIter = Members;

    #[inline]
    fn into_iter(self) -> Members {
        Members(self.0)
    }
}

/// The members of a set, in ascending order.
pub(super) struct Members(u64);

impl Iterator for Members {
    type Item = u32;

    #[inline]
    fn next(&mut self) -> Option<u32> {
        let lowest = self.0.trailing_zeros();
        self.0 &= self.0.checked_sub(1)?;
        Some(lowest)
    }
}

impl DoubleEndedIterator for Members {
    #[inline]
    fn next_back(&mut self) -> Option<u32> {
        let highest = self.0.checked_ilog2()?;
        self.0 ^= 1 << highest;
        Some(highest)
    }
}
