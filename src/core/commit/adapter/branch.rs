//! The ids of transaction branches, under which resources store prepared work.

use alloc::borrow::ToOwned;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use core::cmp::Ordering;
use core::fmt;
use core::hash::{Hash, Hasher};
use core::panic::RefUnwindSafe;
use core::str::FromStr;

use super::Slot;
use crate::commit::TxId;
use crate::id::NodeId;

/// The id of one resource's part (branch) of a transaction. It is never reused, also not by another store.
///
/// Its text is `quorate-STORE-RESOURCE-COORDINATOR-NUMBER`: at most 70 ASCII letters, digits and hyphens. `STORE` is a
/// random number that is durable in the directory of the node that calls the resource. The replicas of a coordinator
/// have one such number, and write an `s` before `RESOURCE`.
///
/// The id that a resource receives also carries its [receipt](Self::add_receipt), and so do its clones. The text lacks the receipt, so
/// a resource that wraps another one should pass on the id itself. Comparisons ignore the receipt.
#[derive(Clone)]
pub struct BranchId {
    owner: Owner,
    tx: TxId,
    carrier: Option<Arc<dyn ReceiptCarrier>>,
}

/// Carries receipts between the driver and one call of a resource.
pub trait ReceiptCarrier: Send + Sync + RefUnwindSafe {
    fn add(&self, line: &str);
    /// The receipt lines that the resource added when it prepared this branch.
    fn stored(&self) -> &str;
}

/// The store and the resource that a branch belongs to. Its `Display` form is the common prefix of their
/// branch ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Owner {
    pub store: u64,
    pub slot: Slot,
    /// Whether the store is replicated.
    pub is_shared: bool,
}

impl Owner {
    pub const fn branch(self, tx: TxId) -> BranchId {
        BranchId { owner: self, tx, carrier: None }
    }

    /// The branch id to pass to one call of the resource. `carrier` lets that call add or read receipts.
    pub fn branch_with(self, tx: TxId, carrier: Arc<dyn ReceiptCarrier>) -> BranchId {
        BranchId { owner: self, tx, carrier: Some(carrier) }
    }

    /// Parses `id`, and returns it if it is a branch of another store.
    pub(super) fn foreign(self, id: &str) -> Option<BranchId> {
        id.parse::<BranchId>().ok().filter(|id| id.owner.store != self.store)
    }

    /// Parses `id`, and returns its transaction if the branch belongs to this store and resource.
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

    /// In `prepare`: adds a *receipt* to this branch, a line of text that is stored with its yes vote.
    ///
    /// A commit that finds no branch may be a repetition. But the branch may also be lost, or the call may have reached another server.
    /// A receipt holds what tells these cases apart, such as the server's identity and its own id of the transaction.
    ///
    /// Resources that wrap each other share the id, so begin the line with a word of your own. More than 4 KiB in all fail the prepare.
    /// An id that was parsed from text ignores this call.
    pub fn add_receipt(&self, line: &str) {
        if let Some(carrier) = &self.carrier {
            carrier.add(line);
        }
    }

    /// In `commit` and `abort`: the [receipts](Self::add_receipt) of this branch, also after a restart or a change of the leader.
    ///
    /// A branch without a yes vote has none. A replicated coordinator stores them only from level 1 on.
    pub fn receipts(&self) -> impl Iterator<Item = &str> {
        self.carrier.iter().flat_map(|carrier| carrier.stored().lines())
    }
}

impl PartialEq for BranchId {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for BranchId {}

impl PartialOrd for BranchId {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for BranchId {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.owner, self.tx).cmp(&(other.owner, other.tx))
    }
}

impl Hash for BranchId {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.owner, self.tx).hash(state);
    }
}

impl fmt::Debug for BranchId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BranchId").field("owner", &self.owner).field("tx", &self.tx).finish()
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
