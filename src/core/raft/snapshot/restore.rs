//! Reads chunks of the current snapshot from disk, for the application to restore, or to send to a peer.
//!
//! `Input::Loaded` names only a log and an index. Snapshots alternate between two logs, so that does not tell
//! us which snapshot a chunk is from. We therefore keep only one read in flight, shared by the application
//! and all peers, and remember its snapshot in `ChunkLoad`. That is not part of the leader's state, because a
//! read may complete after we have lost the leadership.

use crate::id::{LogId, RequestId};
use crate::machine::Context;
use crate::raft::{Entry, EntryPayload, Index, Notice, Payload, Raft, Refusal, Role};

/// The application's pending request for a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub(in crate::raft) struct ChunkRead {
    id: RequestId,
    /// The last index of the snapshot.
    snapshot: Index,
    log: LogId,
    chunk: u64,
}

/// The read of a chunk that is in flight at the disk.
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
    /// Ensures that the result of this read is discarded. No snapshot ends at index 0, so it will not match
    /// the current one.
    pub(super) const fn disown(&mut self) {
        self.snapshot = Index(0);
    }

    /// The chunk's index in its log. Chunks are numbered from 0, but log indices start at 1.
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
            // The pending request is for an older snapshot, which has been replaced. Fail it, and serve the
            // new one.
            Some(read) => refuse(read.id, Refusal::UnexpectedChunk, cx),
            None => {}
        }
        self.snapshots.read = Some(ChunkRead { id, snapshot: index, log, chunk });
        self.load_chunk(cx);
    }

    /// Starts to read the chunk that the application or else a peer is waiting for, unless a read is already
    /// in flight.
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
            // We have no record of this read, which can happen if our state was deserialized without `load`.
            // Drop the result, and read again if a chunk is still wanted.
            return self.load_chunk(cx);
        };
        let data = entries.first().and_then(|entry| match &entry.payload {
            EntryPayload::Chunk(chunk) => Some(&chunk.data),
            _ => None,
        });
        // `None` if a newer snapshot has replaced the one that we were reading. The data is then discarded.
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
    // A refusal changes no state, so it need not wait for an fsync.
    cx.notify_immediate(Notice::Refused { id, reason });
}
