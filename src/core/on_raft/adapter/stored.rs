//! Reads the machine's records from the disk of a stopped replica, and founds a new group from them.

use alloc::vec::Vec;

use crate::durable::{DurableState, IDENTITY, Identity, Image, Recover, RecoverError, replay};
use crate::on_raft::{ChangeOf, Disk, Replicated};
use crate::raft::{self, Cell, Entry, EntryPayload, Index, LOG, Position, Raft, SNAPSHOT};
use crate::replicated::applier::AppliedState as _;
#[cfg(feature = "saga")]
use crate::replicated::backup::BackupFault;
use crate::replicated::codec::take_parts;

/// Records of a replica's store that are written together.
#[cfg(feature = "saga")]
pub(crate) type Batch<M> = Vec<crate::durable::Record<Cell, Entry<ChangeOf<M>>>>;

const BAD_SNAPSHOT: RecoverError = RecoverError::Inconsistent("a snapshot of the records cannot be decoded");

/// Rebuilds the machine's image by applying the whole stored log to the stored snapshot. The result may
/// include uncommitted entries, because the disk does not record the commit index.
///
/// # Errors
/// The store is damaged, or belongs to another kind of node.
pub fn stored_image<M: Replicated>(
    stored: &impl DurableState<Cell, Entry<ChangeOf<M>>>,
) -> Result<Image<M::Cell, M::Entry>, RecoverError> {
    StoredMachine::<M>::read(stored).map(|machine| machine.image)
}

/// The machine's records on the disk of a stopped replica.
#[cfg_attr(not(feature = "saga"), allow(dead_code, reason = "only sagas are recovered"))]
pub(crate) struct StoredMachine<M: Replicated> {
    pub(crate) owner: Identity,
    /// The last entry of the replica's log.
    pub(crate) last: Position,
    pub(crate) image: Image<M::Cell, M::Entry>,
}

impl<M: Replicated> StoredMachine<M> {
    /// See [`stored_image`].
    pub(crate) fn read(stored: &impl DurableState<Cell, Entry<ChangeOf<M>>>) -> Result<Self, RecoverError> {
        let Some(Cell::Identity { owner, voters }) = stored.cell(IDENTITY)? else {
            return Err(RecoverError::Missing(IDENTITY));
        };
        // Let Raft's recovery find the last valid index. A crash just after installing a snapshot can leave
        // obsolete entries in the log, which we must not apply.
        let member = raft::Member { me: owner.node, config: raft::Config::new(owner.cluster, voters).into() };
        let last = Raft::<ChangeOf<M>>::recover(member, stored, 0)?.last();

        let mut disk = Disk::<M::Cell, M::Entry>::default();
        let mut covered = Index(0);
        if let Some(Cell::Snapshot { snapshot, chunks, .. }) = stored.cell(SNAPSHOT)? {
            let mut bytes = Vec::new();
            replay(stored, chunks, |_, entry| {
                let EntryPayload::Chunk(chunk) = entry.payload else { return Err(BAD_SNAPSHOT) };
                bytes.extend_from_slice(&chunk.data);
                if take_parts(&mut bytes, |part| disk.restore_part(part)) {
                    Ok(())
                } else {
                    Err(BAD_SNAPSHOT)
                }
            })?;
            if !bytes.is_empty() {
                return Err(BAD_SNAPSHOT);
            }
            covered = snapshot.last.index;
        }
        if covered < last.index {
            stored.entries(LOG, covered.0.saturating_add(1), &mut |index, entry| {
                if let EntryPayload::Command(change) = entry.payload {
                    disk.apply(Index(index), change);
                }
                true
            })?;
        }
        disk.is_consistent
            .then_some(Self { owner, last, image: disk.image })
            .ok_or(RecoverError::Inconsistent("a record does not fit those before it"))
    }

    /// The store of a new group whose only voter is `founder`, in batches to write in order. The group's log
    /// begins after a snapshot of `image`, so every node that joins must restore a snapshot.
    #[cfg(feature = "saga")]
    pub(crate) fn into_founding_records(
        self,
        founder: &raft::Member,
        store: raft::StoreId,
        unix_time: core::time::Duration,
    ) -> Result<Vec<Batch<M>>, BackupFault> {
        use crate::raft::snapshot::founding::Founding;
        use crate::replicated::backup::founder::next_index;
        use crate::replicated::codec::Encoder;
        use crate::wire::Encoding;

        let index = next_index(self.last.index, unix_time).ok_or(BackupFault::IndexExhausted)?;
        let term = raft::Term(self.last.term.0.saturating_add(1));
        let mut founding = Founding::new(founder.clone(), Position { term, index });
        let parts = Disk { image: self.image, is_consistent: true, has_parts: true }.parts();
        let mut encoder = Encoder::new(parts, Encoding::Postcard);
        let mut batches = Vec::from([Vec::from(founding.first_records())]);
        loop {
            let chunk = encoder.next_chunk(founder.config.max_chunk_bytes);
            let (data, is_last) = chunk.ok_or(BackupFault::NotEncodable)?;
            batches.push(Vec::from([founding.chunk_record(data)]));
            if is_last {
                batches.push(founding.last_records(store).into());
                return Ok(batches);
            }
        }
    }
}
