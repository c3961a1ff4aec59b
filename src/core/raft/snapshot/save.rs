//! The application saves a snapshot of its state, one chunk at a time. Then the log is compacted.
//!
//! The application encodes its state outside of Raft's steps, and passes in one chunk at a time. So no step
//! takes long, and heartbeats continue however large the state is.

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
            // A refused chunk was not written, so the notice need not wait for an fsync.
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

    /// Checks that this chunk may be written now. Returns the position of the last entry that the snapshot
    /// contains.
    fn check_saved_chunk(&mut self, saved: &SavedChunk, now: Time) -> Result<Position, Refusal> {
        let limit = self.config.max_chunk_bytes;
        if saved.data.len() > limit {
            return Err(Refusal::TooLarge { limit });
        }
        if saved.chunk == 0 {
            // If `permit_snapshot` has approved this snapshot, the state has already been copied, and a
            // follower that has come back since then must not make us waste that work. So check with
            // `SnapshotReason::Disk`, which never waits for followers.
            let is_permitted = core::mem::take(&mut self.snapshots.is_permitted);
            let reason = if is_permitted { SnapshotReason::Disk } else { SnapshotReason::Growth };
            self.may_snapshot(saved.index, reason, now)?;
        }
        let last = self.snapshot_end(saved.index)?;
        let follows = matches!(self.snapshots.incoming, Some(Incoming { source: Source::Application(begun), chunks, .. })
            if (begun, chunks) == (last, saved.chunk));
        if saved.chunk == 0 || follows { Ok(last) } else { Err(Refusal::UnexpectedChunk) }
    }

    /// Asks [`may_snapshot`](Self::may_snapshot) in advance, before the caller spends time on copying its
    /// state. If the answer is yes, the first chunk will not be refused for the sake of a lagging follower.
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

    /// Whether we are receiving a snapshot from a leader. If our commit index has advanced since the last
    /// chunk, the leader has gone back to sending entries, and we consider the transfer abandoned.
    pub(in crate::raft) fn is_receiving(&self) -> bool {
        matches!(self.snapshots.incoming, Some(Incoming { source: Source::Leader { commit, .. }, .. })
            if commit == self.commit)
    }

    /// How many entries up to `last` to keep in the log although the new snapshot contains them, so that a
    /// follower that is only slightly behind needs no snapshot. An entry that is not in memory is assumed to
    /// have the maximum size.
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
        let kept = kept.max(self.layer.retired.min(last.index));
        // If an entry is corrupt, keep no trailing entries at all. Corruption often spans several entries,
        // and only the first one is reported.
        let kept = if self.damaged_entry().is_some() { last.index } else { kept };
        // A leader must keep the entries that its own disk has not confirmed yet. It needs their sizes later,
        // to subtract them from `unfinished_bytes`.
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
            // Discard the entries only after the snapshot record. In the other order, a crash in between
            // would leave neither the entries nor the snapshot.
            cx.persist(discard(log_start));
            self.log.discard(log_start);
        }
        if let Some(previous) = previous {
            truncate_chunks(previous, cx);
        }
    }
}
