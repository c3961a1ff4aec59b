//! Serializes timers. Deserializes ledgers and timers, and rejects values that violate their invariants.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Ledger, Output, PendingEffect, Timers};
use crate::id::NodeId;
use crate::time::Time;

/// The serialised fields of a [`Ledger`].
#[derive(Deserialize)]
#[serde(rename = "Ledger")]
struct LedgerFields<M, S, V, E, N> {
    me: NodeId,
    pending: VecDeque<PendingEffect<M, V, E, N>>,
    writing: usize,
    ready: VecDeque<Output<M, N>>,
    timers: S,
}

impl<'de, M, T, V, E, N> Deserialize<'de> for Ledger<M, T, V, E, N>
where
    M: Deserialize<'de>,
    T: Deserialize<'de> + Copy + Ord,
    V: Deserialize<'de>,
    E: Deserialize<'de>,
    N: Deserialize<'de>,
{
    fn deserialize<D: Deserializer<'de>>(source: D) -> Result<Self, D::Error> {
        let LedgerFields { me, pending, writing, ready, timers } =
            LedgerFields::<M, Timers<T>, V, E, N>::deserialize(source)?;
        if matches!(pending.front(), Some(PendingEffect::Output(_))) {
            return Err(D::Error::custom("an output is pending without a record before it"));
        }
        let records = pending.iter().filter(|held| matches!(held, PendingEffect::Record(_))).count();
        if writing > records {
            return Err(D::Error::custom("more records are being written than there are"));
        }
        Ok(Self { me, pending, records, writing, ready, timers })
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
