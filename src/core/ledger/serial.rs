//! Deserializes ledgers and timers, and rejects values that violate their invariants.

use super::{Ledger, PendingEffect, Timers};
use crate::serial::deserialize_checked;

deserialize_checked!(
    Ledger<M, T: Copy + Ord, V, E, N> { me, pending, writing, ready, timers }
    |ledger| ledger.check()
);

impl<M, T, V, E, N> Ledger<M, T, V, E, N> {
    fn check(&self) -> Result<(), &'static str> {
        if matches!(self.pending.front(), Some(PendingEffect::Output(_))) {
            return Err("an output is pending without a record before it");
        }
        let records = self.pending.iter().filter(|held| matches!(held, PendingEffect::Record(_))).count();
        if self.writing > records { Err("more records are being written than there are") } else { Ok(()) }
    }
}

deserialize_checked!(
    Timers<T: Copy + Ord> { set }
    |timers| timers.check()
);

impl<T: Ord> Timers<T> {
    fn check(&self) -> Result<(), &'static str> {
        let ascending = self.set.is_sorted_by(|(a, _), (b, _)| a < b);
        if ascending {
            Ok(())
        } else {
            Err("the timers are not in the order of their names, or one is set twice")
        }
    }
}
