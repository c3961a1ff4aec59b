//! Reads the machine's records from the disk of a stopped replica.

use alloc::vec::Vec;

use super::{ChangeOf, Disk, Replicated};
use crate::durable::{DurableState, IDENTITY, Image, Recover, RecoverError, replay};
use crate::raft::{self, Cell, Entry, EntryPayload, Index, LOG, Raft, SNAPSHOT};
use crate::replicated::applier::Replicated as _;
use crate::replicated::codec::take_parts;

const BAD_SNAPSHOT: RecoverError = RecoverError::Inconsistent("a snapshot of the records cannot be decoded");

/// Rebuilds the machine's image by applying the whole stored log to the stored snapshot. The result may
/// include uncommitted entries, because the disk does not record the commit index.
///
/// # Errors
/// The store is damaged, or belongs to another kind of node.
pub fn stored_image<M: Replicated>(
    stored: &impl DurableState<Cell, Entry<ChangeOf<M>>>,
) -> Result<Image<M::Cell, M::Entry>, RecoverError> {
    let Some(Cell::Identity { owner, voters }) = stored.cell(IDENTITY)? else {
        return Err(RecoverError::Missing(IDENTITY));
    };
    // Let Raft's recovery find the last valid index. A crash just after installing a snapshot can leave
    // obsolete entries in the log, which we must not apply.
    let member = raft::Member { me: owner.node, config: raft::Config::new(owner.cluster, voters).into() };
    let last = Raft::<ChangeOf<M>>::recover(member, stored, 0)?.last().index;

    let mut disk = Disk::<M::Cell, M::Entry>::default();
    let mut covered = Index(0);
    if let Some(Cell::Snapshot { snapshot, chunks, .. }) = stored.cell(SNAPSHOT)? {
        let mut bytes = Vec::new();
        replay(stored, chunks, |_, entry| {
            let EntryPayload::Chunk(chunk) = entry.payload else { return Err(BAD_SNAPSHOT) };
            bytes.extend_from_slice(&chunk.data);
            if take_parts(&mut bytes, |part| disk.restore_part(part)) { Ok(()) } else { Err(BAD_SNAPSHOT) }
        })?;
        if !bytes.is_empty() {
            return Err(BAD_SNAPSHOT);
        }
        covered = snapshot.last.index;
    }
    if covered < last {
        stored.entries(LOG, covered.0.saturating_add(1), &mut |index, entry| {
            if let EntryPayload::Command(change) = entry.payload {
                disk.apply(Index(index), change);
            }
            true
        })?;
    }
    disk.is_consistent
        .then_some(disk.image)
        .ok_or(RecoverError::Inconsistent("a record does not fit those before it"))
}
