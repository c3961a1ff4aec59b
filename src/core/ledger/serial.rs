//! Serializes timers. Deserializes ledgers and timers, and rejects values that violate their invariants.

use alloc::vec::Vec;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Ledger, PendingEffect, Timers};
use crate::serial::deserialize_checked;
use crate::time::Time;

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

/// The serialised form of [`Timers`], which is the same for a list and a tree.
#[derive(Serialize, Deserialize)]
#[serde(rename = "Timers")]
struct TimersByName<E> {
    set: Vec<E>,
}

impl<T: Serialize> Serialize for Timers<T> {
    fn serialize<S: Serializer>(&self, sink: S) -> Result<S::Ok, S::Error> {
        TimersByName { set: self.by_name().collect() }.serialize(sink)
    }
}

impl<'de, T: Deserialize<'de> + Copy + Ord> Deserialize<'de> for Timers<T> {
    fn deserialize<D: Deserializer<'de>>(source: D) -> Result<Self, D::Error> {
        let TimersByName::<(T, Time)> { set } = TimersByName::deserialize(source)?;
        if !set.is_sorted_by(|(a, _), (b, _)| a < b) {
            return Err(D::Error::custom(
                "the timers are not in the order of their names, or one is set twice",
            ));
        }
        let mut timers = Self::new();
        set.into_iter().for_each(|(timer, due)| timers.set(timer, due));
        Ok(timers)
    }
}
