//! Exact shares, for thresholds and budgets.

use core::fmt;

/// An exact share above 0 and up to 1: `numerator / denominator`. In a file, one half is `[1, 2]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize), serde(into = "(u32, u32)"))]
pub struct Ratio {
    numerator: u32,
    denominator: u32,
}

impl Ratio {
    /// One half.
    pub const HALF: Self = Self { numerator: 1, denominator: 2 };
    /// The whole.
    pub const ALL: Self = Self { numerator: 1, denominator: 1 };

    /// Creates the ratio `numerator / denominator`.
    ///
    /// # Errors
    /// [`RatioError`], if the ratio is not above 0 and up to 1.
    pub const fn new(numerator: u32, denominator: u32) -> Result<Self, RatioError> {
        if numerator == 0 || numerator > denominator {
            return Err(RatioError { numerator, denominator });
        }
        Ok(Self { numerator, denominator })
    }

    /// Whether `part / whole` is at least this ratio. False if `whole` is 0.
    #[must_use]
    #[inline]
    pub const fn is_reached_by(self, part: u32, whole: u32) -> bool {
        // Cross-multiply to compare exactly. The product of two `u32` values cannot overflow a `u64`.
        whole > 0 && part as u64 * self.denominator as u64 >= self.numerator as u64 * whole as u64
    }
}

impl fmt::Display for Ratio {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.numerator, self.denominator)
    }
}

/// A ratio that is not above 0 and up to 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "it is the refused pair")]
pub struct RatioError {
    /// The rejected numerator.
    pub numerator: u32,
    /// The rejected denominator.
    pub denominator: u32,
}

impl fmt::Display for RatioError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{} is not above 0 and up to 1", self.numerator, self.denominator)
    }
}

impl core::error::Error for RatioError {}

impl TryFrom<(u32, u32)> for Ratio {
    type Error = RatioError;

    fn try_from((numerator, denominator): (u32, u32)) -> Result<Self, RatioError> {
        Self::new(numerator, denominator)
    }
}

impl From<Ratio> for (u32, u32) {
    fn from(ratio: Ratio) -> Self {
        (ratio.numerator, ratio.denominator)
    }
}

#[cfg(feature = "serde")]
impl<'de> serde::Deserialize<'de> for Ratio {
    fn deserialize<D: serde::Deserializer<'de>>(source: D) -> Result<Self, D::Error> {
        #[derive(serde::Deserialize)]
        #[serde(rename = "Ratio", expecting = "a numerator and a denominator, such as [1, 2] for one half")]
        struct Pair(u32, u32);

        let Pair(numerator, denominator) = Pair::deserialize(source)?;
        Self::new(numerator, denominator).map_err(serde::de::Error::custom)
    }
}

#[cfg(feature = "arbitrary")]
impl<'a> arbitrary::Arbitrary<'a> for Ratio {
    fn arbitrary(u: &mut arbitrary::Unstructured<'a>) -> arbitrary::Result<Self> {
        let denominator = u.int_in_range(1..=u32::MAX)?;
        Ok(Self { numerator: u.int_in_range(1..=denominator)?, denominator })
    }
}
