//! The application saves a snapshot of its state, one chunk at a time. Then the log is compacted.
//!
//! Nothing is encoded in a step, and at most one chunk is in memory. So heartbeats go on, however large the state is.

use super::{Incoming, SnapshotInfo, Source, discard, truncate_chunks};
use crate::Run;
use crate::id::RequestId;
use crate::machine::Context;
use crate::raft::lagging::SnapshotReason;
use crate::raft::{Entry, Index, Notice, Payload, Position, Raft, Refusal};
use crate::time::Time;

/// A chunk of a snapshot that the application saves: the fields of [`Request::SaveSnapshot`](crate::raft::Request).
pub(in crate::raft) struct SavedChunk {
    pub(in crate::raft) index: Index,
    pub(in crate::raft) chunk: u64,
    pub(in crate::raft) data: Run<u8>,
    pub(in crate::raft) is_last: bool,
}

impl<C: Payload> Raft<C> {
    pub(in crate::raft) fn save_snapshot(
        &mut self,
        id: RequestId,
        saved: SavedChunk,
        cx: &mut impl Context<Self>,
    ) {
        let last = match self.check_saved_chunk(&saved, cx.now()) {
            Ok(last) => last,
            Err(reason) => return cx.notify_immediate(Notice::Refused { id, reason }),
        };
        if saved.chunk == 0 {
            self.begin_incoming(Source::Application(last), cx);
        }
        self.write_chunk(saved.data, cx);
        if saved.is_last {
            self.complete_saved_snapshot(last, cx);
        }
        cx.notify(Notice::SnapshotSaved { id });
    }

    /// The last entry that the snapshot contains, if this chunk may be written now.
    fn check_saved_chunk(&mut self, saved: &SavedChunk, now: Time) -> Result<Position, Refusal> {
        let limit = self.config.max_chunk_bytes;
        if saved.data.len() > limit {
            return Err(Refusal::TooLarge { limit });
        }
        if saved.chunk == 0 {
            // A permission stands, or a follower that returns during the copy would waste it. No other reason waits for less.
            let is_permitted = core::mem::take(&mut self.snapshots.is_permitted);
            let reason = if is_permitted { SnapshotReason::Disk } else { SnapshotReason::Growth };
            self.may_snapshot(saved.index, reason, now)?;
        }
        let last = self.snapshot_end(saved.index)?;
        let follows = matches!(self.snapshots.incoming, Some(Incoming { source: Source::Application(begun), chunks, .. })
            if (begun, chunks) == (last, saved.chunk));
        if saved.chunk == 0 || follows { Ok(last) } else { Err(Refusal::UnexpectedChunk) }
    }

    /// Asks [`may_snapshot`](Self::may_snapshot) before the state is copied. If it agrees, the first chunk waits for no follower.
    #[cfg(feature = "wire")]
    pub(crate) fn permit_snapshot(&mut self, index: Index, reason: SnapshotReason, now: Time) -> bool {
        self.snapshots.is_permitted = self.may_snapshot(index, reason, now).is_ok();
        self.snapshots.is_permitted
    }

    /// Gives up the snapshot that the application is saving. Returns the record that frees its chunks.
    #[cfg(feature = "wire")]
    pub(crate) fn abandon_snapshot(&mut self) -> Option<crate::machine::RecordOf<Self>> {
        self.snapshots.incoming.take_if(|incoming| matches!(incoming.source, Source::Application(_)))?;
        Some(crate::durable::Record::Truncate { log: self.spare_log(), from: 0 })
    }

    /// Replaces the configured [`trailing_bytes`](crate::raft::Config::trailing_bytes).
    #[cfg(feature = "wire")]
    pub(crate) fn set_trailing_bytes(&mut self, bytes: usize) {
        if bytes != self.config.trailing_bytes {
            alloc::sync::Arc::make_mut(&mut self.config.0).trailing_bytes = bytes;
        }
    }

    /// The chunks that have arrived of the snapshot that a leader is sending, and the number of all its chunks.
    #[must_use]
    pub fn received_chunks(&self) -> Option<(u64, u64)> {
        let incoming = self.snapshots.incoming.filter(|_| self.is_receiving())?;
        let Source::Leader { snapshot, .. } = incoming.source else { return None };
        Some((incoming.chunks, snapshot.chunks))
    }

    /// Whether a leader is sending a snapshot. Once the commit index rises again, the transfer was given up.
    pub(in crate::raft) fn is_receiving(&self) -> bool {
        matches!(self.snapshots.incoming, Some(Incoming { source: Source::Leader { commit, .. }, .. })
            if commit == self.commit)
    }

    /// How many entries stay in the log behind a snapshot that ends at `last`.
    fn trailing_entries(&self, last: Index) -> u64 {
        let start = self.log.start().index.0.max(last.0.saturating_sub(self.config.trailing_entries));
        let mut bytes = 0_usize;
        let fitting = (start..last.0).rev().take_while(|before| {
            let entry = self.log.get(Index(before + 1));
            bytes = bytes.saturating_add(entry.map_or(self.config.max_command_bytes, Entry::size_bytes));
            bytes <= self.config.trailing_bytes
        });
        fitting.count() as u64
    }

    /// Makes the saved snapshot the current one, and removes the entries that it replaces from the log.
    fn complete_saved_snapshot(&mut self, last: Position, cx: &mut impl Context<Self>) {
        let Some(Incoming { chunks, hash, .. }) = self.snapshots.incoming else { return };
        let kept = Index(last.index.0.saturating_sub(self.trailing_entries(last.index)));
        // Damage often spans several entries, and only the first one is reported.
        let kept = if self.damaged_entry().is_some() { last.index } else { kept };
        // A leader still counts the bytes of entries that its own disk lacks.
        let kept = kept.min(self.finished());
        let log_start = match self.log.term_at(kept) {
            Some(term) if kept > self.log.start().index => Position { term, index: kept },
            _ => self.log.start(),
        };
        let members = self.log.memberships().at(last.index);
        let previous = self.replace_snapshot(SnapshotInfo { last, chunks, hash }, members, log_start, cx);
        self.renew_budget();
        self.log.compact_memberships(last.index);
        if log_start != self.log.start() {
            // After the snapshot, so that no crash leaves a gap between the two.
            cx.persist(discard(log_start));
            self.log.discard(log_start);
        }
        if let Some(previous) = previous {
            truncate_chunks(previous, cx);
        }
    }
}
