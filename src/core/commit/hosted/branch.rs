//! The ids of transaction branches, under which resources store prepared work.

use alloc::borrow::ToOwned;
use alloc::string::{String, ToString};
use core::fmt;
use core::str::FromStr;

use super::Slot;
use crate::commit::TxId;
use crate::id::NodeId;

/// The id of one resource's part (branch) of a transaction. It is never reused, also not by another store.
///
/// Its text is `quorate-STORE-RESOURCE-COORDINATOR-NUMBER`: at most 70 ASCII letters, digits and hyphens. `STORE` is a
/// random number that is durable in the directory of the node that calls the resource. The replicas of a coordinator
/// have one such number, and write an `s` before `RESOURCE`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BranchId {
    owner: Owner,
    tx: TxId,
}

/// The store and the resource of a branch. Its text is the common prefix of their ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Owner {
    pub store: u64,
    pub slot: Slot,
    /// Whether the store is replicated.
    pub is_shared: bool,
}

impl Owner {
    pub const fn branch(self, tx: TxId) -> BranchId {
        BranchId { owner: self, tx }
    }

    /// The transaction of the branch `id`, if that belongs to this owner.
    pub(super) fn transaction(self, id: &str) -> Option<TxId> {
        id.parse::<BranchId>().ok().filter(|id| id.owner == self).map(|id| id.tx)
    }
}

impl BranchId {
    /// The transaction.
    #[must_use]
    pub const fn tx(&self) -> TxId {
        self.tx
    }

    /// Whether the replicas of a coordinator share the resource. Another process than the one that has prepared the branch may
    /// then end it.
    #[must_use]
    pub const fn is_shared(&self) -> bool {
        self.owner.is_shared
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mark = if self.is_shared { "s" } else { "" };
        write!(f, "quorate-{:016x}-{mark}{}-", self.store, self.slot.0)
    }
}

impl fmt::Display for BranchId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}-{}", self.owner, self.tx.coordinator.0, self.tx.number)
    }
}

impl FromStr for BranchId {
    type Err = InvalidBranchId;

    fn from_str(text: &str) -> Result<Self, InvalidBranchId> {
        let parse = || {
            let mut parts = text.strip_prefix("quorate-")?.split('-');
            let store = u64::from_str_radix(parts.next()?, 16).ok()?;
            let resource = parts.next()?;
            let slot = Slot(resource.trim_start_matches('s').parse().ok()?);
            let owner = Owner { store, slot, is_shared: resource.starts_with('s') };
            let coordinator = NodeId(parts.next()?.parse().ok()?);
            Some(owner.branch(TxId { coordinator, number: parts.next()?.parse().ok()? }))
        };
        parse().filter(|id| id.to_string() == text).ok_or_else(|| InvalidBranchId(text.to_owned()))
    }
}

/// A text is not a [`BranchId`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidBranchId(String);

impl fmt::Display for InvalidBranchId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} is not a branch id such as quorate-00000000000000a7-1-1-42", self.0)
    }
}

impl core::error::Error for InvalidBranchId {}
