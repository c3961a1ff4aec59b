//! The identity record says which node of which cluster a disk belongs to. Recovery checks it, because a node
//! that was started on another node's disk would otherwise take that node's votes and log for its own.

use super::{DurableState, Record, RecoverError};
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
