//! The retry budget.

use crate::resilience::Ratio;

/// A retry budget: limits retries and hedges to a share of the first attempts, so that they cannot multiply the load
/// on a failing service (a retry storm).
///
/// In any span of time, the retries are at most `burst` plus `share` of the first attempts. The arithmetic is exact.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(deny_unknown_fields))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub struct Budget {
    share: Ratio,
    burst: u32,
    /// The used part of the budget, scaled to stay an integer: a retry adds the denominator of `share`, and a
    /// first attempt subtracts the numerator.
    #[cfg_attr(feature = "serde", serde(default))]
    spent: u64,
}

impl Budget {
    /// Creates a full budget, which saves up to `burst` retries. With 0, it allows none.
    #[must_use]
    pub const fn new(share: Ratio, burst: u32) -> Self {
        Self { share, burst, spent: 0 }
    }

    /// The retries for each first attempt.
    #[must_use]
    pub const fn share(&self) -> Ratio {
        self.share
    }

    /// Counts a first attempt.
    pub fn deposit(&mut self) {
        let (numerator, _) = self.share.into();
        self.spent = self.spent.saturating_sub(u64::from(numerator));
    }

    /// Pays for a retry. Returns `false`, and changes nothing, if none is available.
    pub fn withdraw(&mut self) -> bool {
        let available = self.available() > 0;
        if available {
            self.spent += self.price();
        }
        available
    }

    /// How many retries are available.
    #[must_use]
    pub fn available(&self) -> u32 {
        self.burst.saturating_sub(u32::try_from(self.spent.div_ceil(self.price())).unwrap_or(u32::MAX))
    }

    fn price(&self) -> u64 {
        let (_, denominator) = self.share.into();
        u64::from(denominator)
    }
}
