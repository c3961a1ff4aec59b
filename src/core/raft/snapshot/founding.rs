//! Creates the store of a new cluster that starts from a snapshot, as when a backup is restored.
//!
//! The new cluster has a single voter, the *founder*, and further members receive the snapshot from it. With
//! several founders, each could be given a different state for the same index.

use alloc::sync::Arc;

use super::{CHUNKS, Chunk, SNAPSHOT, SnapshotInfo, extend_hash};
use crate::Run;
use crate::durable::Record;
use crate::raft::{
    Cell, Entry, EntryPayload, HARD_STATE, LINEAGE, Member, Position, STORES, StoreId, Stores, Term,
};

/// Produces the records of the founder's store, in order. If writing them is interrupted, recovery rejects
/// the incomplete store.
pub(crate) struct Founding {
    member: Member,
    snapshot: SnapshotInfo,
}

impl Founding {
    /// Begins the store of `member`, whose snapshot ends at `last`.
    pub(crate) const fn new(member: Member, last: Position) -> Self {
        Self { member, snapshot: SnapshotInfo { last, chunks: 0, hash: 0 } }
    }

    /// The records to write first. The snapshot cell has `chunks: 0` until `last_records` overwrites it, and
    /// that is how recovery recognises an incomplete store.
    pub(crate) fn first_records<C>(&self) -> [Record<Cell, Entry<C>>; 2] {
        [self.snapshot_record(), self.member.identity_record()]
    }

    /// The record of the next chunk of the snapshot.
    pub(crate) fn chunk_record<C>(&mut self, data: Run<u8>) -> Record<Cell, Entry<C>> {
        let SnapshotInfo { chunks, hash, .. } = &mut self.snapshot;
        *chunks = chunks.saturating_add(1);
        *hash = extend_hash(*hash, &data);
        let payload = EntryPayload::Chunk(Arc::new(Chunk { hash: *hash, data }));
        Record::append(CHUNKS[0], *chunks, Entry { term: Term(0), payload })
    }

    /// The records that complete the store. `store` must be random, because it also becomes the cluster's
    /// identity, as in any cluster with one founding voter.
    pub(crate) fn last_records<C>(self, store: StoreId) -> [Record<Cell, Entry<C>>; 4] {
        let stores = Stores { registered: true, ids: [(self.member.me, store)].into() };
        [
            Record::Put { cell: STORES, value: Cell::Stores(stores) },
            Record::Put { cell: LINEAGE, value: Cell::Lineage(store.0) },
            Record::Put {
                cell: HARD_STATE,
                value: Cell::HardState { term: self.snapshot.last.term, vote: None },
            },
            self.snapshot_record(),
        ]
    }

    fn snapshot_record<C>(&self) -> Record<Cell, Entry<C>> {
        let (snapshot, chunks) = (self.snapshot, CHUNKS[0]);
        let value = Cell::Snapshot { snapshot, chunks, log_start: snapshot.last, members: None };
        Record::Put { cell: SNAPSHOT, value }
    }
}
