//! Counters. Each actor has one entry with the running total of its own additions, and the counter's value is
//! the sum of the entries.

use alloc::collections::BTreeMap;

use super::kernel::Part;
use super::store::{Entries, dot_store, forward_to_store};
use super::{Change, DotStore, Refusal};
use crate::clock::CausalContext;
use crate::id::NodeId;

macro_rules! counter {
    ($(#[$meta:meta])* $name:ident, $number:ty, $sum:ty) => {
        dot_store! {
            $(#[$meta])*
            pub $name<>(Entries<$number>)
        }

        impl $name {
            /// The sum of all that was added.
            #[must_use]
            pub fn value(&self) -> $sum {
                self.0.values().map(|total| <$sum>::from(*total)).sum()
            }
        }

        impl DotStore for $name {
            type Op = $number;

            fn has_counter() -> bool {
                true
            }

            #[inline]
            fn apply(&mut self, by: $number, change: &mut Change<'_>) -> Result<Self, Refusal> {
                if by == 0 {
                    return Ok(Self::default());
                }
                let add = |own: Option<&$number>| own.map_or(Some(by), |total| total.checked_add(by));
                self.0.update_own(change, |own| add(own).ok_or(Refusal::Overflow)).map(Self)
            }

            fn sum_entries(&mut self, ended: &CausalContext) {
                self.0.sum(ended, |total, more| total.checked_add(*more));
            }

            forward_to_store!(Part::Counter | Part::ReturningCounter);
        }
    };
}

counter! {
    /// A grow-only counter (G-counter). The operation is the number to add.
    ///
    /// | concurrently | result |
    /// |---|---|
    /// | two additions | both count |
    ///
    /// To remove counters from a map, use a [`RecordMap`](super::RecordMap).
    GCounter, u64, u128
}
counter! {
    /// A counter that goes up and down (PN-counter). The operation is the number to add, which may be negative.
    ///
    /// | concurrently | result |
    /// |---|---|
    /// | two additions | both count |
    ///
    /// To remove counters from a map, use a [`RecordMap`](super::RecordMap).
    PnCounter, i64, i128
}

/// An operation on a [`BoundedCounter`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[allow(clippy::exhaustive_enums, reason = "the operations of the literature")]
pub enum BoundedOp {
    /// Adds to the counter. This gives the node the right to subtract as much.
    Add(u64),
    /// Subtracts from the counter. Refused if the node has too few rights.
    Subtract(u64),
    /// Gives rights to another node. Refused if the node has too few.
    Transfer {
        /// The other node.
        to: NodeId,
        /// How much the other node may subtract.
        amount: u64,
    },
}

/// The running totals of one actor in a bounded counter: what it has added, subtracted, and transferred to
/// each node.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub(super) struct Account {
    added: u64,
    subtracted: u64,
    given: BTreeMap<NodeId, u64>,
}

impl Account {
    fn checked_add(&self, other: &Self) -> Option<Self> {
        let mut given = self.given.clone();
        for (to, amount) in &other.given {
            let total = given.entry(*to).or_default();
            *total = total.checked_add(*amount)?;
        }
        let added = self.added.checked_add(other.added)?;
        Some(Self { added, subtracted: self.subtracted.checked_add(other.subtracted)?, given })
    }
}

dot_store! {
    /// A counter that never falls below zero, without coordination (bounded counter): for stock and quotas.
    ///
    /// A node may subtract what it has added, and what other nodes [gave](BoundedOp::Transfer) to it. Source: Balegas et al.,
    /// "Extending eventually consistent cloud databases for enforcing numeric invariants" (2015).
    ///
    /// | concurrently | result |
    /// |---|---|
    /// | all operations | all count |
    ///
    /// **A node that is restored from a backup may use its rights twice**, and the counter can then fall below zero. Its
    /// [`value`](Self::value) is then 0.
    pub BoundedCounter<>(Entries<Account>)
}

impl BoundedCounter {
    /// The value of the counter.
    #[must_use]
    pub fn value(&self) -> u128 {
        let sum = |part: fn(&Account) -> u64| {
            self.0.values().map(|account| u128::from(part(account))).sum::<u128>()
        };
        sum(|account| account.added).saturating_sub(sum(|account| account.subtracted))
    }

    /// How much `node` may subtract.
    #[must_use]
    pub fn rights(&self, node: NodeId) -> u128 {
        let (mut gained, mut used) = (0u128, 0u128);
        for (dot, account) in self.0.iter() {
            gained += account.given.get(&node).map_or(0, |amount| u128::from(*amount));
            if dot.actor.node == node {
                gained += u128::from(account.added);
                used += u128::from(account.subtracted);
                used += account.given.values().map(|amount| u128::from(*amount)).sum::<u128>();
            }
        }
        gained.saturating_sub(used)
    }
}

impl DotStore for BoundedCounter {
    type Op = BoundedOp;

    fn has_counter() -> bool {
        true
    }

    fn apply(&mut self, op: BoundedOp, change: &mut Change<'_>) -> Result<Self, Refusal> {
        let (by, is_free) = match op {
            BoundedOp::Add(by) => (by, true),
            BoundedOp::Subtract(by) | BoundedOp::Transfer { amount: by, .. } => (by, false),
        };
        if by == 0 {
            return Ok(Self::default());
        }
        if !is_free && u128::from(by) > self.rights(change.actor().node) {
            return Err(Refusal::InsufficientRights);
        }
        let update = |own: Option<&Account>| {
            let mut account = own.cloned().unwrap_or_default();
            let total = match op {
                BoundedOp::Add(_) => &mut account.added,
                BoundedOp::Subtract(_) => &mut account.subtracted,
                BoundedOp::Transfer { to, .. } => account.given.entry(to).or_default(),
            };
            *total = total.checked_add(by).ok_or(Refusal::Overflow)?;
            Ok(account)
        };
        self.0.update_own(change, update).map(Self)
    }

    fn sum_entries(&mut self, ended: &CausalContext) {
        self.0.sum(ended, Account::checked_add);
    }

    forward_to_store!(Part::Counter | Part::ReturningCounter);
}
