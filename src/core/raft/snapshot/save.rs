//! The application saves a snapshot of its state, one chunk at a time. Then the log is compacted.
//!
//! Nothing is encoded in a step, and at most one chunk is in memory. So heartbeats go on, however large the state is.

use super::{Incoming, SnapshotInfo, Source, discard, truncate_chunks};
use crate::Run;
use crate::id::RequestId;
use crate::machine::Context;
use crate::raft::{Entry, Index, Mode, Notice, Payload, Position, Raft, Refusal, Role};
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
        let index = saved.index;
        let is_newer = index > self.snapshot().map_or(Index(0), |snapshot| snapshot.last.index);
        let is_useful = is_newer || self.is_repaired_by(index);
        let term = self.log.term_at(index).filter(|_| is_useful && index <= self.applying);
        let last = Position { term: term.ok_or(Refusal::SnapshotIndex)?, index };
        let follows = matches!(self.snapshots.incoming, Some(Incoming { source: Source::Application(begun), chunks, .. })
            if (begun, chunks) == (last, saved.chunk));
        let begins = saved.chunk == 0;
        if begins && (self.is_receiving() || self.interrupts_transfer(now)) {
            return Err(Refusal::SnapshotInUse);
        }
        if begins || follows { Ok(last) } else { Err(Refusal::UnexpectedChunk) }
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
    fn is_receiving(&self) -> bool {
        matches!(self.snapshots.incoming, Some(Incoming { source: Source::Leader { commit, .. }, .. })
            if commit == self.commit)
    }

    /// Whether another snapshot would interrupt the transfer of the current one to a peer, or the catching up after it.
    ///
    /// A peer that advances is protected. Otherwise snapshots that are saved faster than they are sent would keep the peer out for
    /// ever. A transfer that hangs costs the application one attempt.
    fn interrupts_transfer(&mut self, now: Time) -> bool {
        !self.snapshots.damage.in_snapshot && (self.take_advanced() || self.is_serving_follower(now))
    }

    /// Whether a transfer has begun or advanced since the last call.
    pub(crate) fn take_advanced(&mut self) -> bool {
        let Role::Leader(leader) = &mut self.role else { return false };
        let mut interrupts = false;
        for progress in &mut leader.progress {
            if let Mode::Snapshot(transfer) = &mut progress.mode {
                interrupts |= core::mem::take(&mut transfer.advanced);
            }
        }
        interrupts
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
