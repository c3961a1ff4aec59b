//! The application reads the current snapshot, one chunk at a time.
//!
//! A reply of the disk names only a log and an index, and every second snapshot has the same log. So a node loads one chunk at a
//! time, for the application and for all peers, and notes whose it is. That note outlasts a leadership.

use crate::id::{LogId, RequestId};
use crate::machine::Context;
use crate::raft::{Entry, EntryPayload, Index, Notice, Payload, Raft, Refusal, Role};

/// A chunk that the application is reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub(in crate::raft) struct ChunkRead {
    id: RequestId,
    /// The last index of the snapshot.
    snapshot: Index,
    log: LogId,
    chunk: u64,
}

/// A chunk that the disk is reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub(in crate::raft) struct ChunkLoad {
    /// The last index of the snapshot.
    snapshot: Index,
    log: LogId,
    chunk: u64,
}

impl ChunkRead {
    const fn load(self) -> ChunkLoad {
        ChunkLoad { snapshot: self.snapshot, log: self.log, chunk: self.chunk }
    }
}

impl ChunkLoad {
    /// Makes the chunk count for no snapshot: none ends at index 0.
    pub(super) const fn disown(&mut self) {
        self.snapshot = Index(0);
    }

    /// The index of the chunk in its log.
    const fn index(self) -> u64 {
        self.chunk.saturating_add(1)
    }
}

impl<C: Payload> Raft<C> {
    pub(in crate::raft) fn read_snapshot(
        &mut self,
        id: RequestId,
        index: Index,
        chunk: u64,
        cx: &mut impl Context<Self>,
    ) {
        let current = self.snapshots.current;
        let current = current.filter(|(snapshot, _)| snapshot.last.index == index && chunk < snapshot.chunks);
        let Some((_, log)) = current else { return refuse(id, Refusal::UnexpectedChunk, cx) };
        match self.snapshots.read {
            Some(read) if read.snapshot == index => return refuse(id, Refusal::SnapshotInUse, cx),
            // Another snapshot has replaced the one that was read.
            Some(read) => refuse(read.id, Refusal::UnexpectedChunk, cx),
            None => {}
        }
        self.snapshots.read = Some(ChunkRead { id, snapshot: index, log, chunk });
        self.load_chunk(cx);
    }

    /// Loads the chunk that the application or a peer waits for, unless the disk is reading one.
    pub(super) fn load_chunk(&mut self, cx: &mut impl Context<Self>) {
        let for_peer = || {
            let Role::Leader(leader) = &self.role else { return None };
            let ((snapshot, log), (_, chunk)) = self.snapshots.current.zip(leader.pending_chunk_read)?;
            Some(ChunkLoad { snapshot: snapshot.last.index, log, chunk })
        };
        if self.snapshots.load.is_none()
            && let Some(load) = self.snapshots.read.map(ChunkRead::load).or_else(for_peer)
        {
            self.snapshots.load = Some(load);
            cx.load(load.log, load.index(), load.index());
        }
    }

    /// Handles a chunk that was read from disk: for the application, for a peer, or for both.
    pub(in crate::raft) fn on_chunk_loaded(
        &mut self,
        log: LogId,
        from: u64,
        entries: &[Entry<C>],
        cx: &mut impl Context<Self>,
    ) {
        let Some(load) = self.snapshots.load.take_if(|load| (load.log, load.index()) == (log, from)) else {
            // A deserialised state may lack the note.
            return self.load_chunk(cx);
        };
        let data = entries.first().and_then(|entry| match &entry.payload {
            EntryPayload::Chunk(chunk) => Some(&chunk.data),
            _ => None,
        });
        // A snapshot may have replaced the one that was read.
        let current = self.snapshot().copied().filter(|snapshot| snapshot.last.index == load.snapshot);
        if let Some(read) = self.snapshots.read.take_if(|read| read.load() == load) {
            match data.filter(|_| current.is_some()) {
                Some(data) => cx.notify(Notice::SnapshotChunk { id: read.id, data: data.clone() }),
                None => refuse(read.id, Refusal::UnexpectedChunk, cx),
            }
        }
        self.send_loaded_chunk(current, from, data.cloned(), cx);
        self.load_chunk(cx);
    }
}

fn refuse<C: Payload>(id: RequestId, reason: Refusal, cx: &mut impl Context<Raft<C>>) {
    cx.notify_immediate(Notice::Refused { id, reason });
}
