//! The identity record says which node of which cluster a disk belongs to. Recovery checks it, because a node
//! that was started on another node's disk would otherwise take that node's votes and log for its own.

use alloc::collections::VecDeque;

use super::{DurableState, Image, ImageLog, Record, RecoverError};
use crate::id::{CellId, ClusterId, LogId, NodeId};
use crate::machine::{Context, Machine};

/// The cell of the [`Identity`].
pub const IDENTITY: CellId = CellId(0);

/// The owner of durable state. Always the first record that a node writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
#[allow(clippy::exhaustive_structs, reason = "its bytes are versioned on disk")]
pub struct Identity {
    /// The cluster.
    pub cluster: ClusterId,
    /// The node.
    pub node: NodeId,
}

impl Identity {
    /// Persists this identity, unless `persisted` is already set, and then sets it. `cell` wraps the identity
    /// in the machine's cell type. A machine calls this at the beginning of each step, so that the identity
    /// precedes all other records.
    #[inline]
    pub fn persist<M: Machine>(
        self,
        persisted: &mut bool,
        cell: impl FnOnce(Self) -> M::Cell,
        cx: &mut impl Context<M>,
    ) {
        if !core::mem::replace(persisted, true) {
            cx.persist(Record::Put { cell: IDENTITY, value: cell(self) });
        }
    }

    /// Whether `stored` belongs to this node; false if nothing is stored. `found` is the stored identity. `cells` are
    /// the other cells that the node writes, besides the log 0.
    ///
    /// # Errors
    /// [`RecoverError::Foreign`] if the records belong to another node, [`RecoverError::Missing`] if there are records
    /// without an identity, and errors of the store.
    pub fn recover<V, E>(
        self,
        found: Option<Self>,
        stored: &(impl DurableState<V, E> + ?Sized),
        cells: &[CellId],
    ) -> Result<bool, RecoverError> {
        if let Some(found) = found {
            return if found == self { Ok(true) } else { Err(RecoverError::Foreign { found }) };
        }
        let mut orphaned = false;
        for cell in cells {
            orphaned |= stored.cell(*cell)?.is_some();
        }
        stored.entries(LogId(0), 0, &mut |_, _| {
            orphaned = true;
            false
        })?;
        if orphaned { Err(RecoverError::Missing(IDENTITY)) } else { Ok(false) }
    }
}

/// Durable state that records which node owns it, whatever its machine stores. A [node](crate::node) checks the owner before it
/// recovers, and records itself as the owner before its first write.
pub trait OwnedState<V, E>: DurableState<V, E> {
    /// The owner. `None` if none was recorded.
    ///
    /// # Errors
    /// [`RecoverError::Unreadable`], or another error that the store found.
    fn owner(&self) -> Result<Option<Identity>, RecoverError>;
}

/// An image keeps the cluster and the id of its owner as the first indices of these two logs, which have no
/// entries. A cell would need a value of the machine's type. A field of its own would change the image's
/// serialised form, so that the releases could not read each other's saved images.
const OWNER_LOGS: [LogId; 2] = [LogId(253), LogId(254)];

impl<V: Clone, E: Clone> OwnedState<V, E> for Image<V, E> {
    fn owner(&self) -> Result<Option<Identity>, RecoverError> {
        let first_index = |log| self.logs.get(log).filter(|log| log.entries.is_empty()).map(|log| log.first);
        let [cluster, node] = OWNER_LOGS.map(first_index);
        Ok(cluster
            .zip(node)
            .map(|(cluster, node)| Identity { cluster: ClusterId(cluster), node: NodeId(node) }))
    }
}

impl<V, E> Image<V, E> {
    /// Records the owner, unless the image has one, or a machine has stored a log under one of the reserved ids.
    pub(crate) fn record_owner(&mut self, owner: Identity) {
        if OWNER_LOGS.iter().all(|log| self.logs.get(*log).is_none()) {
            for (log, first) in OWNER_LOGS.into_iter().zip([owner.cluster.0, owner.node.0]) {
                self.logs.insert(log, ImageLog { first, entries: VecDeque::new() });
            }
        }
    }
}
