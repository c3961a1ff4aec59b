//! The records of a new cluster whose only voter begins with a snapshot.
//!
//! With one founder, no two nodes can begin with different states at the same index. Further members receive the snapshot.

use alloc::sync::Arc;

use super::{CHUNKS, Chunk, SNAPSHOT, SnapshotInfo, extend_hash};
use crate::Run;
use crate::durable::Record;
use crate::raft::{
    Cell, Entry, EntryPayload, HARD_STATE, LINEAGE, Member, Position, STORES, StoreId, Stores, Term,
};

/// Produces the records of the founder's store, in order. Recovery refuses each prefix of them but the empty one.
pub(crate) struct Founding {
    member: Member,
    snapshot: SnapshotInfo,
}

impl Founding {
    /// Begins the store of `member`, whose snapshot ends at `last`.
    pub(crate) const fn new(member: Member, last: Position) -> Self {
        Self { member, snapshot: SnapshotInfo { last, chunks: 0, hash: 0 } }
    }

    /// A snapshot without chunks marks the store as unfinished.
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

    /// `store` must be random. As in any cluster of one, it is also the identity of the cluster.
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
