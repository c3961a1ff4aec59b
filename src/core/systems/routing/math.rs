//! Logarithms and exponential decay in fixed-point arithmetic, with 32 fractional bits. We avoid the
//! floating-point functions because their results differ between platforms.
#![allow(clippy::cast_possible_truncation, reason = "each product is shifted back into its range")]

const FRACTION: u64 = (1 << 32) - 1;

/// A table of `log2(1 + i / 256)` in fixed point. Each entry is computed one bit at a time: squaring a number
/// doubles its logarithm, so the next bit is 1 if the square reaches 2.
const LOG2: [u64; 257] = {
    let mut table = [1 << 32; 257];
    let mut i = 0;
    while i < 256 {
        let (mut x, mut log, mut bit) = ((256 + i as u128) << 54, 0, 1 << 31);
        while bit > 0 {
            x = (x * x) >> 62;
            if x >> 63 == 1 {
                (x, log) = (x >> 1, log | bit);
            }
            bit >>= 1;
        }
        table[i] = log;
        i += 1;
    }
    table
};

/// Computes `-log2(uniform / 2^64)` in fixed point, which turns a uniform random number into an exponentially
/// distributed one. The result is above 0, and never increases as `uniform` does.
#[inline]
pub(super) fn negative_log2(uniform: u64) -> u64 {
    let zeros = (uniform | 1).leading_zeros();
    let mantissa = uniform << zeros << 1;
    let (row, between) = ((mantissa >> 56) as usize, (mantissa >> 24) & FRACTION);
    let log = LOG2[row] + (((LOG2[row + 1] - LOG2[row]) * between) >> 32);
    (u64::from(zeros + 1) << 32) - log
}

/// Exponential decay: halves `value` for each whole half-life in `elapsed`, and interpolates linearly for the
/// remainder. `rate` is `u64::MAX / half_life`.
#[inline]
pub(super) fn decay(value: u64, elapsed: u64, rate: u64) -> u64 {
    let half_lives = u128::from(elapsed) * u128::from(rate);
    if half_lives >> 64 >= 64 {
        return 0;
    }
    let value = value >> (half_lives >> 64);
    value - ((u128::from(value) * u128::from(half_lives as u64)) >> 65) as u64
}
