//! Snapshots and log compaction: the application's state at an index replaces the entries up to it (paper, section 7).
//!
//! A snapshot is stored as a log of chunks, plus a cell that points to that log. There are two such logs: one
//! holds the current snapshot, and the next snapshot is written to the other. The cell is switched only when
//! the new snapshot is complete, so a crash never leaves us with half a snapshot.
//!
//! Chunks are ordinary log entries, so stores, the ledger and the checker need no special support for
//! snapshots. The cell also records where the Raft log starts, so that this always agrees with the snapshot
//! after a crash.
//!
//! A follower that needs the current snapshot may delay the next one: see `lagging/retention.rs`.

// | file | concern |
// |---|---|
// | `snapshot/save.rs` | the application saves a snapshot; the log is compacted |
// | `snapshot/send.rs` | a leader sends its snapshot to a follower that needs entries from before the start of its log |
// | `snapshot/receive.rs` | a follower receives and installs a snapshot |
// | `snapshot/restore.rs` | the application reads a snapshot that was installed |
// | `snapshot/damage.rs` | a new snapshot replaces damaged chunks and entries |
// | `snapshot/founding.rs` | a new cluster begins with a snapshot |
// | `snapshot/bytes.rs` | chunks are serialised as a whole |
// | `snapshot/recovery.rs` | recovery, also after a crash in the middle of the above |

#[cfg(feature = "serde")]
mod bytes;
mod damage;
#[cfg(feature = "wire")]
pub(crate) mod founding;
mod receive;
mod recovery;
mod restore;
mod save;
mod send;

use alloc::sync::Arc;

use super::{Cell, Entry, EntryPayload, Index, LOG, Membership, Payload, Position, Raft, Term};
use crate::Run;
use crate::durable::Record;
use crate::id::{CellId, LogId};
use crate::machine::Context;

use damage::Damage;
pub use receive::SentChunk;
pub(super) use recovery::LogRepair;
use restore::{ChunkLoad, ChunkRead};
pub(super) use save::SavedChunk;

/// The cell that names the current snapshot.
pub const SNAPSHOT: CellId = CellId(3);
/// The cell that names the snapshot that a leader is sending.
pub const RECEIVING: CellId = CellId(4);
/// The logs of chunks. A chunk is at its number plus 1.
pub const CHUNKS: [LogId; 2] = [LogId(1), LogId(2)];

/// What identifies a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_structs, reason = "its bytes are versioned on disk and on the wire")]
pub struct SnapshotInfo {
    /// The last entry that the snapshot contains.
    pub last: Position,
    /// The number of chunks; at least 1.
    pub chunks: u64,
    /// The hash of all chunks and of their lengths. It detects damaged and mixed transfers, not attacks.
    pub hash: u64,
}

/// A part of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_structs, reason = "its bytes are versioned on disk")]
pub struct Chunk {
    /// The hash of this chunk and of all before it. So a transfer continues after a crash without reading them again.
    pub hash: u64,
    /// The bytes.
    #[cfg_attr(feature = "serde", serde(with = "bytes"))]
    pub data: Run<u8>,
}

#[cfg(feature = "wire")]
impl Chunk {
    /// Creates the next chunk of a snapshot. `before` is the running hash of all earlier chunks.
    pub(crate) fn after(before: u64, data: Run<u8>) -> Self {
        Self { hash: extend_hash(before, &data), data }
    }
}

/// The snapshots of a node: the current one, and the one that will replace it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub(super) struct Snapshots {
    /// The current snapshot, and the log of its chunks.
    current: Option<(SnapshotInfo, LogId)>,
    /// The snapshot that is being written to the other log.
    incoming: Option<Incoming>,
    /// The application's pending request for a chunk.
    read: Option<ChunkRead>,
    /// The read of a chunk that is in flight at the disk.
    #[cfg_attr(feature = "serde", serde(default))]
    load: Option<ChunkLoad>,
    /// Known corruption on disk. It need not be serialized, because the driver keeps reporting it until it is
    /// repaired.
    #[cfg_attr(feature = "serde", serde(skip))]
    damage: Damage,
    /// Whether `permit_snapshot` has approved the next snapshot in advance, so that it need not wait for
    /// lagging followers.
    #[cfg_attr(feature = "serde", serde(default))]
    is_permitted: bool,
}

/// A snapshot that is not complete yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
struct Incoming {
    source: Source,
    /// The number of chunks written.
    chunks: u64,
    /// The hash of these chunks.
    hash: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
enum Source {
    /// The application is saving its state as of this entry.
    Application(Position),
    /// A leader is sending us the snapshot.
    Leader {
        snapshot: SnapshotInfo,
        /// Our commit index when the last message about the snapshot arrived. If it has advanced since, the
        /// leader has abandoned the transfer and is sending entries again.
        commit: Index,
    },
}

impl<C: Payload> Raft<C> {
    /// The latest complete snapshot. It contains all entries from before the start of the log, and usually more.
    #[must_use]
    pub fn snapshot(&self) -> Option<&SnapshotInfo> {
        self.snapshots.current.as_ref().map(|(snapshot, _)| snapshot)
    }

    /// The entry before the first one in the log; index 0 if no snapshot has replaced any.
    #[must_use]
    pub const fn log_start(&self) -> Position {
        self.log.start()
    }

