//! Generates ledgers and timers from arbitrary bytes, for fuzzing.

use alloc::collections::VecDeque;

use arbitrary::{Arbitrary, Result, Unstructured};

use super::{Ledger, PendingEffect, Time, Timers};

impl<'a, M, T, V, E, N> Arbitrary<'a> for Ledger<M, T, V, E, N>
where
    M: Arbitrary<'a>,
    T: Copy + Ord + Arbitrary<'a>,
    V: Arbitrary<'a>,
    E: Arbitrary<'a>,
    N: Arbitrary<'a>,
{
    fn arbitrary(u: &mut Unstructured<'a>) -> Result<Self> {
        let me = u.arbitrary()?;
        let held: VecDeque<PendingEffect<M, V, E, N>> = u.arbitrary()?;
        // `pending` must start with a record.
        let pending: VecDeque<_> =
            held.into_iter().skip_while(|held| matches!(held, PendingEffect::Output(_))).collect();
        let records = pending.iter().filter(|held| matches!(held, PendingEffect::Record(_))).count();
        let writing = u.int_in_range(0..=records)?;
        Ok(Self { me, pending, records, writing, ready: u.arbitrary()?, timers: u.arbitrary()? })
    }
}

impl<'a, T: Copy + Ord + Arbitrary<'a>> Arbitrary<'a> for Timers<T> {
    fn arbitrary(u: &mut Unstructured<'a>) -> Result<Self> {
        let mut timers = Self::new();
        for set in u.arbitrary_iter::<(T, Time)>()? {
            let (timer, due) = set?;
            timers.set(timer, due);
        }
        Ok(timers)
    }
}
