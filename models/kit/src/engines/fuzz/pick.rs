//! Draws values that are likely to be meaningful: known ids, nearby numbers, small limits. Sometimes draws an arbitrary
//! value.

use arbitrary::{Arbitrary, Result as Drawn, Unstructured};
use quorate::id::RequestId;

/// The largest value that `limits` picks, and the longest `payload`.
const SMALL_MAX: usize = 6;
/// The highest request id that `request` picks. It is small so that different requests often share an id.
const REQUESTS: u64 = 3;

/// Usually `at`; sometimes a neighbour of it, an end of the range, or an arbitrary number.
///
/// # Errors
/// Only if `u` runs out of bytes.
pub fn near(u: &mut Unstructured<'_>, at: u64) -> Drawn<u64> {
    Ok(match u.int_in_range(0..=31)? {
        0 => 0,
        1 => u64::MAX,
        2 => u64::MAX - 1,
        3 => u.arbitrary()?,
        4..=8 => at.saturating_add(1),
        9..=12 => at.saturating_sub(1),
        13 => u.int_in_range(0..=9)?,
        _ => at,
    })
}

/// Usually one of `known`, sometimes an arbitrary value.
///
/// # Errors
/// Only if `u` runs out of bytes.
pub fn known<'a, T: Copy + Arbitrary<'a>>(u: &mut Unstructured<'a>, known: &[T]) -> Drawn<T> {
    if known.is_empty() || u.ratio(1, 16)? { u.arbitrary() } else { u.choose(known).copied() }
}

/// Usually all of these, sometimes only some of them, in their order; rarely one of them twice.
///
/// # Errors
/// Only if `u` runs out of bytes.
pub fn some<T: Copy>(u: &mut Unstructured<'_>, of: &[T]) -> Drawn<Vec<T>> {
    let which: u8 = match u.int_in_range(0..=3)? {
        0 => u.arbitrary()?,
        _ => u8::MAX,
    };
    let mut some: Vec<T> =
        of.iter().enumerate().filter(|(at, _)| which >> (at % 8) & 1 == 1).map(|(_, one)| *one).collect();
    if u.ratio(1, 32)? {
        some.extend(of.first());
    }
    Ok(some)
}

/// A payload of a few bytes.
///
/// # Errors
/// Only if `u` runs out of bytes.
pub fn payload(u: &mut Unstructured<'_>) -> Drawn<Vec<u8>> {
    Ok(vec![0; u.int_in_range(0..=SMALL_MAX)?])
}

/// Makes most limits small, and leaves the others unchanged.
///
/// # Errors
/// Only if `u` runs out of bytes.
pub fn limits<const N: usize>(u: &mut Unstructured<'_>, limits: [&mut usize; N]) -> Drawn<()> {
    for limit in limits {
        let small = u.int_in_range(0..=SMALL_MAX)?;
        *limit = if small == 0 { *limit } else { small };
    }
    Ok(())
}

/// A request id. Different requests may get the same one.
///
/// # Errors
/// Only if `u` runs out of bytes.
pub fn request(u: &mut Unstructured<'_>) -> Drawn<RequestId> {
    Ok(RequestId(u.int_in_range(0..=REQUESTS)?))
}