    /// The log of chunks that the current snapshot does not use.
    fn spare_log(&self) -> LogId {
        let [first, second] = CHUNKS;
        if self.snapshots.current.is_some_and(|(_, log)| log == first) { second } else { first }
    }

    /// Begins to write another snapshot. An earlier one that is not complete is given up.
    fn begin_incoming(&mut self, source: Source, cx: &mut impl Context<Self>) {
        let replaced = self.snapshots.incoming.replace(Incoming { source, chunks: 0, hash: 0 });
        if matches!(source, Source::Application(_))
            && matches!(replaced, Some(Incoming { source: Source::Leader { .. }, .. }))
        {
            // Remove the cell before writing the first chunk. Otherwise recovery could mistake the
            // application's chunks for part of the leader's snapshot.
            cx.persist(Record::Remove { cell: RECEIVING });
        }
        cx.persist(Record::Truncate { log: self.spare_log(), from: 0 });
        if let Source::Leader { snapshot, .. } = source {
            cx.persist(Record::Put { cell: RECEIVING, value: Cell::Receiving(snapshot) });
        }
    }

    /// Writes the next chunk of the incoming snapshot.
    fn write_chunk(&mut self, data: Run<u8>, cx: &mut impl Context<Self>) {
        let log = self.spare_log();
        let Some(incoming) = &mut self.snapshots.incoming else { return };
        incoming.chunks = incoming.chunks.saturating_add(1);
        incoming.hash = extend_hash(incoming.hash, &data);
        let payload = EntryPayload::Chunk(Arc::new(Chunk { hash: incoming.hash, data }));
        cx.persist(Record::append(log, incoming.chunks, Entry { term: Term(0), payload }));
    }

    /// Makes the incoming snapshot the current one, and records that the log now starts after `log_start`.
    /// Returns the log with the previous snapshot's chunks, which the caller truncates after its other
    /// records.
    fn replace_snapshot(
        &mut self,
        snapshot: SnapshotInfo,
        members: Option<Arc<Membership>>,
        log_start: Position,
        cx: &mut impl Context<Self>,
    ) -> Option<LogId> {
        self.end_damage(snapshot.last.index, log_start.index);
        let chunks = self.spare_log();
        // The snapshot and the start of the log share one cell, so that a crash cannot update one without the
        // other.
        let value = Cell::Snapshot { snapshot, chunks, log_start, members };
        cx.persist(Record::Put { cell: SNAPSHOT, value });
        self.snapshots.incoming = None;
        self.snapshots.current.replace((snapshot, chunks)).map(|(_, previous)| previous)
    }

    /// Checks the snapshots against the log.
    pub(super) fn check_snapshots(&self) -> Result<(), &'static str> {
        let start = self.log.start();
        match self.snapshot() {
            None if start.index.0 > 0 => Err("the log lacks entries, and there is no snapshot"),
            Some(snapshot) if snapshot.last.index < start.index || snapshot.last.index > self.commit => {
                Err("the snapshot ends before the start of the log, or after the commit index")
            }
            _ => Ok(()),
        }
    }
}

/// Truncates a log of chunks that is no longer used.
fn truncate_chunks<C: Payload>(log: LogId, cx: &mut impl Context<Raft<C>>) {
    cx.persist(Record::Truncate { log, from: 0 });
}

/// The record that removes the log's entries up to `start`.
const fn discard<C>(start: Position) -> Record<Cell, Entry<C>> {
    Record::Discard { log: LOG, upto: start.index.0 }
}

/// The hash of a snapshot with this one chunk.
#[cfg(feature = "arbitrary")]
pub(super) fn hash_of(chunk: &[u8]) -> u64 {
    extend_hash(0, chunk)
}

/// Extends the running hash `before` of the earlier chunks by the next chunk, `data`.
fn extend_hash(before: u64, data: &[u8]) -> u64 {
    let mix = |hash: u64, word: u64| {
        let mixed = (hash ^ word).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        mixed ^ (mixed >> 32)
    };
    // Mix in the length first, so that the hash changes if the same bytes are split into chunks differently.
    let start = mix(before, data.len() as u64 + 1);
    let (words, rest) = data.as_chunks();
    let hash = words.iter().fold(start, |hash, word| mix(hash, u64::from_le_bytes(*word)));
    if rest.is_empty() {
        return hash;
    }
    mix(hash, rest.iter().rev().fold(0, |word, byte| (word << 8) | u64::from(*byte)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_covers_bytes_lengths_and_order() {
        let hash = |chunks: &[&[u8]]| chunks.iter().fold(0, |hash, chunk| extend_hash(hash, chunk));
        let all = [
            hash(&[]),
            hash(&[b""]),
            hash(&[b"", b""]),
            hash(&[b"0"]),
            hash(&[b"0\0"]),
            hash(&[b"01234567", b"89"]),
            hash(&[b"0123456789"]),
            hash(&[b"89", b"01234567"]),
            hash(&[b"0123456788"]),
        ];
        for (at, one) in all.iter().enumerate() {
            assert!(all.iter().skip(at + 1).all(|other| one != other), "{at}: {all:x?}");
        }
    }
}
